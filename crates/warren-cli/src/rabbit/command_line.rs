//! Parses a command line as RabbitMQ's tools do. Options may appear anywhere, as `--name value`, `--name=value`,
//! `--name`, `--no-name` or `-n value`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::operator::print_stdout;

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A switch, with an optional `=true` or `=false`.
    Switch,
    Text,
    Integer,
}

/// The definition of a command-line option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flag {
    /// The long name, without the dashes.
    pub(crate) name: &'static str,
    /// The short name, if there is one.
    pub(crate) short: Option<char>,
    pub(crate) kind: Kind,
}

/// Defines an option with only a long name.
pub(crate) const fn flag(name: &'static str, kind: Kind) -> Flag {
    Flag { name, short: None, kind }
}

/// Defines an option with a short and a long name.
pub(crate) const fn short(letter: char, name: &'static str, kind: Kind) -> Flag {
    Flag { name, short: Some(letter), kind }
}

/// The options that every command accepts.
const GENERAL_FLAGS: &[Flag] = &[
    short('n', "node", Kind::Text),
    short('q', "quiet", Kind::Switch),
    short('s', "silent", Kind::Switch),
    short('p', "vhost", Kind::Text),
    short('t', "timeout", Kind::Integer),
    short('l', "longnames", Kind::Switch),
    short('?', "help", Kind::Switch),
    flag("formatter", Kind::Text),
    flag("table-headers", Kind::Switch),
    flag("pad-to-header", Kind::Switch),
    flag("dry-run", Kind::Switch),
    flag("data-dir", Kind::Text),
    flag("enabled-plugins-file", Kind::Text),
    // Erlang-specific options. They are accepted because scripts pass them, but have no effect.
    flag("erlang-cookie", Kind::Text),
    flag("mnesia-dir", Kind::Text),
    flag("plugins-dir", Kind::Text),
    flag("rabbitmq-home", Kind::Text),
    flag("aliases-file", Kind::Text),
    flag("script-name", Kind::Text),
    flag("printer", Kind::Text),
    flag("file", Kind::Text),
    flag("print-stacktrace", Kind::Switch),
];

/// A parsed command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandLine {
    /// The positional arguments.
    pub(crate) arguments: Vec<String>,
    options: BTreeMap<&'static str, String>,
    /// Unknown options, and options with an invalid value.
    pub(crate) invalid: Vec<(String, String)>,
    /// The banner that is still to be printed. Empty once it has been printed.
    pub(crate) pending_banner: RefCell<String>,
}

impl CommandLine {
    /// Parses the arguments, accepting the general options and the command's own.
    pub(crate) fn parse(given: &[String], own: &[Flag]) -> Self {
        let flags: Vec<Flag> = own.iter().chain(GENERAL_FLAGS).copied().collect();
        let mut line = Self::default();
        let mut rest = given.iter().peekable();
        while let Some(part) = rest.next() {
            if part == "--" {
                line.arguments.extend(rest.by_ref().cloned());
                break;
            }
            let (name, value) = match part.split_once('=') {
                Some((name, value)) if part.starts_with('-') => (name, Some(value.to_owned())),
                Some(_) | None => (part.as_str(), None),
            };
            if let Some(name) = name.strip_prefix("--") {
                let found = flags.iter().find(|flag| flag.name == name);
                let negated = name.strip_prefix("no-").and_then(|name| {
                    flags.iter().find(|flag| flag.name == name && flag.kind == Kind::Switch)
                });
                match (found, negated) {
                    (Some(flag), _) => line.take(*flag, part, value, &mut rest),
                    (None, Some(flag)) if value.is_none() => line.put(flag.name, "false".to_owned()),
                    (None, _) => line.invalid.push((part.clone(), String::new())),
                }
            } else if let Some(letters) = name.strip_prefix('-').filter(|letters| !letters.is_empty()) {
                line.take_short_options(letters, &flags, part, value.as_deref(), &mut rest);
            } else {
                line.arguments.push(part.clone());
            }
        }
        line
    }

