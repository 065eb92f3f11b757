//! The output of a command, and its rendering in each format.

use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::command_line::CommandLine;
use crate::escape::{escaped, json};

/// The values of `--formatter`.
pub(crate) const FORMATTERS: &[&str] =
    &["table", "json", "json_stream", "csv", "pretty_table", "erlang", "string", "report"];

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Output {
    /// Success without any output.
    Done,
    /// A message.
    Text(String),
    /// Output with separate text and JSON forms.
    Structured { text: String, json: Value },
    /// A table.
    Rows(Rows),
    /// Text that is printed unchanged in every format.
    Raw(String),
    /// Success, with an explanation on stderr.
    Notice(String),
}

/// A table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rows {
    /// The columns' names.
    pub(crate) columns: Vec<&'static str>,
    /// The rows, each with one cell per column.
    pub(crate) rows: Vec<Vec<Cell>>,
    /// Whether the default format is `pretty_table`.
    pub(crate) bordered: bool,
}

/// A table cell.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell {
    /// A plain value.
    Plain(Value),
    /// An AMQP field table, which is shown with its types.
    Typed(Value),
    /// A policy's definition, which is an object in JSON.
    Definition(Value),
}

impl Cell {
    /// Creates a text cell.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Plain(Value::String(text.into()))
    }

    /// Formats the cell for a table, in the style of Erlang terms.
    fn display(&self) -> String {
        match self {
            Self::Plain(value) => display(value),
            Self::Typed(fields) | Self::Definition(fields) if fields.is_object() => term(fields),
            Self::Typed(_) | Self::Definition(_) => "[]".to_owned(),
        }
    }

    /// Formats the cell for CSV. Text that looks like a formula gets a leading apostrophe, so that a
    /// spreadsheet does not evaluate it.
    fn to_csv_field(&self) -> String {
        let text = self.display();
        let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
        if is_formula && !matches!(self, Self::Plain(Value::Number(_))) { format!("'{text}") } else { text }
    }

    /// Formats the cell for a bordered table.
    fn display_bordered(&self) -> String {
        match self {
            Self::Plain(Value::Array(items)) => items.iter().map(display).collect::<Vec<_>>().join(", "),
            Self::Plain(_) | Self::Typed(_) | Self::Definition(_) => self.display(),
        }
    }

    fn json(&self) -> Value {
        match self {
            Self::Plain(value) | Self::Definition(value) => value.clone(),
            Self::Typed(value) => typed(value),
        }
    }
}

fn display(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(display).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let fields: Vec<String> =
                fields.iter().map(|(name, value)| format!("{name} => {}", display(value))).collect();
            format!("#{{{}}}", fields.join(", "))
        }
    }
}

/// Formats a value of a field table: strings are quoted, and tables become lists of pairs.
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

/// Converts a field table to the JSON form of RabbitMQ's tools: a list of name, type and value.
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

impl Output {
    /// Renders the text for stdout.
    pub(crate) fn render(&self, line: &CommandLine, node: &str) -> String {
        let object = |pairs: &[(&str, &str)]| {
            let fields: Map<String, Value> =
                pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
            json(&Value::Object(fields)) + "\n"
        };
        match (self, line.is_json()) {
            (Self::Done | Self::Notice(_), true) => object(&[("node", node), ("result", "ok")]),
            (Self::Done | Self::Notice(_), false) => String::new(),
            (Self::Text(text), true) => object(&[("message", text)]),
            (Self::Structured { json: value, .. }, true) => json(value) + "\n",
            (Self::Text(text) | Self::Structured { text, .. }, false) => lines(text),
            (Self::Raw(text), _) => text.clone(),
            (Self::Rows(rows), _) => rows.render(line),
        }
    }
}

/// Escapes each line of a text, and ends it with a newline.
pub(crate) fn lines(text: &str) -> String {
    text.lines().map(|line| escaped(line) + "\n").collect()
}

