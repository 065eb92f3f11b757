//! Erlang terms, the format of `advanced.config`, `rabbitmq.config`, `enabled_plugins` and LDAP queries.

use std::fmt;

use crate::syntax::{Cursor, SyntaxError};

/// Maximum nesting of lists, tuples and maps. It bounds the recursion of the parser and of its callers.
pub const DEPTH_MAX: usize = 64;

/// A value and the line on which it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Term {
    /// The line number, starting at 1.
    pub line: usize,
    /// The value.
    pub value: Value,
}

/// The value of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// An atom, without quotes.
    Atom(String),
    /// An integer or a float, in decimal.
    Number(String),
    /// A string.
    Text(String),
    /// A binary.
    Binary(String),
    /// A list. A map becomes a list of pairs.
    List(Vec<Term>),
    /// A tuple.
    Tuple(Vec<Term>),
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// Formats the value on one line, in a form that [`parse`] accepts.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |terms: &[Term]| terms.iter().map(Term::to_string).collect::<Vec<_>>().join(", ");
        let escape = |text: &str, quote: char| -> String {
            let escaped = text.chars().map(|next| match next {
                _ if next.is_control() => format!("\\x{:02x}", u32::from(next)),
                _ if next == quote || next == '\\' => format!("\\{next}"),
                _ => next.to_string(),
            });
            escaped.collect()
        };
        let is_plain = |name: &str| {
            !matches!(name, "fun" | "not" | "and" | "or")
                && name.starts_with(|first: char| first.is_ascii_lowercase())
                && name.chars().all(|next| next.is_ascii_alphanumeric() || matches!(next, '_' | '@'))
        };
        match self {
            Value::Atom(name) if is_plain(name) => f.write_str(name),
            Value::Atom(name) => write!(f, "'{}'", escape(name, '\'')),
            Value::Number(number) => f.write_str(number),
            Value::Text(text) => write!(f, "\"{}\"", escape(text, '"')),
            Value::Binary(text) => write!(f, "<<\"{}\">>", escape(text, '"')),
            Value::List(terms) => write!(f, "[{}]", all(terms)),
            Value::Tuple(terms) => write!(f, "{{{}}}", all(terms)),
        }
    }
}

/// Parses a text that holds one term, with or without the final dot. Returns `None` if it holds only
/// comments.
///
/// # Errors
/// Returns the first [`SyntaxError`] in the text.
pub fn parse(text: &str) -> Result<Option<Term>, SyntaxError> {
    let mut cursor = Cursor::new(text);
    skip_blanks(&mut cursor).map(|_| parse_rest(&mut cursor)).transpose()
}

/// Parses the rest of a text as one term, with or without the final dot.
///
/// # Errors
/// Returns the first [`SyntaxError`], and leaves the cursor where it was detected.
pub fn parse_rest(cursor: &mut Cursor<'_>) -> Result<Term, SyntaxError> {
    let term = term(cursor, 0)?;
    eat(cursor, ".");
    match skip_blanks(cursor) {
        None => Ok(term),
        Some(_) => Err(cursor.error("unexpected text after the end of the Erlang term")),
    }
}

/// Skips white space and comments, and returns the next character.
fn skip_blanks(cursor: &mut Cursor<'_>) -> Option<char> {
    loop {
        cursor.take_while(char::is_whitespace);
        if !cursor.eat("%") {
            return cursor.peek();
        }
        cursor.take_line();
    }
}

fn eat(cursor: &mut Cursor<'_>, token: &str) -> bool {
    skip_blanks(cursor);
    cursor.eat(token)
}

