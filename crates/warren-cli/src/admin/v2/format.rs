//! The tables of version 2.

use serde_json::Value;

use crate::admin::operation::lookup;
use crate::admin::{column_widths, pad};
use crate::operator::api::Failure;

/// The characters of a table. A rule consists of its left end, its fill, its crossing and its right end.
pub(super) struct Style {
    name: &'static str,
    edge: &'static str,
    separator: &'static str,
    /// The rules above the header, below the header, between rows and at the bottom.
    rules: [&'static str; 4],
}

const STYLES: &[Style] = &[
    Style {
        name: "modern", edge: "│", separator: "│", rules: ["╭─┬╮", "├─┼┤", "", "╰─┴╯"]
    },
    Style {
        name: "sharp", edge: "│", separator: "│", rules: ["┌─┬┐", "├─┼┤", "", "└─┴┘"]
    },
    Style { name: "ascii", edge: "|", separator: "|", rules: ["+-++"; 4] },
    Style { name: "dots", edge: ":", separator: ":", rules: ["....", ":.::", ":.::", ":.::"] },
    Style { name: "markdown", edge: "|", separator: "|", rules: ["", "|-||", "", ""] },
    Style { name: "psql", edge: "", separator: "|", rules: ["", " -+ ", "", ""] },
    Style { name: "borderless", edge: "", separator: " ", rules: [""; 4] },
];

impl Style {
    pub(super) fn named(name: &str) -> Result<&'static Self, Failure> {
        let found = STYLES.iter().find(|style| style.name == name);
        found.ok_or_else(|| Failure::Usage(format!("unknown table style {name:?}")))
    }

    /// Draws a table whose first row is the header.
    pub(super) fn render(&self, rows: &[Vec<String>]) -> String {
        let widths = column_widths(rows);
        let [top, below_header, between, bottom] = self.rules.map(|characters| rule(characters, &widths));
        let mut above = [&top, &below_header].into_iter();
        let mut text = String::new();
        for row in rows {
            text += above.next().unwrap_or(&between);
            let mut cells: Vec<_> = row.iter().map(|cell| cell.split('\n').peekable()).collect();
            while cells.iter_mut().any(|lines| lines.peek().is_some()) {
                let line = cells
                    .iter_mut()
                    .zip(&widths)
                    .map(|(lines, width)| format!(" {} ", pad(lines.next().unwrap_or_default(), *width)));
                text += &format!("{0}{1}{0}\n", self.edge, line.collect::<Vec<_>>().join(self.separator));
            }
        }
        text + &bottom
    }
}

fn rule(characters: &str, widths: &[usize]) -> String {
    let characters: Vec<String> = characters.chars().map(String::from).collect();
    let [left, fill, crossing, right] = characters.as_slice() else { return String::new() };
    let spans: Vec<String> = widths.iter().map(|width| fill.repeat(width + 2)).collect();
    format!("{}{}{}\n", left.trim(), spans.join(crossing), right.trim())
}

/// Prints one line for each row after the header.
pub(super) fn plain(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().skip(1).map(|row| row.iter().map(|cell| cell.replace('\n', ",")).collect()).collect();
    let widths = column_widths(&rows);
    let lines = rows.iter().map(|row| {
        row.iter().zip(&widths).map(|(cell, width)| pad(cell, width + 1)).collect::<Vec<_>>().join(" ")
    });
    lines.collect::<Vec<_>>().join("\n") + "\n"
}

/// Returns the header and the rows. A column is `field` or `heading=field`, and `selected` lists headings.
pub(super) fn cells(items: &[Value], columns: &str, selected: Option<&str>) -> Vec<Vec<String>> {
    let mut columns: Vec<(&str, &str)> =
        columns.split_whitespace().map(|column| column.split_once('=').unwrap_or((column, column))).collect();
    if let Some(selected) = selected {
        let find = |name: &str| columns.iter().find(|(heading, _)| heading.eq_ignore_ascii_case(name.trim()));
        columns = selected.split(',').filter_map(find).copied().collect();
    }
    let header = columns.iter().map(|(heading, _)| (*heading).to_owned()).collect();
    let rows = items.iter().map(|item| columns.iter().map(|(_, field)| field_cell(item, field)).collect());
    [header].into_iter().chain(rows).collect()
}

/// In the original, every object but `arguments` ends with a line break.
fn field_cell(item: &Value, field: &str) -> String {
    let text = cell(lookup(item, field));
    if field == "arguments" { text.trim_end().to_owned() } else { text }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        Value::Object(object) => object.iter().map(|(key, value)| format!("{key}: {value}\n")).collect(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
