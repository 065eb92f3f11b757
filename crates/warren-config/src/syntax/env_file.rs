//! Parses `rabbitmq-env.conf`. RabbitMQ runs this file in a shell, but Warren only evaluates its assignments,
//! and reports any other statement that could change a variable.

use std::collections::BTreeMap;

use super::{Cursor, SyntaxError, VALUE_MAX_BYTES};

/// Maximum total size of a file's values after expansion.
pub const TOTAL_MAX_BYTES: usize = 1024 * 1024;
/// Commands that cannot change a variable.
const HARMLESS_COMMANDS: &[&str] = &["ulimit", "umask", "echo", "mkdir", "set", "true", ":"];

/// The final value of a variable that the file assigns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The line number, starting at 1.
    pub line: usize,
    /// The value, or `None` if only a shell could compute it.
    pub value: Option<String>,
}

/// Evaluates a file. `environment` provides the variables that the file does not assign itself.
///
/// # Errors
/// Returns [`SyntaxError`] for the first statement that is not supported or exceeds a limit.
pub fn parse(
    text: &str,
    environment: &BTreeMap<String, String>,
    host_name: &str,
) -> Result<BTreeMap<String, Assignment>, SyntaxError> {
    let mut shell = Shell {
        cursor: Cursor::new(text),
        environment,
        host_name,
        assigned: BTreeMap::new(),
        total_bytes: 0,
    };
    loop {
        shell.cursor.take_while(|next| next.is_whitespace() || next == ';');
        match shell.cursor.peek() {
            None => return Ok(shell.assigned),
            Some('#') => _ = shell.cursor.take_line(),
            Some(_) => shell.statement()?,
        }
    }
}

struct Shell<'a> {
    cursor: Cursor<'a>,
    environment: &'a BTreeMap<String, String>,
    host_name: &'a str,
    assigned: BTreeMap<String, Assignment>,
    total_bytes: usize,
}

