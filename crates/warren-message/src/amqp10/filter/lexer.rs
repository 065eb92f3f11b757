//! Splits a SQL expression into tokens. As in RabbitMQ, keywords and hexadecimal digits must be uppercase.

use super::view::Field;
use super::{FilterError, quoted};

/// RabbitMQ's limits. The one on tokens also bounds the recursion of the parser and the evaluator.
const CHARACTERS_MAX: usize = 4096;
const TOKENS_MAX: usize = 200;

const KEYWORDS: [&str; 11] =
    ["AND", "OR", "NOT", "LIKE", "IN", "IS", "NULL", "ESCAPE", "TRUE", "FALSE", "UTC"];
/// Words that the specification reserves for features that RabbitMQ does not implement.
const RESERVED: [&str; 9] = ["EXISTS", "NAN", "INF", "LOWER", "UPPER", "LEFT", "RIGHT", "SUBSTRING", "DATE"];
/// An operator must precede those that are its prefixes.
const OPERATORS: [&str; 15] = ["<>", "!=", "<=", ">=", "=", "<", ">", "+", "-", "*", "/", "%", "(", ")", ","];

#[derive(Clone, Debug)]
pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    /// The token as it was written.
    pub(super) text: &'a str,
    /// The number of its first character, counted from 1.
    pub(super) position: usize,
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    /// A keyword, an operator or punctuation.
    Syntax,
    Integer(i128),
    Float(f64),
    String(String),
    Binary(Vec<u8>),
    Identifier(Field),
}

pub(super) fn tokenize(sql: &str) -> Result<Vec<Token<'_>>, FilterError> {
    if sql.chars().nth(CHARACTERS_MAX).is_some() {
        return Err(FilterError::at(CHARACTERS_MAX + 1, format!("more than {CHARACTERS_MAX} characters")));
    }
    let (mut rest, mut position, mut tokens) = (sql, 1, Vec::new());
    loop {
        position += take_while(&mut rest, |next| next.is_ascii_whitespace()).len();
        let Some(first) = rest.chars().next() else { return Ok(tokens) };
        if tokens.len() == TOKENS_MAX {
            return Err(FilterError::at(position, format!("more than {TOKENS_MAX} tokens")));
        }
        let start = rest;
        let kind = token(first, &mut rest).map_err(|cause| FilterError::at(position, cause))?;
        let text = consumed(start, rest);
        tokens.push(Token { kind, text, position });
        position += text.chars().count();
    }
}

fn token(first: char, rest: &mut &str) -> Result<Kind, String> {
    match first {
        '\'' | '"' => enclosed(rest, first, first).map(Kind::String).ok_or("unterminated string".into()),
        '[' => match enclosed(rest, '[', ']') {
            Some(key) if key.contains(|next: char| next.is_ascii_control()) => {
                Err("control character in an identifier".into())
            }
            Some(key) => Ok(Kind::Identifier(Field::Application(key))),
            None => Err("unbalanced brackets; write a bracket in an identifier twice".into()),
        },
        '0' if rest.starts_with("0x") => binary(rest),
        '0'..='9' => number(rest),
        'a'..='z' | 'A'..='Z' => {
            qualified(rest).map_or_else(|| word(rest), |field| field.map(Kind::Identifier))
        }
        _ if OPERATORS.iter().any(|operator| skip(rest, operator)) => Ok(Kind::Syntax),
        _ => Err(format!("unexpected character {first:?}")),
    }
}

/// Reads the text between two delimiters, in which a doubled delimiter stands for itself.
fn enclosed(rest: &mut &str, open: char, close: char) -> Option<String> {
    let mut text = String::new();
    *rest = rest.strip_prefix(open)?;
    loop {
        text.push_str(take_while(rest, |next| next != open && next != close));
        let delimiter = rest.chars().next()?;
        *rest = rest.strip_prefix(delimiter)?;
        match rest.strip_prefix(delimiter) {
            Some(after) => *rest = after,
            None => return (delimiter == close).then_some(text),
        }
        text.push(delimiter);
    }
}

fn binary(rest: &mut &str) -> Result<Kind, String> {
    skip(rest, "0x");
    let digits = take_while(rest, |next| matches!(next, '0'..='9' | 'A'..='F'));
    let pairs = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
    let bytes = pairs.collect::<Option<Vec<_>>>().filter(|bytes| !bytes.is_empty());
    bytes.map(Kind::Binary).ok_or("a binary literal needs pairs of uppercase hexadecimal digits".into())
}

fn number(rest: &mut &str) -> Result<Kind, String> {
    let start = *rest;
    let digits = |rest: &mut &str| !take_while(rest, |next| next.is_ascii_digit()).is_empty();
    digits(rest);
    if skip(rest, ".") {
        if !digits(rest) {
            return Err("expected a digit after the decimal point".into());
        }
        if ["E+", "E-", "E"].iter().any(|exponent| skip(rest, exponent)) && !digits(rest) {
            return Err("expected a digit in the exponent".into());
        }
    }
    let text = consumed(start, rest);
    let float = || text.parse::<f64>().ok().filter(|number| number.is_finite()).map(Kind::Float);
    text.parse().ok().map(Kind::Integer).or_else(float).ok_or("number out of range".into())
}

/// Reads an identifier of the form `section.name`, if one follows. Hyphens count as part of the section, so
/// that `application-properties.to` is an error and not a subtraction.
fn qualified(rest: &mut &str) -> Option<Result<Field, String>> {
    let mut after = *rest;
    let section = take_while(&mut after, |next| next.is_ascii_alphabetic() || matches!(next, '_' | '-'));
    after =
        after.strip_prefix('.').filter(|name| name.starts_with(|next: char| next.is_ascii_alphabetic()))?;
    let name = take_while(&mut after, is_word_character);
    let field = match section {
        "header" | "h" => (name == "priority").then_some(Field::Priority),
        "properties" | "p" => Field::property(&name.replace('_', "-")),
        "application_properties" | "a" => Some(Field::Application(name.to_owned())),
        _ => None,
    };
    let text = consumed(rest, after);
    *rest = after;
    Some(field.ok_or_else(|| format!("unsupported field {}", quoted(text))))
}

fn word(rest: &mut &str) -> Result<Kind, String> {
    let word = take_while(rest, is_word_character);
    let is_among = |words: &[&str]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
    if KEYWORDS.contains(&word) {
        Ok(Kind::Syntax)
    } else if is_among(&KEYWORDS) {
        Err(format!("the keyword '{word}' must be uppercase; write [{word}] for a property"))
    } else if is_among(&RESERVED) {
        Err(format!("'{word}' is reserved; write [{word}] for a property"))
    } else {
        Ok(Kind::Identifier(Field::Application(word.to_owned())))
    }
}

fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn take_while<'a>(rest: &mut &'a str, accepts: impl FnMut(char) -> bool) -> &'a str {
    let start = *rest;
    *rest = start.trim_start_matches(accepts);
    consumed(start, rest)
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    let Some(after) = rest.strip_prefix(prefix) else { return false };
    *rest = after;
    true
}

/// Returns the part of `start` that precedes its suffix `rest`.
fn consumed<'a>(start: &'a str, rest: &str) -> &'a str {
    start.get(..start.len() - rest.len()).unwrap_or_default()
}
