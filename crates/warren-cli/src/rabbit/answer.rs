//! What a command answers, and how each formatter writes it.

use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::line::Line;
use crate::escape::{escaped, json};

/// The forms in which a table can be written.
pub(super) const FORMATTERS: &[&str] =
    &["table", "json", "json_stream", "csv", "pretty_table", "erlang", "string", "report"];

/// What a command has to say.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Answer {
    /// Nothing: it is done.
    Done,
    /// A sentence.
    Text(String),
    /// Something that programs get in other words.
    Both { text: String, json: Value },
    /// A table.
    Rows(Rows),
    /// Text as it is, also for programs.
    Raw(String),
    /// It is done, or need not be done, and a person should know why: said on standard error.
    Remark(String),
}

/// A table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Rows {
    /// The columns' names.
    pub(super) columns: Vec<&'static str>,
    /// The cells, one for each column.
    pub(super) rows: Vec<Vec<Cell>>,
    /// Whether it is drawn with lines unless another form is asked for.
    pub(super) drawn: bool,
}

/// What stands in one place of a table.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell {
    /// A value.
    Plain(Value),
    /// Arguments or headers of AMQP, which are typed.
    Typed(Value),
}

impl Cell {
    /// A text.
    pub(super) fn text(text: impl Into<String>) -> Self {
        Self::Plain(Value::String(text.into()))
    }

    /// The text in a table, as Erlang writes terms.
    fn shown(&self) -> String {
        match self {
            Self::Plain(value) => shown(value),
            Self::Typed(Value::Object(fields)) => term(&Value::Object(fields.clone())),
            Self::Typed(_) => "[]".to_owned(),
        }
    }

    /// The text for CSV. A leading apostrophe stops a spreadsheet from evaluating a user's text as a formula.
    fn for_spreadsheet(&self) -> String {
        let text = self.shown();
        let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
        if is_formula && !matches!(self, Self::Plain(Value::Number(_))) { format!("'{text}") } else { text }
    }

    /// The text in a cell that is drawn around.
    fn drawn(&self) -> String {
        match self {
            Self::Plain(Value::Array(items)) => items.iter().map(shown).collect::<Vec<_>>().join(", "),
            Self::Plain(_) | Self::Typed(_) => self.shown(),
        }
    }

    fn json(&self) -> Value {
        match self {
            Self::Plain(value) => value.clone(),
            Self::Typed(value) => typed(value),
        }
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{name} => {}", shown(value))).collect();
            format!("#{{{}}}", fields.join(", "))
        }
    }
}

/// A value within typed fields: texts are quoted, and tables are lists of pairs.
fn term(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let pairs: Vec<String> =
                fields.iter().map(|(name, value)| format!("{{\"{name}\",{}}}", term(value))).collect();
            format!("[{}]", pairs.join(","))
        }
        Value::Array(items) => format!("[{}]", items.iter().map(term).collect::<Vec<_>>().join(",")),
        Value::String(text) => format!("\"{text}\""),
        Value::Null => "undefined".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Typed fields as RabbitMQ's tools write them in JSON: lists of name, type and value.
fn typed(value: &Value) -> Value {
    let pair = |value: &Value| -> (&str, Value) {
        match value {
            Value::Null => ("void", Value::String("undefined".to_owned())),
            Value::Bool(_) => ("bool", value.clone()),
            Value::Number(number) if number.as_i64().is_some_and(|number| i32::try_from(number).is_ok()) => {
                ("signedint", value.clone())
            }
            Value::Number(number) if number.is_f64() => ("double", value.clone()),
            Value::Number(_) => ("long", value.clone()),
            Value::String(_) => ("longstr", value.clone()),
            Value::Array(items) => ("array", items.iter().map(typed).collect()),
            Value::Object(_) => ("table", typed(value)),
        }
    };
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| {
                let (kind, value) = pair(value);
                Value::Array(vec![name.as_str().into(), kind.into(), value])
            })
            .collect(),
        Value::Null => Value::Array(Vec::new()),
        other => {
            let (kind, value) = pair(other);
            Value::Array(vec![kind.into(), value])
        }
    }
}