fn term(cursor: &mut Cursor<'_>, depth: usize) -> Result<Term, SyntaxError> {
    if depth > DEPTH_MAX {
        return Err(cursor.error(format!("terms are nested more than {DEPTH_MAX} levels deep")));
    }
    let next = skip_blanks(cursor);
    let line = cursor.line;
    let element = |cursor: &mut Cursor<'_>| term(cursor, depth + 1);
    let value = if cursor.eat("[") {
        Value::List(sequence(cursor, "]", element)?)
    } else if cursor.eat("{") {
        Value::Tuple(sequence(cursor, "}", element)?)
    } else if cursor.eat("#{") {
        Value::List(sequence(cursor, "}", |cursor| map_entry(cursor, depth + 1))?)
    } else if cursor.eat("<<") {
        let bytes = sequence(cursor, ">>", binary_segment)?.concat();
        Value::Binary(String::from_utf8_lossy(&bytes).into_owned())
    } else {
        match next {
            Some('"') => Value::Text(string(cursor)?),
            Some('\'') => Value::Atom(parse_quoted(cursor, '\'')?),
            Some('0'..='9' | '-' | '+') => Value::Number(number(cursor)?),
            Some('a'..='z') => Value::Atom(atom(cursor)),
            Some(_) => return Err(cursor.error("expected an Erlang term")),
            None => return Err(cursor.error("the text ends in the middle of an Erlang term")),
        }
    };
    Ok(Term { line, value })
}

fn sequence<T>(
    cursor: &mut Cursor<'_>,
    close: &str,
    element: impl Fn(&mut Cursor<'_>) -> Result<T, SyntaxError>,
) -> Result<Vec<T>, SyntaxError> {
    let mut elements = Vec::new();
    if eat(cursor, close) {
        return Ok(elements);
    }
    loop {
        elements.push(element(cursor)?);
        if eat(cursor, close) {
            return Ok(elements);
        }
        if !cursor.eat(",") {
            return Err(cursor.error(format!("expected `,` or `{close}`")));
        }
    }
}

fn map_entry(cursor: &mut Cursor<'_>, depth: usize) -> Result<Term, SyntaxError> {
    let key = term(cursor, depth + 1)?;
    if !eat(cursor, "=>") {
        return Err(cursor.error("expected `=>`"));
    }
    Ok(Term { line: key.line, value: Value::Tuple(vec![key, term(cursor, depth + 1)?]) })
}

fn binary_segment(cursor: &mut Cursor<'_>) -> Result<Vec<u8>, SyntaxError> {
    if skip_blanks(cursor) == Some('"') {
        let text = string(cursor)?;
        if eat(cursor, "/") && !eat(cursor, "utf8") {
            return Err(cursor.error("expected `utf8`"));
        }
        return Ok(text.into_bytes());
    }
    let byte = number(cursor)?.parse().map_err(|_| cursor.error("expected a byte"))?;
    Ok(vec![byte])
}

fn atom(cursor: &mut Cursor<'_>) -> String {
    let is_name_char = |next: char| next.is_alphanumeric() || matches!(next, '_' | '@');
    let name = cursor.take_while(is_name_char);
    if name != "fun" {
        return name.to_owned();
    }
    // `fun module:function/arity` is kept as text, so that the error can name the key that has it.
    skip_blanks(cursor);
    format!("fun {}", cursor.take_while(|next| is_name_char(next) || matches!(next, ':' | '/')))
        .trim_end()
        .to_owned()
}

fn number(cursor: &mut Cursor<'_>) -> Result<String, SyntaxError> {
    let digits = |cursor: &mut Cursor<'_>| {
        cursor.take_while(|next| next.is_ascii_alphanumeric() || next == '_').replace('_', "")
    };
    let sign = if cursor.eat("-") { "-" } else { "" };
    cursor.eat("+");
    let whole = digits(cursor);
    // A dot without a digit after it ends the file's term.
    let has_fraction = cursor.rest.strip_prefix('.').is_some_and(|rest| rest.starts_with(char::is_numeric));
    let parsed = if has_fraction && cursor.eat(".") {
        let fraction =
            cursor.take_while(|next| next.is_ascii_digit() || matches!(next, 'e' | 'E' | '-' | '+'));
        let float = format!("{whole}.{fraction}").parse::<f64>().ok();
        float.filter(|float| float.is_finite()).map(|float| float.to_string())
    } else if cursor.eat("#") {
        let radix = whole.parse().ok().filter(|radix| (2..=36).contains(radix));
        radix
            .and_then(|radix| u64::from_str_radix(&digits(cursor), radix).ok())
            .map(|value| value.to_string())
    } else {
        Some(whole).filter(|whole| !whole.is_empty() && whole.bytes().all(|byte| byte.is_ascii_digit()))
    };
    parsed.map(|number| format!("{sign}{number}")).ok_or_else(|| cursor.error("invalid number"))
}

