//! The `key = value` format of `rabbitmq.conf`.

use super::{Cursor, SyntaxError};

/// A line that is neither blank nor a comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    /// `key = value`. References such as `$(NAME)` are not expanded yet.
    Assign {
        /// The key. A dot that is part of a name keeps its backslash.
        key: String,
        /// The value, without quotes.
        value: String,
    },
    /// `include PATH`, where the file name may contain `*`.
    Include(String),
}

/// Parses a file into statements with their line numbers. Parsing continues after an invalid line, so that one
/// run reports all of them.
#[must_use]
pub fn parse(text: &str) -> Vec<Result<(usize, Statement), SyntaxError>> {
    let mut cursor = Cursor::new(text);
    let mut statements = Vec::new();
    loop {
        cursor.take_while(char::is_whitespace);
        let line = cursor.line;
        match cursor.peek() {
            None => return statements,
            Some('#') => {}
            Some(_) => statements.push(statement(&mut cursor).map(|statement| (line, statement))),
        }
        cursor.take_line();
    }
}

fn statement(cursor: &mut Cursor<'_>) -> Result<Statement, SyntaxError> {
    let key = cursor.take_while(|next| !next.is_whitespace() && !matches!(next, '=' | '#'));
    cursor.take_while(is_blank);
    if !key.is_empty() && cursor.eat("=") {
        cursor.take_while(is_blank);
        return Ok(Statement::Assign { key: key.to_owned(), value: value(cursor)?.to_owned() });
    }
    match (key, take_unquoted(cursor)) {
        ("include", path) if !path.is_empty() => Ok(Statement::Include(path.to_owned())),
        _ => Err(cursor.error("expected `key = value`")),
    }
}

fn value<'a>(cursor: &mut Cursor<'a>) -> Result<&'a str, SyntaxError> {
    if cursor.eat("'''") {
        let value = cursor.take_until("'''").ok_or_else(|| cursor.error("the closing ''' is missing"))?;
        return match take_unquoted(cursor) {
            "" => Ok(value.trim_matches(['\r', '\n'])),
            _ => Err(cursor.error("unexpected text after the closing '''")),
        };
    }
    let line = { *cursor }.take_line();
    match line.strip_prefix('\'').and_then(|rest| rest.split_once('\'')) {
        Some((quoted, _)) => Ok(quoted),
        None => Ok(take_unquoted(cursor)),
    }
}

/// Consumes the rest of the line up to a comment, and returns it trimmed.
fn take_unquoted<'a>(cursor: &mut Cursor<'a>) -> &'a str {
    cursor.take_while(|next| !matches!(next, '#' | '\n')).trim()
}

fn is_blank(next: char) -> bool {
    matches!(next, ' ' | '\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_end_at_a_comment_unless_they_are_quoted() {
        for (text, expected) in [
            ("  key=a b  # comment", "a b"),
            ("key = 'p#4=' # comment\r\n", "p#4="),
            ("key = it's\n# it's not", "it's"),
            ("key = '''\r\none # 1\ntwo\r\n''' # comment", "one # 1\ntwo"),
            ("key =\n", ""),
        ] {
            let assign = Statement::Assign { key: "key".to_owned(), value: expected.to_owned() };
            assert_eq!(parse(text), [Ok((1, assign))], "{text}");
        }
    }

    #[test]
    fn reports_line_numbers_of_statements_and_errors() {
        let parsed = parse("a = '''\n\n'''\nsecret\n\ninclude conf.d/*.conf # more\nb = '''x");
        let error = |line, reason: &str| Err(SyntaxError { line, reason: reason.to_owned() });
        assert_eq!(
            parsed[1..],
            [
                error(4, "expected `key = value`"),
                Ok((6, Statement::Include("conf.d/*.conf".to_owned()))),
                error(7, "the closing ''' is missing"),
            ]
        );
    }
}
