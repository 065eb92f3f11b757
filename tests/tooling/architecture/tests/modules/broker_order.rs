//! Compares the top-level modules of `warren-broker` with their order in ARCHITECTURE.md.
//!
//! A dependency could also hide behind a re-export in `lib.rs`, or in a method that a higher module adds to a lower
//! module's type. Both are therefore refused.

use std::collections::{BTreeMap, BTreeSet};

use super::{Module, modules, paths, root, target};

/// Returns the modules in the first column of the table, lowest first.
fn documented_order() -> Vec<String> {
    let page = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md is readable");
    let section = page.split("\n## ").find(|section| section.starts_with("The modules of the broker"));
    let cells = section.expect("the section exists").lines().filter_map(|line| line.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split("`broker/").skip(1));
    names.filter_map(|name| words(name).next()).map(str::to_owned).collect()
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

/// Returns the types and traits that the code defines. An alias defines nothing.
fn definitions(code: &str) -> impl Iterator<Item = &str> {
    let pairs = words(code).zip(words(code).skip(1));
    pairs.filter(|(keyword, _)| ["struct", "enum", "trait"].contains(keyword)).map(|(_, name)| name)
}

/// Returns the text from each `impl` that starts a line to its opening brace.
fn impl_headers(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices("impl").filter_map(|(start, _)| {
        let (before, rest) = code.split_at(start);
        let starts_line = before.rsplit('\n').next()?.trim().is_empty();
        rest.split('{').next().filter(|header| starts_line && words(header).next() == Some("impl"))
    })
}

fn violations(order: &[String], modules: &BTreeMap<Module, String>) -> Vec<String> {
    let rank = |module: &Module| order.iter().position(|name| Some(name) == module.first());
    let mut defined: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for (module, code) in modules {
        defined.entry(module.first()).or_default().extend(definitions(code));
    }
    let mut found = Vec::new();
    for (module, code) in modules {
        let mut report = |text: String| found.push(format!("{}: {text}", module.join("::")));
        for header in impl_headers(code) {
            if !words(header).any(|word| defined[&module.first()].contains(word)) {
                report(format!("`{}` extends another module's type", header.trim()));
            }
        }
        if module.is_empty() {
            continue;
        }
        if rank(module).is_none() {
            report("is not listed in ARCHITECTURE.md".to_owned());
        }
        for path in paths(code) {
            match target(&path, module, modules) {
                Some(used) if used.is_empty() => report(format!("`{path}` goes through the crate root")),
                Some(used) if rank(&used) > rank(module) => report(format!("`{path}` is in a higher module")),
                Some(_) | None => {}
            }
        }
    }
    found
}

fn broker() -> BTreeMap<Module, String> {
    modules(&root().join("crates/warren-broker/src"))
}

#[test]
fn the_brokers_modules_use_only_lower_ones() {
    let found = violations(&documented_order(), &broker());
    assert!(found.is_empty(), "see \"The modules of the broker\" in ARCHITECTURE.md:\n{}", found.join("\n"));
}

#[test]
fn every_kind_of_violation_is_detected() {
    let order = documented_order();
    let mut empty = broker();
    empty.values_mut().for_each(String::clear);
    for (module, code, expected) in [
        ("session", "use crate::context::Broker;", "higher module"),
        ("session", "use crate::{clock, node::{self, Node}};", "higher module"),
        ("session", "use crate::node as other;", "higher module"),
        ("session::link", "fn f() { super::super::operator::f() }", "higher module"),
        ("session", "use crate::Broker;", "crate root"),
        ("session", "use super::*;", "crate root"),
        ("session", "use crate as root;", "crate root"),
        ("operator", "impl Broker {}", "extends"),
        ("operator", "type Alias = Broker;\nimpl Alias {}", "extends"),
        ("operator", "impl<T> From<T>\n    for crate::context::Broker {}", "extends"),
        ("", "impl Broker {}", "extends"),
        ("unlisted", "", "not listed"),
    ] {
        let mut modules = empty.clone();
        modules.insert(words(module).map(str::to_owned).collect(), code.to_owned());
        let found = violations(&order, &modules);
        assert!(found.iter().any(|text| text.contains(expected)), "{module}: {code}: {found:?}");
    }
}
