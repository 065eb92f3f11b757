//! A full-screen terminal in raw mode. Dropping it restores the terminal.

use std::io::{self, Write as _};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// Switches to the alternate screen and hides the cursor.
const ENTER_ALTERNATE_SCREEN: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE_ALTERNATE_SCREEN: &str = "\x1b[?25h\x1b[?1049l";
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
pub(super) struct Screen {
    original: Termios,
}

impl Screen {
    /// Switches the terminal to raw mode and the alternate screen.
    ///
    /// # Errors
    /// Returns an error if stdin is not a terminal.
    pub(super) fn open() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut raw = original.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        let screen = Self { original };
        write(ENTER_ALTERNATE_SCREEN)?;
        Ok(screen)
    }

    /// Returns the terminal's size as `(columns, rows)`.
    pub(super) fn size(&self) -> (usize, usize) {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
            Ok(_) | Err(_) => DEFAULT_SIZE,
        }
    }

    /// Draws the lines, clipped to the given width and height.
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

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

impl Drop for Screen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone, and then there is nothing to restore.
        let _ignored = write(LEAVE_ALTERNATE_SCREEN);
        let _ignored = tcsetattr(io::stdin(), OptionalActions::Now, &self.original);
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
