//! Checks that each row of `tests/protocols/mqtt/statements.md` names tests that exist, or explains why it has none.

use std::path::Path;

/// Returns the concatenated text of all Rust and Python files below a directory.
fn sources(directory: &Path) -> String {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths
        .map(|path| match path.extension().and_then(|extension| extension.to_str()) {
            Some("rs" | "py") => std::fs::read_to_string(&path).unwrap_or_default(),
            _ if path.ends_with("node_modules") => String::new(),
            _ => sources(&path),
        })
        .collect()
}

#[test]
fn every_mqtt_statement_names_a_test_that_exists_or_a_reason() {
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../../..");
    let code = ["crates/warren-mqtt", "tests/protocols/mqtt", "tests/protocols/interop"]
        .map(|path| sources(&root.join(path)))
        .concat();
    let page = std::fs::read_to_string(root.join("tests/protocols/mqtt/statements.md")).unwrap();
    let is_statement =
        |line: &&str| line.strip_prefix("| ").is_some_and(|row| row.starts_with(char::is_numeric));
    let rows: Vec<&str> = page.lines().filter(is_statement).collect();
    assert!(rows.len() > 150, "only {} rows were found", rows.len());
    for row in rows {
        let proof = row.rsplit(" | ").next().unwrap();
        let quoted = proof.split('`').skip(1).step_by(2);
        let tests: Vec<&str> = quoted.filter(|name| !name.starts_with("mqtt_")).collect();
        assert!(!tests.is_empty() || proof.starts_with("Deviation") || proof.contains("not apply"), "{row}");
        for test in tests {
            assert!(
                ["fn", "def"].iter().any(|keyword| code.contains(&format!("{keyword} {test}("))),
                "there is no test {test}"
            );
        }
    }
}
