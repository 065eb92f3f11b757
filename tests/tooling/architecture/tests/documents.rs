//! Checks that every path and link in the Markdown pages exists.
#![cfg(test)]

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../../..")
}

/// Collects the files below a folder, skipping hidden and generated folders.
fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("the folder is readable") {
        let entry = entry.expect("the folder is readable");
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with('.') || name == "target" || name == "node_modules" {
            continue;
        }
        let path = entry.path();
        if path.is_dir() {
            files(&path, found);
        } else {
            found.push(path);
        }
    }
}

/// Resolves a path in backticks: `queue/shard.rs` is in the crate `warren-queue`. Returns `None` if
/// the text is not a path in this repository.
fn resolve(text: &str) -> Option<PathBuf> {
    let path = text.split("::").next().unwrap_or(text);
    let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
    let (first, rest) = path.split_once('/').filter(|_| is_path)?;
    let sources = root().join(format!("crates/warren-{first}/src"));
    if sources.is_dir() {
        return Some(sources.join(rest));
    }
    ["benches", "crates", "deploy", "docs", "proto", "tests"].contains(&first).then(|| root().join(path))
}

/// Returns the text between each pair of `open` and `close`.
fn delimited_spans<'a>(text: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    text.split(open).skip(1).filter_map(move |rest| rest.split_once(close).map(|(inner, _)| inner))
}

/// Returns the broken paths and links on a page.
fn broken_links(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).expect("the page is readable");
    let folder = page.parent().expect("a page is in a folder");
    let quoted = text.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    let named = quoted.filter(|quoted| resolve(quoted).is_some_and(|resolve| !resolve.exists()));
    let links =
        delimited_spans(&text, "](", ')').filter(|link| !link.contains(':') && !link.starts_with('#'));
    let broken = links.filter(|link| !folder.join(link.split('#').next().unwrap_or(link)).exists());
    named.chain(broken).map(|dead| format!("{}: {dead}", page.display())).collect()
}

#[test]
fn every_file_and_link_that_a_page_names_exists() {
    let mut all = Vec::new();
    files(&root(), &mut all);
    all.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    assert!(all.len() > 10, "too few pages were found: {all:?}");
    let found: Vec<String> = all.iter().flat_map(|page| broken_links(page)).collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn a_short_path_resolves_to_its_crate() {
    assert_eq!(resolve("queue/shard.rs"), Some(root().join("crates/warren-queue/src/shard.rs")));
    assert!(resolve("queue/no_such_file.rs").is_some_and(|resolve| !resolve.exists()));
    assert_eq!(resolve("tests/kit"), Some(root().join("tests/kit")));
    for other in ["application/json", "x-death", "/api/nodes", "a b/c", "127.0.0.1:5672"] {
        assert_eq!(resolve(other), None, "{other}");
    }
}

/// Help texts, errors, alerts and comments name pages by their paths.
#[test]
fn every_page_that_the_product_names_exists() {
    let mut all = Vec::new();
    for folder in ["crates", "deploy", "examples", "proto"] {
        files(&root().join(folder), &mut all);
    }
    let mut named = 0;
    for file in all {
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        for rest in text.split("docs/").skip(1) {
            let path = rest.split(|c: char| !c.is_ascii_alphanumeric() && !"-/.".contains(c)).next().unwrap();
            let path = path.trim_end_matches('.');
            if Path::new(path).extension().is_some_and(|extension| extension == "md") {
                named += 1;
                assert!(root().join("docs").join(path).exists(), "{}: docs/{path}", file.display());
            }
        }
    }
    assert!(named > 20, "too few pages are named: {named}");
}
