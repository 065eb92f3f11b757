//! Parsers for RabbitMQ's file formats. They turn text into values with line numbers; they read no files and do
//! not know what any key means.
//!
//! Error messages never quote the input, because it may hold a password.

pub mod conf;
pub mod env_file;
pub mod erlang;

/// Maximum size of one value after variables have been expanded.
pub const VALUE_MAX_BYTES: usize = 64 * 1024;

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
struct Cursor<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Cursor<'a> {
    fn new(text: &'a str) -> Self {
        Self { rest: text, line: 1 }
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.advance(next.len_utf8());
        Some(next)
    }

    /// Consumes `expected` if the text continues with it.
    fn eat(&mut self, expected: &str) -> bool {
        let found = self.rest.starts_with(expected);
        if found {
            self.advance(expected.len());
        }
        found
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        self.advance(self.rest.find(|next| !wanted(next)).unwrap_or(self.rest.len()))
    }

    /// Consumes the rest of the line, excluding the newline.
    fn take_line(&mut self) -> &'a str {
        self.take_while(|next| next != '\n')
    }

    /// Consumes the text up to and including `end`, and returns the part before it.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let taken = self.advance(self.rest.find(end)?);
        self.eat(end);
        Some(taken)
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn error(&self, reason: impl Into<String>) -> SyntaxError {
        SyntaxError { line: self.line, reason: reason.into() }
    }
}
