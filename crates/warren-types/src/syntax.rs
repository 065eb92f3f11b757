//! A cursor for the parsers of configuration text. Errors never quote the text, because it may hold a password.

/// An error in a file's syntax.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SyntaxError {
    /// The line number, starting at 1.
    pub line: usize,
    /// A description of the error.
    pub reason: String,
}

/// A position in a text, with its line number.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    /// The text that has not been consumed.
    pub rest: &'a str,
    /// The line number, starting at 1.
    pub line: usize,
}

impl<'a> Cursor<'a> {
    /// Starts at the beginning of `text`.
    pub fn new(text: &'a str) -> Self {
        Self { rest: text, line: 1 }
    }

    /// Returns the next character without consuming it.
    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Consumes one character.
    pub fn next_char(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.advance(next.len_utf8());
        Some(next)
    }

    /// Consumes `expected` if the text continues with it.
    pub fn eat(&mut self, expected: &str) -> bool {
        let found = self.rest.starts_with(expected);
        if found {
            self.advance(expected.len());
        }
        found
    }

    /// Consumes characters while they match.
    pub fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        self.advance(self.rest.find(|next| !wanted(next)).unwrap_or(self.rest.len()))
    }

    /// Consumes the rest of the line, excluding the newline.
    pub fn take_line(&mut self) -> &'a str {
        self.take_while(|next| next != '\n')
    }

    /// Consumes the text up to and including `end`, and returns the part before it.
    pub fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let taken = self.advance(self.rest.find(end)?);
        self.eat(end);
        Some(taken)
    }

    /// Consumes `bytes` bytes, or the whole text if they do not end at a character boundary.
    pub fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    /// Creates an error for the current line.
    pub fn error(&self, reason: impl Into<String>) -> SyntaxError {
        SyntaxError { line: self.line, reason: reason.into() }
    }
}
