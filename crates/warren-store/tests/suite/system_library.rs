//! Tests that the system's RocksDB declares every function that Warren calls exactly as the bundled version
//! does.
//!
//! The Rust declarations come from the bundled version's header, but an older system library may be linked.
//! The linker compares names only, so a changed parameter would corrupt memory without any warning.

#![allow(clippy::unwrap_used, reason = "test code")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the standard output of a command, if it ran and succeeded.
fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

/// Returns the RocksDB functions that this test binary imports. The binary uses the whole store, and the
/// linker drops unused imports.
fn imported_functions() -> Vec<String> {
    let binary = std::env::current_exe().unwrap();
    let symbols = output(Command::new("nm").args(["--dynamic", "--undefined-only"]).arg(binary)).unwrap();
    symbols.split_whitespace().filter(|word| word.starts_with("rocksdb_")).map(str::to_owned).collect()
}

fn bundled_header() -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../patches/librocksdb-sys/source.sh");
    let source = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rocksdb-source");
    assert!(Command::new(script).arg(&source).status().unwrap().success());
    source.join("rocksdb/include/rocksdb/c.h")
}

fn system_header() -> PathBuf {
    let folder = output(Command::new("pkg-config").args(["--variable=includedir", "rocksdb"])).unwrap();
    Path::new(folder.trim()).join("rocksdb/c.h")
}

/// Returns the signature of each function in a header, without parameter names.
fn signatures(header: &str) -> BTreeMap<String, String> {
    let mut code = String::new();
    for (index, part) in header.split("/*").enumerate() {
        code += if index == 0 { part } else { part.split_once("*/").map_or("", |(_, after)| after) };
    }
    let declarations = code.split("extern ROCKSDB_LIBRARY_API").skip(1);
    declarations.filter_map(|text| signature(text.split_once(';')?.0)).collect()
}

fn signature(declaration: &str) -> Option<(String, String)> {
    let spaced = ["*", "(", ")", ","]
        .iter()
        .fold(declaration.replace("[]", "*"), |text, sign| text.replace(sign, &format!(" {sign} ")));
    let words: Vec<&str> = spaced.split_whitespace().collect();
    let name = words.get(words.iter().position(|word| *word == "(")?.checked_sub(1)?)?;
    let is_type = |word: &&str| {
        word.ends_with("_t")
            || "* ( ) , char double float int long short unsigned".split(' ').any(|w| w == *word)
    };
    Some(((*name).to_owned(), words.iter().copied().filter(is_type).collect::<Vec<_>>().join(" ")))
}

#[test]
fn the_system_library_declares_the_imported_functions_as_the_bundled_header_does() {
    let imported = imported_functions();
    if imported.is_empty() {
        eprintln!("skipped: RocksDB is linked statically, from the bundled source");
        return;
    }
    let read = |path: PathBuf| signatures(&std::fs::read_to_string(path).unwrap());
    let (bundled, system) = (read(bundled_header()), read(system_header()));
    assert!(imported.iter().any(|name| name == "rocksdb_write"), "{imported:?}");
    let differences: Vec<_> = imported
        .iter()
        .map(|name| (name, bundled.get(name), system.get(name)))
        .filter(|(_, bundled, system)| bundled.is_none() || bundled != system)
        .collect();
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn signature_includes_parameter_types_but_not_names() {
    let of = |parameters: &str| signatures(&format!("extern ROCKSDB_LIBRARY_API void f({parameters});"));
    assert_eq!(of("const char* key /* a, b */, int n"), of("const char *, int"));
    assert_ne!(of("char* key, int n"), of("char* key, size_t n"));
    assert_ne!(of("char* key"), of("char* key, int n"));
}
