//! A command line as RabbitMQ's tools take it: options anywhere between the words, as `--name value`,
//! `--name=value`, `--name`, `--no-name` and `-n value`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::operator::say;

/// What follows an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nothing, or `=true` and `=false`.
    Truth,
    /// Any text.
    Text,
    /// A whole number.
    Whole,
}

/// An option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flag {
    /// The name after two dashes.
    pub(super) name: &'static str,
    /// The letter after one dash.
    pub(super) short: Option<char>,
    /// What follows.
    pub(super) kind: Kind,
}

/// An option without a letter.
pub(super) const fn flag(name: &'static str, kind: Kind) -> Flag {
    Flag { name, short: None, kind }
}

/// An option with a letter.
pub(super) const fn short(letter: char, name: &'static str, kind: Kind) -> Flag {
    Flag { name, short: Some(letter), kind }
}

/// The options of all commands.
const GENERAL: &[Flag] = &[
    short('n', "node", Kind::Text),
    short('q', "quiet", Kind::Truth),
    short('s', "silent", Kind::Truth),
    short('p', "vhost", Kind::Text),
    short('t', "timeout", Kind::Whole),
    short('l', "longnames", Kind::Truth),
    short('?', "help", Kind::Truth),
    flag("formatter", Kind::Text),
    flag("table-headers", Kind::Truth),
    flag("pad-to-header", Kind::Truth),
    flag("dry-run", Kind::Truth),
    flag("data-dir", Kind::Text),
    flag("enabled-plugins-file", Kind::Text),
    // Of Erlang's world: taken, for scripts name them, and without a meaning here.
    flag("erlang-cookie", Kind::Text),
    flag("mnesia-dir", Kind::Text),
    flag("plugins-dir", Kind::Text),
    flag("rabbitmq-home", Kind::Text),
    flag("aliases-file", Kind::Text),
    flag("script-name", Kind::Text),
    flag("printer", Kind::Text),
    flag("file", Kind::Text),
    flag("print-stacktrace", Kind::Truth),
];

/// A command line in parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Line {
    /// The command's arguments.
    pub(super) words: Vec<String>,
    options: BTreeMap<&'static str, String>,
    /// Options that there are not, or with a wrong value.
    pub(super) invalid: Vec<(String, String)>,
    /// What is still to be said before anything else.
    pub(super) opening: RefCell<String>,
}

impl Line {
    /// Reads a command line with the general options and a command's own.
    pub(super) fn read(given: &[String], own: &[Flag]) -> Self {
        let flags: Vec<Flag> = own.iter().chain(GENERAL).copied().collect();
        let mut line = Self::default();
        let mut rest = given.iter().peekable();
        while let Some(part) = rest.next() {
            if part == "--" {
                line.words.extend(rest.by_ref().cloned());
                break;
            }
            let (name, value) = match part.split_once('=') {
                Some((name, value)) if part.starts_with('-') => (name, Some(value.to_owned())),
                Some(_) | None => (part.as_str(), None),
            };
            if let Some(name) = name.strip_prefix("--") {
                let found = flags.iter().find(|flag| flag.name == name);
                let denied = name
                    .strip_prefix("no-")
                    .and_then(|name| flags.iter().find(|flag| flag.name == name && flag.kind == Kind::Truth));
                match (found, denied) {
                    (Some(flag), _) => line.take(*flag, part, value, &mut rest),
                    (None, Some(flag)) if value.is_none() => line.put(flag.name, "false".to_owned()),
                    (None, _) => line.invalid.push((part.clone(), String::new())),
                }
            } else if let Some(letters) = name.strip_prefix('-').filter(|letters| !letters.is_empty()) {
                line.take_letters(letters, &flags, part, value.as_deref(), &mut rest);
            } else {
                line.words.push(part.clone());
            }
        }
        line
    }