    fn take_short_options<'a>(
        &mut self,
        letters: &str,
        flags: &[Flag],
        part: &str,
        value: Option<&str>,
        rest: &mut std::iter::Peekable<impl Iterator<Item = &'a String>>,
    ) {
        let find = |letter: char| flags.iter().find(|flag| flag.short == Some(letter)).copied();
        let found: Option<Vec<Flag>> = letters.chars().map(find).collect();
        match found {
            Some(found) => {
                for flag in found {
                    self.take(flag, part, value.map(str::to_owned), rest);
                }
            }
            // A negative number is a positional argument.
            None if part.parse::<f64>().is_ok() => self.arguments.push(part.to_owned()),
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
        // An argument that starts with a dash is the next option, unless it is a number or `-`.
        let is_value = |next: &&String| !next.starts_with('-') || *next == "-" || next.parse::<f64>().is_ok();
        let value = match (flag.kind, value) {
            (Kind::Switch, None) => Some("true".to_owned()),
            (Kind::Text | Kind::Integer, None) => rest.next_if(is_value).cloned(),
            (_, value) => value,
        };
        let is_valid = |value: &String| match flag.kind {
            Kind::Switch => value == "true" || value == "false",
            Kind::Text => true,
            Kind::Integer => value.parse::<i64>().is_ok(),
        };
        match value {
            Some(value) if is_valid(&value) => self.put(flag.name, value),
            value => self.invalid.push((part.to_owned(), value.unwrap_or_default())),
        }
    }

    fn put(&mut self, name: &'static str, value: String) {
        self.options.insert(name, value);
    }

    /// Prints the banner, if it is still pending. Commands that are slow or print progress call this early.
    /// Other commands have their banner printed after their arguments have been validated.
    pub(crate) fn print_banner(&self) {
        print_stdout(&self.pending_banner.take());
    }

    /// Returns the value of an option, if it was given.
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Whether a switch is on.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.option(name) == Some("true")
    }

    /// Returns the virtual host, which defaults to `/`.
    pub(crate) fn vhost(&self) -> &str {
        self.option("vhost").unwrap_or("/")
    }

    /// Returns the timeout in seconds, if one was given.
    pub(crate) fn timeout_s(&self) -> Option<u64> {
        self.option("timeout")?.parse().ok()
    }

    /// Returns the positional argument at `index`, or an empty string if there is none.
    pub(crate) fn argument(&self, index: usize) -> &str {
        self.arguments.get(index).map_or("", String::as_str)
    }

    /// Whether informational messages are suppressed.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_set("quiet") || self.is_set("silent")
    }

    /// Whether the output format is meant for programs.
    pub(crate) fn is_machine_readable(&self) -> bool {
        matches!(self.option("formatter"), Some("json" | "csv" | "json_stream"))
    }

    /// Whether the output format is JSON.
    pub(crate) fn is_json(&self) -> bool {
        matches!(self.option("formatter"), Some("json" | "json_stream"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, own: &[Flag]) -> CommandLine {
        let given: Vec<String> = text.split(' ').map(str::to_owned).collect();
        CommandLine::parse(&given, own)
    }

    #[test]
    fn options_are_accepted_anywhere_and_in_every_form() {
        for text in [
            "set_policy -p v --priority 5 a b -q",
            "-q -p=v set_policy a --priority=5 b",
            "--quiet set_policy a b --vhost v --priority 5",
            "-q set_policy --vhost=v --priority 5 -- a b",
        ] {
            let line = read(text, &[flag("priority", Kind::Integer)]);
            assert_eq!(line.arguments, ["set_policy", "a", "b"], "{text}");
            assert_eq!((line.vhost(), line.option("priority")), ("v", Some("5")), "{text}");
            assert!(line.is_set("quiet") && line.invalid.is_empty(), "{text}");
        }
    }

    #[test]
    fn unknown_options_and_invalid_values_are_reported() {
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
    fn short_options_can_be_combined_and_numbers_can_be_negative() {
        let line = read("list -qs -5 -", &[]);
        assert!(line.is_set("quiet") && line.is_set("silent"));
        assert_eq!(line.arguments, ["list", "-5", "-"]);
        assert!(!read("list --no-table-headers", &[]).is_set("table-headers"));
        assert_eq!(read("list --no-table-headers", &[]).option("table-headers"), Some("false"));
    }
}
