//! The terminal as a page of its own, and single keys. Everything is as it was when it is dropped.

use std::io::{self, Write as _};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// Another page than the shell's, without a cursor.
const BEGIN: &str = "\x1b[?1049h\x1b[?25l";
const END: &str = "\x1b[?25h\x1b[?1049l";
/// What a terminal that does not say its size is taken for.
const SIZE: (usize, usize) = (80, 24);

/// A key that means something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    /// `q`, Ctrl+C or Ctrl+D.
    Quit,
    /// `s`: another order.
    Sort,
}

/// The terminal.
pub(super) struct Screen {
    before: Termios,
}

impl Screen {
    /// Takes the terminal over.
    ///
    /// # Errors
    /// Standard input or output is none.
    pub(super) fn open() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        let screen = Self { before };
        write(BEGIN)?;
        Ok(screen)
    }

    /// Columns and lines.
    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
            Ok(_) | Err(_) => SIZE,
        }
    }

    /// Shows as much of the lines as there is room for.
    ///
    /// # Errors
    /// The terminal has gone.
    pub(super) fn draw(&self, lines: &[String], width: usize, height: usize) -> io::Result<()> {
        let mut page = "\x1b[H".to_owned();
        for line in lines.iter().take(height.saturating_sub(1)) {
            page.extend(line.chars().take(width));
            page += "\x1b[K\r\n";
        }
        page += "\x1b[J\x1b[";
        page += &format!("{height};1Hq: quit   s: sort by rate or messages");
        write(&page)
    }

    /// Waits for a key, at most this long.
    ///
    /// # Errors
    /// The terminal has gone.
    pub(super) fn key(&self, patience: Duration) -> io::Result<Option<Key>> {
        let stdin = io::stdin();
        let mut wanted = [PollFd::new(&stdin, PollFlags::IN)];
        let patience = Timespec {
            tv_sec: i64::try_from(patience.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: patience.subsec_nanos().into(),
        };
        match poll(&mut wanted, Some(&patience)) {
            // The window has another size: a reason to draw it anew.
            Ok(0) | Err(Errno::INTR) => return Ok(None),
            ready => ready?,
        };
        let mut key = [0];
        match rustix::io::read(&stdin, &mut key)? {
            0 => Ok(Some(Key::Quit)),
            _ => Ok(meaning(key)),
        }
    }
}

fn meaning([key]: [u8; 1]) -> Option<Key> {
    match key {
        b'q' | b'Q' | 3 | 4 => Some(Key::Quit),
        b's' | b'S' => Some(Key::Sort),
        _ => None,
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

impl Drop for Screen {
    fn drop(&mut self) {
        // A terminal that has gone needs nothing any more.
        let _gone = write(END);
        let _gone = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_or_an_interrupt_ends_it() {
        for (key, means) in
            [(b'q', Some(Key::Quit)), (3, Some(Key::Quit)), (b's', Some(Key::Sort)), (b'x', None)]
        {
            assert_eq!(meaning([key]), means, "{key}");
        }
    }
}