impl Answer {
    /// What goes to standard output.
    pub(super) fn written(&self, line: &Line, node: &str) -> String {
        let object = |pairs: &[(&str, &str)]| {
            let fields: Map<String, Value> =
                pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
            json(&Value::Object(fields)) + "\n"
        };
        match (self, line.is_json()) {
            (Self::Done | Self::Remark(_), true) => object(&[("node", node), ("result", "ok")]),
            (Self::Done | Self::Remark(_), false) => String::new(),
            (Self::Text(text), true) => object(&[("message", text)]),
            (Self::Both { json: value, .. }, true) => json(value) + "\n",
            (Self::Text(text) | Self::Both { text, .. }, false) => lines(text),
            (Self::Raw(text), _) => text.clone(),
            (Self::Rows(rows), _) => rows.written(line),
        }
    }
}

/// Text of several lines, of which each shows what is in it.
pub(super) fn lines(text: &str) -> String {
    text.lines().map(|line| escaped(line) + "\n").collect()
}

impl Rows {
    fn written(&self, line: &Line) -> String {
        let headers = !line.is("silent") && line.text("table-headers") != Some("false");
        match line.text("formatter") {
            Some("json") => self.as_json(),
            Some("json_stream") => self.objects().map(|object| object + "\n").collect(),
            Some("csv") => self.as_csv(),
            Some("erlang") => self.as_terms(),
            Some("pretty_table") => self.as_drawing(),
            None if self.drawn => self.as_drawing(),
            Some(_) | None => self.as_table(headers),
        }
    }

    fn objects(&self) -> impl Iterator<Item = String> {
        self.rows.iter().map(|row| {
            let fields: Vec<String> = self
                .columns
                .iter()
                .zip(row)
                .map(|(name, cell)| format!("{}:{}", json(&(*name).into()), json(&cell.json())))
                .collect();
            format!("{{{}}}", fields.join(","))
        })
    }

    fn as_json(&self) -> String {
        let objects: Vec<String> = self.objects().collect();
        if objects.is_empty() { "[\n]\n".to_owned() } else { format!("[\n{}\n]\n", objects.join("\n,")) }
    }

    fn as_table(&self, headers: bool) -> String {
        let mut text = String::new();
        if headers && !self.rows.is_empty() {
            text += &(self.columns.join("\t") + "\n");
        }
        for row in &self.rows {
            text += &row.iter().map(|cell| escaped(&cell.shown())).collect::<Vec<_>>().join("\t");
            text += "\n";
        }
        text
    }

    fn as_csv(&self) -> String {
        let quoted = |text: &str| format!("\"{}\"", escaped(text).replace('"', "\"\""));
        let mut text = String::new();
        if !self.rows.is_empty() {
            text += &self.columns.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(",");
            text += "\n";
        }
        for row in &self.rows {
            text += &row.iter().map(|cell| quoted(&cell.for_spreadsheet())).collect::<Vec<_>>().join(",");
            text += "\n";
        }
        text
    }

    fn as_terms(&self) -> String {
        let of = |cell: &Cell| match cell {
            Cell::Plain(Value::String(text)) => {
                format!("<<\"{}\">>", escaped(text).replace('"', "\\\""))
            }
            Cell::Plain(_) | Cell::Typed(_) => escaped(&cell.shown()),
        };
        let rows: Vec<String> = self
            .rows
            .iter()
            .map(|row| {
                let fields =
                    self.columns.iter().zip(row).map(|(name, cell)| format!("{{{name},{}}}", of(cell)));
                format!("[{}]", fields.collect::<Vec<_>>().join(","))
            })
            .collect();
        format!("[{}]\n", rows.join(",\n "))
    }

