//! Compares the manifests with the table "Crates and their dependencies" in ARCHITECTURE.md.
//!
//! It checks `[dependencies]` for all platforms, including optional ones. Dev and build
//! dependencies are not restricted, unless a test below says so.
#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The crates that the table marks as `pure`.
const PURE_CRATES: [&str; 11] = [
    "warren-types",
    "warren-proto",
    "warren-message",
    "warren-amqp",
    "warren-amqp10",
    "warren-stomp",
    "warren-stream",
    "warren-mqtt",
    "warren-catalogue",
    "warren-queue",
    "warren-standby",
];

/// External crates that only one of our crates may use.
const RESTRICTED_CRATES: [(&str, &[&str]); 6] = [
    ("openraft", &["warren-raft"]),
    ("rocksdb", &["warren-store"]),
    ("tonic", &["warren-rpc"]),
    ("tonic-prost", &["warren-rpc"]),
    ("amq-protocol", &["warren-amqp"]),
    ("amq-protocol-types", &["warren-types"]),
];

/// External crates that provide clocks, sockets, threads or randomness.
const IMPURE_CRATES: [&str; 14] = [
    "tokio",
    "tokio-util",
    "tokio-stream",
    "futures-util",
    "async-trait",
    "parking_lot",
    "socket2",
    "rustix",
    "libc",
    "getrandom",
    "rand",
    "hyper",
    "axum",
    "mio",
];

/// The dependencies of each crate, by name.
type Dependencies = BTreeMap<String, BTreeSet<String>>;

fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../../..")
}

/// One row of the table.
struct Row {
    kind: String,
    may_import: BTreeSet<String>,
}

/// Parses the table of crates in ARCHITECTURE.md, and returns its rows by crate name.
fn table() -> BTreeMap<String, Row> {
    let page = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md is readable");
    let rows: BTreeMap<String, Row> = page
        .lines()
        .skip_while(|line| !line.starts_with("## Crates and their dependencies"))
        .skip(1)
        .take_while(|line| !line.starts_with("## "))
        .filter_map(row)
        .collect();
    assert!(!rows.is_empty(), "the table of crates was not found in ARCHITECTURE.md");
    rows
}

/// Parses a line of the form `` | `warren-x` description | kind | a, b | ``.
fn row(line: &str) -> Option<(String, Row)> {
    let cells: Vec<&str> =
        line.strip_prefix('|')?.trim_end().strip_suffix('|')?.split('|').map(str::trim).collect();
    let [name, kind, imports] = cells.as_slice() else { return None };
    let (name, _) = name.strip_prefix('`')?.split_once('`')?;
    let may_import =
        imports.split(',').map(str::trim).filter(|i| *i != "-").map(|i| format!("warren-{i}")).collect();
    Some((name.to_owned(), Row { kind: (*kind).to_owned(), may_import }))
}

/// Returns the `[dependencies]` of each workspace package.
fn normal_dependencies() -> Dependencies {
    dependencies(|kind| kind.is_none())
}

/// Returns the dependencies of each workspace package, filtered by `wanted`. The filter receives the
/// dependency's kind: `None`, `dev` or `build`.
fn dependencies(wanted: impl Fn(Option<&str>) -> bool) -> Dependencies {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    let packages = metadata["packages"].as_array().expect("the metadata lists packages");
    packages
        .iter()
        .map(|package| {
            let named = package["dependencies"].as_array().expect("a package lists its dependencies");
            let named =
                named.iter().filter(|d| wanted(d["kind"].as_str())).map(|d| text(&d["name"])).collect();
            (text(&package["name"]), named)
        })
        .collect()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a name is a string").to_owned()
}

/// Returns the crates under `crates/` with their dependencies.
fn product_crates() -> Dependencies {
    let mut all = normal_dependencies();
    all.remove(env!("CARGO_PKG_NAME")).expect("this crate is in the workspace");
    all.remove("warren-fuzz").expect("the fuzzer is in the workspace");
    all.remove("warren-features").expect("the features package is in the workspace");
    all.remove("warren-simulation").expect("the simulation is in the workspace");
    for patch in ["base2histogram", "librocksdb-sys"] {
        all.remove(patch).expect("the patches are in the workspace");
    }
    all
}

