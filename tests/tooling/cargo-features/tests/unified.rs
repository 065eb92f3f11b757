//! Checks that each crate, when selected with this package, gets the same features as in a full build.
#![cfg(test)]

use std::collections::BTreeSet;
use std::process::Command;

/// Returns each third-party crate with its features, as Cargo resolves them for `selection`.
fn resolved_features(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix=none", "--format={p} {f}"])
        // Without a target, the tree merges a build dependency with its normal twin and hides what lies below it.
        .arg(format!("--target={}-unknown-linux-gnu", std::env::consts::ARCH))
        .args(selection)
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let third_party = tree.lines().filter(|line| !line.is_empty() && !line.contains(" (/"));
    third_party.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn no_partial_build_compiles_a_dependency_with_other_features() {
    let workspace = resolved_features(&["--workspace"]);
    assert!(workspace.len() > 100, "cargo tree printed only {} crates", workspace.len());
    for entry in std::fs::read_dir("../../../crates").expect("the folder exists") {
        let name = entry.expect("the folder is readable").file_name().to_string_lossy().into_owned();
        let partial = resolved_features(&["-p", "warren-features", "-p", &name]);
        let other: Vec<_> = partial.difference(&workspace).collect();
        assert!(other.is_empty(), "run tests/tooling/cargo-features/update.sh: {name} selects {other:#?}");
    }
}