/// Parses a string, concatenating adjacent string literals.
fn string(cursor: &mut Cursor<'_>) -> Result<String, SyntaxError> {
    let mut text = String::new();
    while skip_blanks(cursor) == Some('"') {
        text += &parse_quoted(cursor, '"')?;
    }
    Ok(text)
}

fn parse_quoted(cursor: &mut Cursor<'_>, quote: char) -> Result<String, SyntaxError> {
    let start = *cursor;
    cursor.next_char();
    let mut text = String::new();
    loop {
        match cursor.next_char() {
            Some('\\') => text.push(escape(cursor).ok_or_else(|| cursor.error("invalid escape sequence"))?),
            Some(next) if next == quote => return Ok(text),
            Some(next) => text.push(next),
            None => return Err(start.error(format!("the closing {quote} is missing"))),
        }
    }
}

fn escape(cursor: &mut Cursor<'_>) -> Option<char> {
    let code = |digits: &str, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
    let octal = cursor.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
    if octal > 0 {
        return code(cursor.advance(octal), 8);
    }
    Some(match cursor.next_char()? {
        'x' if cursor.eat("{") => code(cursor.take_until("}")?, 16)?,
        'x' => {
            code(cursor.advance(cursor.rest.bytes().take(2).take_while(u8::is_ascii_hexdigit).count()), 16)?
        }
        '^' => char::from_u32(u32::from(cursor.next_char()?) & 31)?,
        'b' => '\u{8}',
        'd' => '\u{7f}',
        'e' => '\u{1b}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        's' => ' ',
        't' => '\t',
        'v' => '\u{b}',
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(term: &Term) -> String {
        let all = |terms: &[Term]| terms.iter().map(show).collect::<Vec<_>>().join(" ");
        match &term.value {
            Value::Atom(name) => format!("'{name}"),
            Value::Number(number) => number.clone(),
            Value::Text(text) | Value::Binary(text) => format!("{text:?}"),
            Value::List(terms) => format!("[{}]", all(terms)),
            Value::Tuple(terms) => format!("({})", all(terms)),
        }
    }

    #[test]
    fn every_kind_of_term_is_parsed() {
        for (text, expected) in [
            ("% a\r\n[ {rabbit@host, 'tlsv1.2'} % b\n, []].\n", "[('rabbit@host 'tlsv1.2) []]"),
            ("{1_000, -1, 0.40, 1.0e3, 16#ff}.", "(1000 -1 0.4 1000 255)"),
            ("5.", "5"),
            (r#"[<<"a%"/utf8, 98>>, <<>>, "c" "\"\x41\101\\"]"#, r#"["a%b" "" "c\"AA\\"]"#),
            ("#{a => fun m:f/2}", "[('a 'fun m:f/2)]"),
        ] {
            assert_eq!(show(&parse(text).unwrap().unwrap()), expected, "{text}");
        }
        assert_eq!(parse("% nothing"), Ok(None));
    }

    #[test]
    fn terms_are_printed_on_one_line() {
        for (text, expected) in [
            (" % why\n{'or', [ ]} . % done", "{'or', []}"),
            (r#"[<<"é" / utf8>>, <<>>, "a" "%b", 'A b']"#, r#"[<<"é">>, <<"">>, "a%b", 'A b']"#),
            (r#""\x41\x{42}\103\s\.\\\"\n\^a""#, r#""ABC .\\\"\x0a\x01""#),
        ] {
            assert_eq!(parse(text).unwrap().unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn errors_report_their_line_number() {
        for (text, line, reason) in [
            ("[a,\n]", 2, "expected an Erlang term"),
            ("[a\n b]", 2, "expected `,` or `]`"),
            ("\n[\"a\n\n", 2, "the closing \" is missing"),
            ("[].\n[].", 2, "unexpected text after the end of the Erlang term"),
            (r#""\x{d800}""#, 1, "invalid escape sequence"),
            ("[2GB]", 1, "invalid number"),
            (&"[".repeat(100_000), 1, "terms are nested more than 64 levels deep"),
        ] {
            assert_eq!(parse(text), Err(SyntaxError { line, reason: reason.to_owned() }));
        }
    }
}