    fn take_letters<'a>(
        &mut self,
        letters: &str,
        flags: &[Flag],
        part: &str,
        value: Option<&str>,
        rest: &mut std::iter::Peekable<impl Iterator<Item = &'a String>>,
    ) {
        let of = |letter: char| flags.iter().find(|flag| flag.short == Some(letter)).copied();
        let found: Option<Vec<Flag>> = letters.chars().map(of).collect();
        match found {
            Some(found) => {
                for flag in found {
                    self.take(flag, part, value.map(str::to_owned), rest);
                }
            }
            // A negative number is a word.
            None if part.parse::<f64>().is_ok() => self.words.push(part.to_owned()),
            None => self.invalid.push((part.to_owned(), String::new())),
        }
    }

    fn take<'a>(
        &mut self,
        flag: Flag,
        part: &str,
        value: Option<String>,
        rest: &mut std::iter::Peekable<impl Iterator<Item = &'a String>>,
    ) {
        // What begins with a dash is the next option, unless it is a number or standard input.
        let is_value = |next: &&String| !next.starts_with('-') || *next == "-" || next.parse::<f64>().is_ok();
        let value = match (flag.kind, value) {
            (Kind::Truth, None) => Some("true".to_owned()),
            (Kind::Text | Kind::Whole, None) => rest.next_if(is_value).cloned(),
            (_, value) => value,
        };
        let is_right = |value: &String| match flag.kind {
            Kind::Truth => value == "true" || value == "false",
            Kind::Text => true,
            Kind::Whole => value.parse::<i64>().is_ok(),
        };
        match value {
            Some(value) if is_right(&value) => self.put(flag.name, value),
            value => self.invalid.push((part.to_owned(), value.unwrap_or_default())),
        }
    }

    fn put(&mut self, name: &'static str, value: String) {
        self.options.insert(name, value);
    }

    /// Says the first words of a command that takes time, or that says more by itself. Of others they are said
    /// when it is clear that the arguments make sense.
    pub(super) fn begin(&self) {
        say(&self.opening.take());
    }

    /// An option's text.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Whether an option is given, and not as false.
    pub(super) fn is(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    /// The virtual host that is meant.
    pub(super) fn vhost(&self) -> &str {
        self.text("vhost").unwrap_or("/")
    }

    /// The time limit in seconds, if there is one.
    pub(super) fn timeout_s(&self) -> Option<u64> {
        self.text("timeout")?.parse().ok()
    }

    /// An argument by its place; empty where there is none.
    pub(super) fn word(&self, place: usize) -> &str {
        self.words.get(place).map_or("", String::as_str)
    }

    /// Whether only what was asked for is printed.
    pub(super) fn is_terse(&self) -> bool {
        self.is("quiet") || self.is("silent")
    }

    /// Whether the formatter's output is for programs.
    pub(super) fn is_for_programs(&self) -> bool {
        matches!(self.text("formatter"), Some("json" | "csv" | "json_stream"))
    }

    /// Whether the answer is to be JSON.
    pub(super) fn is_json(&self) -> bool {
        matches!(self.text("formatter"), Some("json" | "json_stream"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, own: &[Flag]) -> Line {
        let given: Vec<String> = text.split(' ').map(str::to_owned).collect();
        Line::read(&given, own)
    }

    #[test]
    fn options_stand_anywhere_and_in_each_of_their_forms() {
        for text in [
            "set_policy -p v --priority 5 a b -q",
            "-q -p=v set_policy a --priority=5 b",
            "--quiet set_policy a b --vhost v --priority 5",
            "-q set_policy --vhost=v --priority 5 -- a b",
        ] {
            let line = read(text, &[flag("priority", Kind::Whole)]);
            assert_eq!(line.words, ["set_policy", "a", "b"], "{text}");
            assert_eq!((line.vhost(), line.text("priority")), ("v", Some("5")), "{text}");
            assert!(line.is("quiet") && line.invalid.is_empty(), "{text}");
        }
    }

    #[test]
    fn what_is_no_option_or_no_value_is_told() {
        for (text, invalid) in [
            ("list --nosuch", ("--nosuch", "")),
            ("list -x", ("-x", "")),
            ("list --timeout soon", ("--timeout", "soon")),
            ("list --vhost -q", ("--vhost", "")),
            ("list --quiet=maybe", ("--quiet=maybe", "maybe")),
            ("list --no-vhost", ("--no-vhost", "")),
        ] {
            let line = read(text, &[]);
            assert_eq!(line.invalid, [(invalid.0.to_owned(), invalid.1.to_owned())], "{text}");
        }
    }

    #[test]
    fn letters_can_stand_together_and_numbers_can_be_negative() {
        let line = read("list -qs -5 -", &[]);
        assert!(line.is("quiet") && line.is("silent"));
        assert_eq!(line.words, ["list", "-5", "-"]);
        assert!(!read("list --no-table-headers", &[]).is("table-headers"));
        assert_eq!(read("list --no-table-headers", &[]).text("table-headers"), Some("false"));
    }
}