impl Rows {
    /// Builds a table from the named fields of JSON objects.
    pub(crate) fn select(objects: &[Value], columns: &[&'static str]) -> Self {
        let cell = |object: &Value, name: &str| Cell::Plain(object.get(name).cloned().unwrap_or_default());
        let rows = objects.iter().map(|object| columns.iter().map(|name| cell(object, name)).collect());
        Self { columns: columns.to_vec(), rows: rows.collect(), bordered: false }
    }

    fn render(&self, line: &CommandLine) -> String {
        let headers = !line.is_set("silent") && line.option("table-headers") != Some("false");
        match line.option("formatter") {
            Some("json") => self.render_json(),
            Some("json_stream") => self.objects().map(|object| object + "\n").collect(),
            Some("csv") => self.render_csv(),
            Some("erlang") => self.render_erlang_terms(),
            Some("pretty_table") => self.render_pretty_table(),
            None if self.bordered => self.render_pretty_table(),
            Some(_) | None => self.render_table(headers),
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

    fn render_json(&self) -> String {
        let objects: Vec<String> = self.objects().collect();
        if objects.is_empty() { "[\n]\n".to_owned() } else { format!("[\n{}\n]\n", objects.join("\n,")) }
    }

    fn render_table(&self, headers: bool) -> String {
        let mut text = String::new();
        if headers && !self.rows.is_empty() {
            text += &(self.columns.join("\t") + "\n");
        }
        for row in &self.rows {
            text += &row.iter().map(|cell| escaped(&cell.display())).collect::<Vec<_>>().join("\t");
            text += "\n";
        }
        text
    }

    fn render_csv(&self) -> String {
        let quoted = |text: &str| format!("\"{}\"", escaped(text).replace('"', "\"\""));
        let mut text = String::new();
        if !self.rows.is_empty() {
            text += &self.columns.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(",");
            text += "\n";
        }
        for row in &self.rows {
            text += &row.iter().map(|cell| quoted(&cell.to_csv_field())).collect::<Vec<_>>().join(",");
            text += "\n";
        }
        text
    }

    fn render_erlang_terms(&self) -> String {
        let to_term = |cell: &Cell| match cell {
            Cell::Plain(Value::String(text)) => {
                format!("<<\"{}\">>", escaped(text).replace('"', "\\\""))
            }
            Cell::Plain(_) | Cell::Typed(_) | Cell::Definition(_) => escaped(&cell.display()),
        };
        let rows: Vec<String> = self
            .rows
            .iter()
            .map(|row| {
                let fields =
                    self.columns.iter().zip(row).map(|(name, cell)| format!("{{{name},{}}}", to_term(cell)));
                format!("[{}]", fields.collect::<Vec<_>>().join(","))
            })
            .collect();
        format!("[{}]\n", rows.join(",\n "))
    }

    fn render_pretty_table(&self) -> String {
        if self.rows.is_empty() {
            return String::new();
        }
        let mut all: Vec<Vec<String>> = vec![self.columns.iter().map(|name| (*name).to_owned()).collect()];
        all.extend(
            self.rows.iter().map(|row| row.iter().map(|cell| escaped(&cell.display_bordered())).collect()),
        );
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
                let padding = " ".repeat(width - cell.chars().count().min(*width));
                // Writing to a string cannot fail.
                let _infallible = write!(text, "│ {cell}{padding} ");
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

    fn queues() -> Output {
        let typed = json!({ "x-queue-type": "quorum", "x-max-length": 10 });
        Output::Rows(Rows {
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
            bordered: false,
        })
    }

    fn render(options: &str) -> String {
        let given: Vec<String> = options.split_whitespace().map(str::to_owned).collect();
        queues().render(&CommandLine::parse(&given, &[]), "n@a")
    }

    #[test]
    fn a_table_is_tab_separated_and_escapes_names() {
        let row = "idle\t3\t[n@a, n@b]\t[{\"x-max-length\",10},{\"x-queue-type\",\"quorum\"}]\n\
            a\\tb\\u{1b}[2J\t\t[]\t[]\n";
        assert_eq!(render(""), format!("name\tmessages\tmembers\targuments\n{row}"));
        assert_eq!(render("-s"), row);
        assert_eq!(render("--no-table-headers"), row);
    }

    #[test]
    fn tables_render_as_json_csv_and_erlang_terms() {
        assert_eq!(
            render("--formatter json"),
            "[\n{\"name\":\"idle\",\"messages\":3,\"members\":[\"n@a\",\"n@b\"],\"arguments\":\
             [[\"x-max-length\",\"signedint\",10],[\"x-queue-type\",\"longstr\",\"quorum\"]]}\n\
             ,{\"name\":\"a\\tb\\u001b[2J\",\"messages\":null,\"members\":[],\"arguments\":[]}\n]\n"
        );
        assert!(
            render("--formatter csv").starts_with(
                "\"name\",\"messages\",\"members\",\"arguments\"\n\"idle\",\"3\",\"[n@a, n@b]\","
            )
        );
        assert!(
            render("--formatter erlang")
                .starts_with("[[{name,<<\"idle\">>},{messages,3},{members,[n@a, n@b]}")
        );
    }

    #[test]
    fn csv_neutralizes_formulas_but_not_negative_numbers() {
        let mut row: Vec<Cell> =
            ["=1+1", "+a", "-a", "@a", " =a", "a=b"].into_iter().map(Cell::text).collect();
        row.push(Cell::Plain(json!(-1)));
        let csv = Rows { columns: vec!["name"], rows: vec![row], bordered: false }.render_csv();
        assert_eq!(csv.lines().nth(1), Some(r#""'=1+1","'+a","'-a","'@a","' =a","a=b","-1""#));
    }

    #[test]
    fn a_pretty_table_has_borders() {
        let users = Rows {
            columns: vec!["user", "tags"],
            rows: vec![vec![Cell::text("guest"), Cell::Plain(json!(["administrator"]))]],
            bordered: true,
        };
        assert_eq!(
            Output::Rows(users).render(&CommandLine::default(), ""),
            "┌───────┬───────────────┐\n│ user  │ tags          │\n├───────┼───────────────┤\n\
             │ guest │ administrator │\n└───────┴───────────────┘\n"
        );
    }

    #[test]
    fn success_prints_nothing_except_in_json() {
        let json = CommandLine::parse(&["--formatter=json".to_owned()], &[]);
        assert_eq!(Output::Done.render(&CommandLine::default(), "n@a"), "");
        assert_eq!(Output::Done.render(&json, "n@a"), "{\"node\":\"n@a\",\"result\":\"ok\"}\n");
        assert_eq!(Output::Text("Success".to_owned()).render(&CommandLine::default(), "n@a"), "Success\n");
        assert_eq!(Output::Text("Success".to_owned()).render(&json, "n@a"), "{\"message\":\"Success\"}\n");
    }
}
