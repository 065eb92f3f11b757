//! Checks that the files of a crate have no import cycles, so that each can be read on its own.
//!
//! Imports from a parent module do not count. A cycle of two files, which may share a private type,
//! is allowed.
#![cfg(test)]

mod broker_order;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The maximum number of files in an import cycle.
const CYCLE_MAX: usize = 2;

/// A module's path from the crate root.
type Module = Vec<String>;

fn root() -> PathBuf {
    let package = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
    Path::new(&package).join("../../..")
}

/// Reads the source files of a crate, keyed by module.
fn modules(source: &Path) -> BTreeMap<Module, String> {
    let (mut found, mut folders) = (BTreeMap::new(), vec![source.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("a folder can be listed") {
            let path = entry.expect("an entry can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let inner =
                    path.strip_prefix(source).expect("the file is in the source folder").with_extension("");
                let mut module: Module =
                    inner.iter().map(|part| part.to_string_lossy().into_owned()).collect();
                if matches!(module.last().map(String::as_str), Some("mod" | "lib" | "main")) {
                    module.pop();
                }
                found.insert(module, code(&std::fs::read_to_string(&path).expect("a file can be read")));
            }
        }
    }
    found
}

/// Strips comments and tests from a source file.
fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// Expands `a::{b, c::{d, e}}` to `a::b`, `a::c::d` and `a::c::e`.
fn expand(tree: &str) -> Vec<String> {
    let Some((before, inner)) = tree.split_once('{') else { return vec![tree.to_owned()] };
    let inner = inner.rsplit_once('}').map_or(inner, |(inner, _)| inner);
    let (mut parts, mut depth) = (vec![String::new()], 0_u32);
    for letter in inner.chars() {
        match letter {
            ',' if depth == 0 => parts.push(String::new()),
            _ => {
                depth = match letter {
                    '{' => depth + 1,
                    '}' => depth - 1,
                    _ => depth,
                };
                parts.last_mut().expect("there is at least one part").push(letter);
            }
        }
    }
    let parts = parts.iter().filter(|part| !part.is_empty());
    parts.flat_map(|part| expand(part)).map(|part| format!("{before}{part}")).collect()
}

/// Returns all paths in the code, with `use` trees expanded.
fn paths(code: &str) -> Vec<String> {
    let (mut found, mut rest) = (Vec::new(), String::new());
    for statement in code.split_inclusive(';') {
        let start = statement.rfind("use ").filter(|start| {
            // A "use " in a string literal has other words before it on its line.
            let line =
                statement.get(..*start).unwrap_or_default().rsplit('\n').next().unwrap_or_default().trim();
            // A "use " that follows a semicolon in a string literal is recognized by the closing quote after
            // it.
            (line.is_empty() || line.starts_with("pub"))
                && !statement.get(*start..).unwrap_or_default().contains('"')
        });
        match start {
            Some(start) if !statement.get(start..).unwrap_or_default().contains("fn ") => {
                let (before, tree) = statement.split_at(start);
                rest.push_str(before);
                let tree: String =
                    tree.trim_start_matches("use ").trim_end_matches(';').replace(" as ", "::as::");
                let tree: String = tree.split_whitespace().collect();
                found.extend(expand(&tree));
            }
            Some(_) | None => rest.push_str(statement),
        }
    }
    let is_path = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == ':';
    found.extend(rest.split(|letter| !is_path(letter)).filter(|path| path.contains("::")).map(str::to_owned));
    found
}

/// Resolves a path in the module `from` to a module of the crate.
fn target(path: &str, from: &Module, modules: &BTreeMap<Module, String>) -> Option<Module> {
    let mut parts = path.split("::").map(str::to_owned).peekable();
    let mut module = match parts.peek().map(String::as_str) {
        Some("crate") => {
            parts.next();
            Vec::new()
        }
        Some("self" | "super") => from.clone(),
        Some(first) if modules.contains_key(&[&from[..], &[first.to_owned()]].concat()) => from.clone(),
        Some(_) | None => return None,
    };
    for part in parts {
        match part.as_str() {
            "self" => {}
            "super" => {
                module.pop();
            }
            _ => module.push(part),
        }
    }
    while !module.is_empty() && !modules.contains_key(&module) {
        module.pop();
    }
    Some(module)
}

/// Builds the import graph, excluding imports from ancestor modules.
fn imports(modules: &BTreeMap<Module, String>) -> BTreeMap<&Module, BTreeSet<Module>> {
    let of = |(module, code): (_, &String)| {
        let module: &Module = module;
        let targets = paths(code).into_iter().filter_map(|path| target(&path, module, modules));
        (module, targets.filter(|target| !module.starts_with(target)).collect())
    };
    modules.iter().map(of).collect()
}

fn reachable(from: &Module, imports: &BTreeMap<&Module, BTreeSet<Module>>) -> BTreeSet<Module> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from.clone()]);
    while let Some(module) = next.pop() {
        for target in imports.get(&module).into_iter().flatten() {
            if seen.insert(target.clone()) {
                next.push(target.clone());
            }
        }
    }
    seen
}

/// Returns the crate's import cycles that exceed the limit.
fn cycles(modules: &BTreeMap<Module, String>) -> BTreeSet<Vec<String>> {
    let imports = imports(modules);
    let reach: BTreeMap<&Module, BTreeSet<Module>> =
        imports.keys().map(|module| (*module, reachable(module, &imports))).collect();
    let cycle = |module: &&Module| -> Vec<String> {
        let both = reach[*module].iter().filter(|other| reach[other].contains(*module));
        both.map(|other| other.join("::")).collect()
    };
    imports.keys().map(cycle).filter(|cycle| cycle.len() > CYCLE_MAX).collect()
}

#[test]
fn no_crate_has_an_import_cycle() {
    let crates = std::fs::read_dir(root().join("crates")).expect("the crates can be listed");
    let mut found = Vec::new();
    for entry in crates {
        let folder = entry.expect("an entry can be read").path();
        let modules = modules(&folder.join("src"));
        assert!(!modules.is_empty(), "{} has no files", folder.display());
        let name = folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        found.extend(cycles(&modules).into_iter().map(|cycle| format!("{name}: {}", cycle.join(", "))));
    }
    assert!(found.is_empty(), "import cycles:\n{}", found.join("\n"));
}

#[test]
fn cycles_are_detected_and_parent_imports_are_ignored() {
    let module = |name: &str| name.split("::").map(str::to_owned).collect::<Module>();
    let files = |list: &[(&str, &str)]| {
        list.iter().map(|(name, text)| (module(name), code(text))).collect::<BTreeMap<_, _>>()
    };
    let cyclic = [
        ("a", "use crate::b::{X, Y};"),
        ("b", "use super::c;\nfn f() { c::f() }"),
        ("c", "fn f() { crate::a::g() }"),
    ];
    assert_eq!(cycles(&files(&cyclic)), [vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]].into());
    let folder = [
        ("a", "mod b;\nmod c;\nuse b::X;\nuse c::Y;"),
        ("a::b", "use super::Z;"),
        ("a::c", "use super::{Z, b::X};"),
    ];
    assert_eq!(cycles(&files(&folder)), BTreeSet::new());
}
