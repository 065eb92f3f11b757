//! Reads the bodies to publish from stdin.

use std::io::{self, BufReader, Read as _, Stdin};

use warren_config::MESSAGE_SIZE_MAX_BYTES;
use warren_types::text::Lines;

/// The size of a read. Only the first line of a batch can be longer.
const READ_BYTES: usize = 64 << 10;

/// Stdin as a sequence of lines.
pub(super) struct LineInput {
    lines: Lines<BufReader<Stdin>>,
    /// An error that followed the lines of the last batch.
    error: Option<io::Error>,
}

impl LineInput {
    pub(super) fn new() -> Self {
        let stdin = BufReader::with_capacity(READ_BYTES, io::stdin());
        Self { lines: Lines::new(stdin, MESSAGE_SIZE_MAX_BYTES), error: None }
    }

    /// Waits for a line, and returns it with the ones that have already arrived, up to `max` in total. The result is
    /// empty after the last line.
    pub(super) fn read_batch(&mut self, max: usize) -> io::Result<Vec<Vec<u8>>> {
        let mut batch = Vec::new();
        while self.error.is_none()
            && (batch.is_empty() || (batch.len() < max && self.lines.has_buffered_line()))
        {
            match self.lines.next() {
                Some(Ok(line)) => batch.push(line),
                Some(Err(error)) => self.error = Some(error),
                None => break,
            }
        }
        self.error.take_if(|_| batch.is_empty()).map_or(Ok(batch), Err)
    }
}

/// Reads all of stdin.
pub(super) fn read_all() -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    io::stdin().lock().take(MESSAGE_SIZE_MAX_BYTES + 1).read_to_end(&mut body)?;
    if body.len() as u64 > MESSAGE_SIZE_MAX_BYTES {
        return Err(io::Error::other(format!(
            "the message is larger than {} MiB",
            MESSAGE_SIZE_MAX_BYTES >> 20
        )));
    }
    Ok(body)
}
