//! Checks the files that are generated from the table. Set `WARREN_UPDATE_DOCS=1` to regenerate them.

use std::path::Path;

use super::{ARGUMENTS, Argument, Origin, PolicyKey, QueueKind, QueueKinds};

/// Compares `rows` with the lines between `header` and the next line that is `end`.
fn check(file: &str, header: &str, end: &str, rows: impl Iterator<Item = String>) {
    let path = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..").join(file);
    let text = std::fs::read_to_string(&path).unwrap();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let start = lines.iter().position(|line| line == header).unwrap() + 1;
    let count = lines.iter().skip(start).take_while(|line| *line != end).count();
    lines.splice(start..start + count, rows);
    let generated = lines.join("\n") + "\n";
    if std::env::var_os("WARREN_UPDATE_DOCS").is_some() {
        std::fs::write(path, generated).unwrap();
    } else {
        assert!(text == generated, "{file} is out of date below `{header}`; set WARREN_UPDATE_DOCS=1");
    }
}

fn check_table(file: &str, header: &str, rows: impl Iterator<Item = String>) {
    let rule = "| --- ".repeat(header.matches('|').count() - 1) + "|";
    check(file, header, "", std::iter::once(rule).chain(rows));
}

fn names(kinds: QueueKinds) -> String {
    if kinds == QueueKind::ALL {
        return "all".to_owned();
    }
    kinds.iter().map(|kind| kind.as_str()).collect::<Vec<_>>().join(", ")
}

/// Returns one row for all names that have the same other columns.
fn grouped(rows: impl Iterator<Item = (&'static str, String)>) -> impl Iterator<Item = String> {
    let mut groups = std::collections::BTreeMap::<String, Vec<&str>>::new();
    rows.for_each(|(name, columns)| groups.entry(columns).or_default().push(name));
    groups.into_iter().map(|(columns, names)| format!("| `{}` | {columns} |", names.join("`, `")))
}

fn offered() -> impl Iterator<Item = &'static Argument> {
    ARGUMENTS.iter().filter(|row| !row.effect.is_empty())
}

fn keys() -> impl Iterator<Item = PolicyKey> {
    ARGUMENTS.iter().filter_map(|row| row.policy)
}

#[test]
fn the_docs_list_the_arguments_and_policy_keys() {
    let arguments = offered().filter(|row| row.origin != Origin::PolicyOnly);
    let arguments =
        arguments.map(|row| format!("| `{}` | {} | {} |", row.name, names(row.kinds), row.effect));
    check_table("docs/applications/queues.md", "| Argument | Types | Effect |", arguments);
    let ignored = ARGUMENTS.iter().filter(|row| row.is_ignored());
    check_table(
        "docs/applications/queues.md",
        "| Ignored arguments | Types |",
        grouped(ignored.map(|row| (row.name, names(row.kinds)))),
    );
    let reach = |key: PolicyKey| {
        (key.name, format!("{} | {}", names(key.reach), if key.operator.is_some() { "yes" } else { "no" }))
    };
    check_table(
        "docs/applications/queues.md",
        "| Keys | Matched types | In operator policies |",
        grouped(keys().map(reach)),
    );
    let changed = keys().filter(|key| key.reach != key.legacy_reach);
    let changed =
        changed.map(|key| (key.name, format!("{} | {}", names(key.legacy_reach), names(key.reach))));
    check_table(
        "docs/reference/upgrading.md",
        "| Keys | Legacy reach | After the policy is set again |",
        grouped(changed),
    );
}

#[test]
fn the_management_ui_offers_the_arguments() {
    let rows = offered().filter(|row| row.name != "x-queue-type").map(|row| {
        let mut help = row.effect.replace(['`', '['], "");
        while let Some((before, link)) = help.split_once("](") {
            help = before.to_owned() + link.split_once(')').unwrap().1;
        }
        let argument = if row.origin == Origin::PolicyOnly { "" } else { row.name };
        let policy = row.policy.map_or_else(String::new, |key| {
            format!(" key: {:?}, operator: {},", key.name, key.operator.is_some())
        });
        format!("  {{ argument: {argument:?},{policy} help: {help:?} }},")
    });
    check("crates/warren-management/pages/core/arguments.js", "export const ARGUMENTS = [", "];", rows);
}

#[test]
fn rows_have_unique_names_and_refer_to_other_rows() {
    for row in ARGUMENTS {
        assert_eq!(ARGUMENTS.iter().filter(|other| other.name == row.name).count(), 1, "{}", row.name);
        let mut others = row.requires.into_iter().chain(row.conflicts_with);
        assert!(others.all(|other| Argument::named(other).is_some()), "{}", row.name);
    }
}
