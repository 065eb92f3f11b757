//! A full-screen terminal in raw mode. Dropping it restores the terminal.

use std::io::{self, Write as _};
use std::time::Duration;

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{execute, queue};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// The size to assume if the terminal does not report one.
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// An action triggered by a key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    /// Quit (`q`, Ctrl+C or Ctrl+D).
    Quit,
    /// Change the sort order (`s`).
    Sort,
}

/// The terminal in full-screen raw mode. Its original settings are restored on drop.
pub(super) struct Screen(());

impl Screen {
    /// Switches the terminal to raw mode and the alternate screen.
    ///
    /// # Errors
    /// Returns an error if there is no terminal.
    pub(super) fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self(());
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(screen)
    }

    /// Returns the terminal's size as `(columns, rows)`.
    pub(super) fn size(&self) -> (usize, usize) {
        match terminal::window_size() {
            Ok(size) if size.columns > 0 && size.rows > 0 => (size.columns.into(), size.rows.into()),
            Ok(_) | Err(_) => DEFAULT_SIZE,
        }
    }

    /// Draws the lines, clipped to the given width and height.
    pub(super) fn draw(&self, lines: &[String], width: usize, height: usize) -> io::Result<()> {
        let last_row = height.saturating_sub(1);
        let mut page = io::BufWriter::new(io::stdout().lock());
        queue!(page, MoveTo(0, 0))?;
        for line in lines.iter().take(last_row) {
            let clipped: String = line.chars().take(width).collect();
            write!(page, "{clipped}{}\r\n", Clear(ClearType::UntilNewLine))?;
        }
        queue!(
            page,
            Clear(ClearType::FromCursorDown),
            MoveTo(0, u16::try_from(last_row).unwrap_or_default())
        )?;
        write!(page, "q: quit   s: sort by rate or messages")?;
        page.flush()
    }

    /// Waits up to `timeout` for a key.
    pub(super) fn key(&self, timeout: Duration) -> io::Result<Option<Key>> {
        let stdin = io::stdin();
        let mut fds = [PollFd::new(&stdin, PollFlags::IN)];
        let timeout = Timespec {
            tv_sec: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: timeout.subsec_nanos().into(),
        };
        match poll(&mut fds, Some(&timeout)) {
            // A timeout, or a signal such as a resize. The caller redraws in both cases.
            Ok(0) | Err(Errno::INTR) => return Ok(None),
            ready => ready?,
        };
        let mut key = [0];
        match rustix::io::read(&stdin, &mut key)? {
            0 => Ok(Some(Key::Quit)),
            _ => Ok(parse_key(key)),
        }
    }
}

fn parse_key([key]: [u8; 1]) -> Option<Key> {
    match key {
        b'q' | b'Q' | 3 | 4 => Some(Key::Quit),
        b's' | b'S' => Some(Key::Sort),
        _ => None,
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone, and then there is nothing to restore.
        let _ignored = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ignored = terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_map_to_commands() {
        for (key, expected) in
            [(b'q', Some(Key::Quit)), (3, Some(Key::Quit)), (b's', Some(Key::Sort)), (b'x', None)]
        {
            assert_eq!(parse_key([key]), expected, "{key}");
        }
    }
}
