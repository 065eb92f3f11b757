//! Checks that this package selects the same third-party crates and features as the whole workspace.
#![cfg(test)]

use std::collections::BTreeSet;
use std::process::Command;

/// Returns each third-party crate with its features, as Cargo resolves them for `selection`.
fn resolved_features(selection: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix=none", "--format={p} {f}", selection])
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let third_party = tree.lines().filter(|line| !line.is_empty() && !line.contains(" (/"));
    third_party.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn no_crate_of_the_workspace_needs_a_feature_that_this_package_lacks() {
    let (workspace, own) = (resolved_features("--workspace"), resolved_features("--package=warren-features"));
    assert!(own.len() > 100, "cargo tree printed only {} crates", own.len());
    let missing: Vec<_> = workspace.difference(&own).collect();
    assert!(missing.is_empty(), "add these to tests/features/Cargo.toml: {missing:#?}");
}
