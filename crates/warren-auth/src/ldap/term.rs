//! Parses the Erlang terms in which LDAP queries are written.

use std::fmt::{self, Write};

/// The maximum nesting of lists and tuples. It also bounds the recursion of a query's evaluation.
pub const DEPTH_MAX: usize = 64;

/// An Erlang term, of the types that queries use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// `name` or `'name'`.
    Atom(String),
    /// `"text"`.
    Text(String),
    /// `<<"text">>`.
    Binary(String),
    /// `[a, b]`.
    List(Vec<Term>),
    /// `{a, b}`.
    Tuple(Vec<Term>),
}

/// Parses one term, which may end with a period.
///
/// # Errors
/// Describes the first syntax error and its position.
pub fn parse(text: &str) -> Result<Term, String> {
    let mut parser = Parser { rest: text };
    parser.document().map_err(|problem| {
        let position = text.chars().count() - parser.rest.chars().count() + 1;
        format!("{problem} at character {position}")
    })
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn document(&mut self) -> Result<Term, String> {
        let term = self.term(0)?;
        self.eat(".");
        self.skip_blanks();
        if self.rest.is_empty() { Ok(term) } else { Err("unexpected text after the query".into()) }
    }

    fn term(&mut self, depth: usize) -> Result<Term, String> {
        if self.eat("{") {
            self.items("}", depth).map(Term::Tuple)
        } else if self.eat("[") {
            self.items("]", depth).map(Term::List)
        } else if self.eat("'") {
            self.quoted('\'').map(Term::Atom)
        } else if self.eat("<<") {
            let text = self.strings()?;
            if (self.eat("/") && !self.eat("utf8")) || !self.eat(">>") {
                return Err("expected `>>`".into());
            }
            Ok(Term::Binary(text))
        } else if self.rest.starts_with('"') {
            self.strings().map(Term::Text)
        } else if self.rest.starts_with(|first: char| first.is_ascii_lowercase()) {
            Ok(Term::Atom(self.take_while(usize::MAX, is_atom_character).to_owned()))
        } else {
            Err("expected an atom, a string, a list or a tuple".into())
        }
    }

    fn items(&mut self, close: &str, depth: usize) -> Result<Vec<Term>, String> {
        if depth == DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} levels of nesting"));
        }
        let mut items = Vec::new();
        while !self.eat(close) {
            if !items.is_empty() && !self.eat(",") {
                return Err(format!("expected `,` or `{close}`"));
            }
            items.push(self.term(depth + 1)?);
        }
        Ok(items)
    }

    /// Erlang concatenates adjacent strings.
    fn strings(&mut self) -> Result<String, String> {
        let mut text = String::new();
        while self.eat("\"") {
            text += &self.quoted('"')?;
        }
        Ok(text)
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut text = String::new();
        loop {
            match self.next().ok_or_else(|| format!("expected a closing `{quote}`"))? {
                '\\' => text.push(self.escape().ok_or("invalid escape sequence")?),
                character if character == quote => return Ok(text),
                character => text.push(character),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        let code = |digits, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
        let octal = self.take_while(3, |digit| digit.is_digit(8));
        if !octal.is_empty() {
            return code(octal, 8);
        }
        Some(match self.next()? {
            'x' if self.rest.starts_with('{') => {
                self.next();
                let digits = self.take_while(8, |digit| digit.is_ascii_hexdigit());
                self.next().filter(|close| *close == '}').and(code(digits, 16))?
            }
            'x' => code(self.take_while(2, |digit| digit.is_ascii_hexdigit()), 16)?,
            '^' => char::from_u32(u32::from(self.next()?) & 31)?,
            'b' => '\x08',
            'd' => '\x7f',
            'e' => '\x1b',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            's' => ' ',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }

    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let first = characters.next();
        self.rest = characters.as_str();
        first
    }

    fn take_while(&mut self, limit: usize, accept: impl Fn(char) -> bool) -> &'a str {
        let length = self.rest.chars().take(limit).take_while(|one| accept(*one)).map(char::len_utf8).sum();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_blanks();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn skip_blanks(&mut self) {
        self.rest = self.rest.trim_start();
        while self.rest.starts_with('%') {
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest.trim_start());
        }
    }
}

fn is_atom_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '@')
}

/// Formats the term on one line, in a form that [`parse`] accepts.
impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Atom(name) if needs_quotes(name) => write_quoted(f, name, '\''),
            Self::Atom(name) => f.write_str(name),
            Self::Text(text) => write_quoted(f, text, '"'),
            Self::Binary(text) => {
                f.write_str("<<")?;
                write_quoted(f, text, '"')?;
                f.write_str(">>")
            }
            Self::List(items) => write_items(f, '[', items, ']'),
            Self::Tuple(items) => write_items(f, '{', items, '}'),
        }
    }
}

fn needs_quotes(atom: &str) -> bool {
    matches!(atom, "not" | "and" | "or")
        || !atom.starts_with(|first: char| first.is_ascii_lowercase())
        || !atom.chars().all(is_atom_character)
}

fn write_quoted(f: &mut fmt::Formatter<'_>, text: &str, quote: char) -> fmt::Result {
    f.write_char(quote)?;
    for character in text.chars() {
        if character.is_control() {
            write!(f, "\\x{:02x}", u32::from(character))?;
        } else if character == quote || character == '\\' {
            write!(f, "\\{character}")?;
        } else {
            f.write_char(character)?;
        }
    }
    f.write_char(quote)
}

fn write_items(f: &mut fmt::Formatter<'_>, open: char, items: &[Term], close: char) -> fmt::Result {
    f.write_char(open)?;
    for (index, item) in items.iter().enumerate() {
        write!(f, "{}{item}", if index == 0 { "" } else { ", " })?;
    }
    f.write_char(close)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_parsed_as_erlang_parses_them() {
        for (text, expected) in [
            ("{constant,true}.", "{constant, true}"),
            (" % why\n{'or', [ ]} . % done", "{'or', []}"),
            (r#"[<<"é"/utf8>>, <<>>, "a" "%b", 'A b']"#, r#"[<<"é">>, <<"">>, "a%b", 'A b']"#),
            (r#""\x41\x{42}\103\s\.\\\"\n""#, r#""ABC .\\\"\x0a""#),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn an_error_has_a_position() {
        for (text, expected) in [
            ("{a b}", "expected `,` or `}` at character 4"),
            ("[a,]", "expected an atom, a string, a list or a tuple at character 4"),
            ("\"é", "expected a closing `\"` at character 3"),
            ("a. b", "unexpected text after the query at character 4"),
            (r#""\x{d800}""#, "invalid escape sequence at character 10"),
            (&"[".repeat(100_000), "more than 64 levels of nesting at character 66"),
        ] {
            assert_eq!(parse(text).unwrap_err(), expected);
        }
    }
}