impl Shell<'_> {
    fn statement(&mut self) -> Result<(), SyntaxError> {
        let start = self.cursor;
        let name = self.cursor.take_while(|next| is_name_char(next) || next == ':');
        if name == "export" {
            while self.has_argument() {
                let name = self.cursor.take_while(is_name_char);
                if name.is_empty() {
                    return Err(self.cursor.error("expected a variable name after `export`"));
                }
                if self.cursor.eat("=") {
                    self.assign(name)?;
                }
            }
        } else if !name.is_empty() && self.cursor.eat("=") {
            self.assign(name)?;
        } else if HARMLESS_COMMANDS.contains(&name) {
            while self.has_argument() {
                // `&&` can start an assignment, and `${NAME:=value}` is one.
                let argument = self.cursor;
                self.word()?;
                let written = argument.rest.strip_suffix(self.cursor.rest).unwrap_or_default();
                if written.contains("&&") || written.contains("||") || written.contains(":=") {
                    return Err(unsupported(&start));
                }
            }
        } else {
            return Err(unsupported(&start));
        }
        Ok(())
    }

    fn has_argument(&mut self) -> bool {
        self.cursor.take_while(|next| next.is_whitespace() && next != '\n');
        !matches!(self.cursor.peek(), None | Some('\n' | ';' | '#'))
    }

    fn assign(&mut self, name: &str) -> Result<(), SyntaxError> {
        let line = self.cursor.line;
        let value = self.word()?;
        self.assigned.insert(name.to_owned(), Assignment { line, value });
        Ok(())
    }

    /// Evaluates one shell word.
    fn word(&mut self) -> Result<Option<String>, SyntaxError> {
        let start = self.cursor;
        let unclosed = || start.error("a quote or bracket is not closed");
        let (mut word, mut is_known, mut is_quoted) = (String::new(), true, false);
        while let Some(next) = self.cursor.peek() {
            if !is_quoted && (next.is_whitespace() || next == ';') {
                break;
            }
            self.cursor.next_char();
            let part = match next {
                '"' => {
                    is_quoted = !is_quoted;
                    continue;
                }
                '\'' if !is_quoted => Some(self.cursor.take_until("'").ok_or_else(unclosed)?.to_owned()),
                '\\' if self.cursor.eat("\n") || self.cursor.eat("\r\n") => continue,
                '\\' if !is_quoted || matches!(self.cursor.peek(), Some('"' | '\\' | '$' | '`')) => {
                    self.cursor.next_char().map(String::from)
                }
                '`' => {
                    let command = self.cursor.take_until("`").ok_or_else(unclosed)?;
                    self.command_output(command)
                }
                '$' => self.expansion().ok_or_else(unclosed)?,
                other => Some(other.into()),
            };
            is_known &= part.is_some();
            let part = part.unwrap_or_default();
            word += &part;
            self.total_bytes += part.len();
            if word.len() > VALUE_MAX_BYTES || self.total_bytes > TOTAL_MAX_BYTES {
                return Err(start.error(format!(
                    "values are limited to {VALUE_MAX_BYTES} bytes each and {TOTAL_MAX_BYTES} bytes in total"
                )));
            }
        }
        if is_quoted { Err(unclosed()) } else { Ok(is_known.then_some(word)) }
    }

    /// Evaluates the text after a `$`. The outer `None` means that a bracket is not closed.
    fn expansion(&mut self) -> Option<Option<String>> {
        if self.cursor.eat("(") {
            let command = self.cursor.take_until(")")?;
            return Some(self.command_output(command));
        }
        if !self.cursor.eat("{") {
            let name = self.cursor.take_while(is_name_char);
            return Some(if name.is_empty() { Some("$".to_owned()) } else { self.variable(name) });
        }
        let inner = self.cursor.take_until("}")?;
        let (name, fallback) = inner.split_once(":-").unwrap_or((inner, ""));
        let is_plain = name.chars().all(is_name_char) && !fallback.contains(['$', '`', '"', '\'', '\\']);
        let value = self.variable(name).filter(|_| is_plain);
        Some(value.map(|value| if value.is_empty() { fallback.to_owned() } else { value }))
    }

    fn variable(&self, name: &str) -> Option<String> {
        match (self.assigned.get(name), self.environment.get(name)) {
            (Some(assignment), _) => assignment.value.clone(),
            (None, Some(value)) => Some(value.clone()),
            (None, None) if name == "HOSTNAME" => Some(self.host_name.to_owned()),
            (None, None) => Some(String::new()),
        }
    }

    fn command_output(&self, command: &str) -> Option<String> {
        match command.trim() {
            "hostname" => Some(self.host_name.to_owned()),
            "hostname -s" => self.host_name.split('.').next().map(str::to_owned),
            _ => None,
        }
    }
}

fn unsupported(start: &Cursor<'_>) -> SyntaxError {
    start.error("Warren does not run shell commands; replace this line with NAME=value assignments")
}

fn is_name_char(next: char) -> bool {
    next.is_ascii_alphanumeric() || next == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(text: &str) -> Result<BTreeMap<String, Assignment>, SyntaxError> {
        parse(text, &BTreeMap::from([("OUTER".to_owned(), "out".to_owned())]), "box.example")
    }

    #[test]
    fn assignments_are_evaluated_as_a_shell_would() {
        for (text, expected) in [
            ("#!/bin/sh\r\nulimit -n 1024\r\nA=1 # one\r\n", Some("1")),
            ("export B=2 A='$B x'; export A", Some("$B x")),
            ("B=2\nA=\"$B ${OUTER} \\\"\\n\\\n${NONE:-3}\"", Some("2 out \"\\n3")),
            ("A=rabbit@$(hostname -s)-`hostname`", Some("rabbit@box-box.example")),
            ("A=", Some("")),
            ("B=$(cat /etc/address)\nA=$B", None),
            ("A=${OUTER%t}", None),
        ] {
            assert_eq!(evaluate(text).unwrap()["A"].value.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn rejects_unsupported_shell_statements() {
        let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(40));
        for (text, line) in [
            ("A=1\nif true; then A=2; fi", 2),
            (". /etc/default/rabbitmq", 1),
            ("A = 1", 1),
            ("true && A=1", 1),
            (": ${A:=1}", 1),
            ("\nA=\"open\n", 2),
            (&doubling, 18),
        ] {
            assert_eq!(evaluate(text).map_err(|error| error.line), Err(line), "{text}");
        }
    }
}