/// Lists the dependencies that `forbidden` matches, as `crate -> dependency`.
fn violations(of: &Dependencies, forbidden: impl Fn(&str, &str) -> bool) -> Vec<String> {
    of.iter()
        .flat_map(|(name, imports)| imports.iter().map(move |i| (name, i)))
        .filter(|(name, import)| forbidden(name, import))
        .map(|(name, import)| format!("{name} -> {import}"))
        .collect()
}

#[test]
fn every_crate_has_a_row_in_the_table_and_every_row_has_a_crate() {
    let crates: Vec<String> = product_crates().into_keys().collect();
    let rows: Vec<String> = table().into_keys().collect();
    assert_eq!(crates, rows);
}

#[test]
fn crates_depend_only_on_what_the_table_allows() {
    let crates = product_crates();
    let table = table();
    let found = violations(&crates, |name, import| {
        crates.contains_key(import) && table.get(name).is_some_and(|row| !row.may_import.contains(import))
    });
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn the_table_has_no_cycles() {
    let table = table();
    let mut below: BTreeSet<&String> = BTreeSet::new();
    loop {
        let next: Vec<&String> = table
            .iter()
            .filter(|(name, row)| !below.contains(name) && row.may_import.iter().all(|i| below.contains(i)))
            .map(|(name, _)| name)
            .collect();
        if next.is_empty() {
            break;
        }
        below.extend(next);
    }
    let stuck: Vec<&String> = table.keys().filter(|name| !below.contains(name)).collect();
    assert!(stuck.is_empty(), "these import each other, or a crate that is not in the table: {stuck:?}");
}

#[test]
fn the_pure_crates_are_those_that_the_table_calls_pure() {
    let documented: BTreeSet<String> =
        table().into_iter().filter(|(_, row)| row.kind == "pure").map(|(name, _)| name).collect();
    assert_eq!(documented, PURE_CRATES.iter().map(|p| (*p).to_owned()).collect());
}

#[test]
fn a_pure_crate_imports_pure_crates_only() {
    let crates = product_crates();
    let found = violations(&crates, |name, import| {
        PURE_CRATES.contains(&name) && crates.contains_key(import) && !PURE_CRATES.contains(&import)
    });
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn a_pure_crate_imports_no_runtime_lock_socket_or_randomness() {
    let found = violations(&product_crates(), |name, import| {
        PURE_CRATES.contains(&name) && IMPURE_CRATES.contains(&import)
    });
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn the_tests_of_a_pure_crate_use_no_runtime_either() {
    let all = dependencies(|kind| kind == Some("dev"));
    let found = violations(&all, |name, import| PURE_CRATES.contains(&name) && import.starts_with("tokio"));
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn openraft_rocksdb_tonic_and_amq_protocol_are_each_used_by_one_crate() {
    let mut all = dependencies(|_| true);
    // This package has no code, and lists every third-party crate only to unify their features.
    all.remove("warren-features");
    let found = violations(&all, |name, import| {
        RESTRICTED_CRATES.iter().any(|(confined, knowers)| *confined == import && !knowers.contains(&name))
    });
    assert!(found.is_empty(), "{found:#?}");
    for (confined, knowers) in RESTRICTED_CRATES {
        for owner in knowers {
            assert!(
                all[*owner].contains(confined),
                "{owner} no longer imports {confined}: this test checks nothing"
            );
        }
    }
}

#[test]
fn a_row_is_parsed_correctly() {
    let (name, read) = row("| `warren-raft` groups | replication | store, types |").expect("a row");
    assert_eq!((name.as_str(), read.kind.as_str()), ("warren-raft", "replication"));
    assert_eq!(read.may_import, BTreeSet::from(["warren-store".to_owned(), "warren-types".to_owned()]));
    assert!(row("| `warren-types` nouns | pure | - |").expect("a row").1.may_import.is_empty());
    assert!(row("| --- | --- | --- |").is_none());
    assert!(row("| Crate | Kind | May import, of ours |").is_none());
}
