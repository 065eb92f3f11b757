//! The output formats of version 1. Scripts parse them, so values are spelt as Python spells them.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::admin::operation::lookup;
use crate::admin::{column_widths, pad};
use crate::operator::api::Failure;

/// The columns that come first. The others follow in alphabetical order.
const LEADING_COLUMNS: &[&str] =
    &["vhost", "name", "type", "source", "destination", "destination_type", "routing_key"];
/// The objects that fill one cell, instead of a column for each key.
const JSON_COLUMNS: &[&str] = &["definition", "value"];

#[derive(Clone, Copy)]
pub(super) enum Format {
    Table,
    Tsv,
    Long,
    KeyValue,
    Bash,
    RawJson,
    PrettyJson,
}

impl Format {
    pub(super) fn named(name: &str) -> Result<Self, Failure> {
        Ok(match name {
            "table" => Self::Table,
            "tsv" => Self::Tsv,
            "long" => Self::Long,
            "kvp" => Self::KeyValue,
            "bash" => Self::Bash,
            "raw_json" => Self::RawJson,
            "pretty_json" => Self::PrettyJson,
            _ => return Err(Failure::Usage(format!("unknown format {name:?}"))),
        })
    }
}

/// How a list is printed.
pub(super) struct Layout {
    pub(super) format: Format,
    /// If empty, all fields down to `depth` are shown.
    pub(super) columns: Vec<String>,
    pub(super) depth: usize,
    pub(super) is_quiet: bool,
}

impl Layout {
    /// Selects these columns, unless the user has asked for others, for more depth or for JSON.
    pub(super) fn default_to(&mut self, columns: &str) {
        if self.columns.is_empty()
            && self.depth == 1
            && !matches!(self.format, Format::RawJson | Format::PrettyJson)
        {
            self.columns = columns.split_whitespace().map(str::to_owned).collect();
        }
    }

    pub(super) fn render(self, items: Vec<Value>) -> String {
        let columns = if self.columns.is_empty() { all_columns(&items, self.depth) } else { self.columns };
        let rows = items
            .iter()
            .map(|item| columns.iter().map(|column| cell(lookup(item, column))).collect::<Vec<_>>());
        let status = |line: String| (!self.is_quiet).then_some(line).into_iter();
        let lines: Vec<String> = match self.format {
            Format::RawJson => vec![Value::from(items).to_string()],
            Format::PrettyJson => vec![format!("{:#}", Value::from(items))],
            _ if items.is_empty() => status("No items".to_owned()).collect(),
            Format::Table => table(&columns, &rows.collect::<Vec<_>>()),
            Format::Tsv => status(columns.join("\t")).chain(rows.map(|row| row.join("\t"))).collect(),
            Format::Long => records(&columns, rows),
            Format::KeyValue => {
                let pair = |(column, cell): (&String, String)| format!("{column}=\"{cell}\"");
                rows.map(|row| columns.iter().zip(row).map(pair).collect::<Vec<_>>().join(" ")).collect()
            }
            Format::Bash => {
                let names: Vec<String> = items.iter().filter_map(|item| item.get("name")).map(cell).collect();
                (!names.is_empty()).then(|| names.join(" ")).into_iter().collect()
            }
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }
}

fn all_columns(items: &[Value], depth: usize) -> Vec<String> {
    let mut found = BTreeSet::new();
    let mut pending: Vec<_> = items.iter().map(|item| (String::new(), item, 1)).collect();
    while let Some((prefix, object, level)) = pending.pop() {
        for (key, value) in object.as_object().into_iter().flatten() {
            let column = format!("{prefix}{key}");
            if !value.is_object() || JSON_COLUMNS.contains(&column.as_str()) {
                let rank = LEADING_COLUMNS.iter().position(|leading| *leading == column);
                found.insert((rank.unwrap_or(usize::MAX), column));
            } else if level < depth {
                pending.push((column + ".", value, level + 1));
            }
        }
    }
    found.into_iter().map(|(_, column)| column).collect()
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.iter().all(Value::is_string) => {
            items.iter().map(cell).collect::<Vec<_>>().join(" ")
        }
        Value::Number(_) | Value::Array(_) | Value::Object(_) => spaced_json(value),
    }
}

/// Serializes JSON on one line, with a space after each comma and colon.
fn spaced_json(value: &Value) -> String {
    format!("{value:#}")
        .lines()
        .flat_map(|line| [line.trim_start(), if line.ends_with(',') { " " } else { "" }])
        .collect()
}

fn table(columns: &[String], rows: &[Vec<String>]) -> Vec<String> {
    let widths = column_widths(rows.iter().chain([&columns.to_vec()]));
    let line = |cells: &[String]| {
        let cells: Vec<String> = cells.iter().zip(&widths).map(|(cell, width)| pad(cell, *width)).collect();
        format!("| {} |", cells.join(" | "))
    };
    let centre =
        |(name, width): (&String, &usize)| " ".repeat(width.saturating_sub(name.chars().count()) / 2) + name;
    let header: Vec<String> = columns.iter().zip(&widths).map(centre).collect();
    let rule = widths.iter().fold("+".to_owned(), |rule, width| rule + &"-".repeat(width + 2) + "+");
    [rule.clone(), line(&header), rule.clone()]
        .into_iter()
        .chain(rows.iter().map(|row| line(row)))
        .chain([rule])
        .collect()
}

fn records(columns: &[String], rows: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let rule = format!("\n{}\n", "-".repeat(80));
    let width = columns.iter().map(String::len).max().unwrap_or_default();
    let field = |(name, cell): (&String, String)| format!("{}{name}: {cell}", " ".repeat(width - name.len()));
    let records = rows.flat_map(|row| columns.iter().zip(row).map(field).chain([rule.clone()]));
    [rule.clone()].into_iter().chain(records).collect()
}
