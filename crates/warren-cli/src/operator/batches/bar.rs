//! A progress bar on stderr. Without a terminal, it is a line every second, which suits a log.

use std::io::{IsTerminal as _, stderr};

use super::Progress;

const WIDTH: u64 = 30;
/// Erases the rest of the line, and returns to its start, so that any other output overwrites the bar.
const END_OF_BAR: &str = "\x1b[K\r";

pub(crate) struct ProgressBar {
    /// `None` on a terminal.
    lines: Option<Progress>,
}

impl ProgressBar {
    /// `shares_terminal` is whether the command writes its data to the terminal too.
    pub(crate) fn new(shares_terminal: bool) -> Self {
        Self { lines: (shares_terminal || !stderr().is_terminal()).then(Progress::new) }
    }

    /// Shows `summary`, and `done` as a share of `total` if that is known.
    pub(crate) fn update(&mut self, done: u64, total: Option<u64>, summary: &str) {
        let percent =
            total.and_then(|total| done.saturating_mul(100).checked_div(total)).map(|share| share.min(100));
        match (&mut self.lines, percent) {
            (Some(lines), Some(percent)) => lines.update(format!("{summary} ({percent}%)")),
            (Some(lines), None) => lines.update(summary.to_owned()),
            (None, Some(percent)) => {
                let bar = String::from_iter(
                    (0..WIDTH).map(|at| if at < percent * WIDTH / 100 { '#' } else { '-' }),
                );
                eprint!("[{bar}] {percent:3}% {summary}{END_OF_BAR}");
            }
            (None, None) => eprint!("{summary}{END_OF_BAR}"),
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        if self.lines.is_none() {
            eprint!("{END_OF_BAR}");
        }
    }
}