    fn as_drawing(&self) -> String {
        if self.rows.is_empty() {
            return String::new();
        }
        let mut all: Vec<Vec<String>> = vec![self.columns.iter().map(|name| (*name).to_owned()).collect()];
        all.extend(self.rows.iter().map(|row| row.iter().map(|cell| escaped(&cell.drawn())).collect()));
        let mut widths = vec![0; self.columns.len()];
        for row in &all {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }
        let rule = |left: char, between: &str, right: char| {
            let parts: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
            format!("{left}{}{right}\n", parts.join(between))
        };
        let mut text = rule('┌', "┬", '┐');
        for (number, row) in all.iter().enumerate() {
            if number > 0 {
                text += &rule('├', "┼", '┤');
            }
            for (width, cell) in widths.iter().zip(row) {
                let blanks = " ".repeat(width - cell.chars().count().min(*width));
                // Writing to a string cannot fail.
                let _infallible = write!(text, "│ {cell}{blanks} ");
            }
            text += "│\n";
        }
        text + &rule('└', "┴", '┘')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn queues() -> Answer {
        let typed = json!({ "x-queue-type": "quorum", "x-max-length": 10 });
        Answer::Rows(Rows {
            columns: vec!["name", "messages", "members", "arguments"],
            rows: vec![
                vec![
                    Cell::text("idle"),
                    Cell::Plain(json!(3)),
                    Cell::Plain(json!(["n@a", "n@b"])),
                    Cell::Typed(typed),
                ],
                vec![
                    Cell::text("a\tb\u{1b}[2J"),
                    Cell::Plain(Value::Null),
                    Cell::Plain(json!([])),
                    Cell::Typed(json!({})),
                ],
            ],
            drawn: false,
        })
    }

    fn written(options: &str) -> String {
        let given: Vec<String> = options.split_whitespace().map(str::to_owned).collect();
        queues().written(&Line::read(&given, &[]), "n@a")
    }

    #[test]
    fn a_table_has_tabs_between_and_no_name_disturbs_them() {
        let row = "idle\t3\t[n@a, n@b]\t[{\"x-max-length\",10},{\"x-queue-type\",\"quorum\"}]\n\
            a\\tb\\u{1b}[2J\t\t[]\t[]\n";
        assert_eq!(written(""), format!("name\tmessages\tmembers\targuments\n{row}"));
        assert_eq!(written("-s"), row);
        assert_eq!(written("--no-table-headers"), row);
    }

    #[test]
    fn programs_get_json_and_csv() {
        assert_eq!(
            written("--formatter json"),
            "[\n{\"name\":\"idle\",\"messages\":3,\"members\":[\"n@a\",\"n@b\"],\"arguments\":\
             [[\"x-max-length\",\"signedint\",10],[\"x-queue-type\",\"longstr\",\"quorum\"]]}\n\
             ,{\"name\":\"a\\tb\\u001b[2J\",\"messages\":null,\"members\":[],\"arguments\":[]}\n]\n"
        );
        assert!(
            written("--formatter csv").starts_with(
                "\"name\",\"messages\",\"members\",\"arguments\"\n\"idle\",\"3\",\"[n@a, n@b]\","
            )
        );
        assert!(
            written("--formatter erlang")
                .starts_with("[[{name,<<\"idle\">>},{messages,3},{members,[n@a, n@b]}")
        );
    }

    #[test]
    fn csv_neutralizes_formulas_but_not_negative_numbers() {
        let mut row: Vec<Cell> =
            ["=1+1", "+a", "-a", "@a", " =a", "a=b"].into_iter().map(Cell::text).collect();
        row.push(Cell::Plain(json!(-1)));
        let csv = Rows { columns: vec!["name"], rows: vec![row], drawn: false }.as_csv();
        assert_eq!(csv.lines().nth(1), Some(r#""'=1+1","'+a","'-a","'@a","' =a","a=b","-1""#));
    }

    #[test]
    fn a_drawn_table_has_lines_around_its_cells() {
        let users = Rows {
            columns: vec!["user", "tags"],
            rows: vec![vec![Cell::text("guest"), Cell::Plain(json!(["administrator"]))]],
            drawn: true,
        };
        assert_eq!(
            Answer::Rows(users).written(&Line::default(), ""),
            "┌───────┬───────────────┐\n│ user  │ tags          │\n├───────┼───────────────┤\n\
             │ guest │ administrator │\n└───────┴───────────────┘\n"
        );
    }

    #[test]
    fn what_is_only_done_says_nothing_to_people() {
        let json = Line::read(&["--formatter=json".to_owned()], &[]);
        assert_eq!(Answer::Done.written(&Line::default(), "n@a"), "");
        assert_eq!(Answer::Done.written(&json, "n@a"), "{\"node\":\"n@a\",\"result\":\"ok\"}\n");
        assert_eq!(Answer::Text("Success".to_owned()).written(&Line::default(), "n@a"), "Success\n");
        assert_eq!(Answer::Text("Success".to_owned()).written(&json, "n@a"), "{\"message\":\"Success\"}\n");
    }
}
