//! Files of the log that are kept for later segments. One whose blocks are written already is synced in about half
//! the time, and its pages are in the cache: for new ones the kernel takes a tenth of what large messages cost.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Files that are always kept.
pub(super) const FEW: usize = 2;
/// Files that are kept at most.
pub(super) const MOST: usize = 16;
/// As many files are kept as were begun in this time, which spans a few checkpoints: each frees several at once.
const LATELY: Duration = Duration::from_secs(1);

/// The spare files, and how quickly the log asks for them.
#[derive(Debug, Default)]
pub(super) struct Spares {
    pub(super) files: Vec<PathBuf>,
    /// When the last segments were begun.
    begun: VecDeque<Instant>,
}

impl Spares {
    /// A file for a segment that begins now.
    pub(super) fn take(&mut self, now: Instant) -> Option<PathBuf> {
        self.begun.truncate(MOST - 1);
        self.begun.push_front(now);
        self.files.pop()
    }

    /// How many files the log will probably ask for soon.
    pub(super) fn wanted(&self, now: Instant) -> usize {
        self.begun.iter().filter(|at| now < **at + LATELY).count().max(FEW)
    }

    /// Gives up the files beyond those.
    pub(super) fn surplus(&mut self, now: Instant) -> Vec<PathBuf> {
        self.files.split_off(self.wanted(now).min(self.files.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_files_are_kept_only_while_the_log_fills_them_quickly() {
        let (mut spares, now) = (Spares::default(), Instant::now());
        for begun in 1..MOST * 2 {
            assert_eq!(spares.take(now), None);
            assert_eq!(spares.wanted(now), begun.clamp(FEW, MOST));
        }
        spares.files = vec![PathBuf::new(); 7];
        assert_eq!(spares.surplus(now).len(), 0);
        assert_eq!((spares.surplus(now + LATELY).len(), spares.files.len()), (7 - FEW, FEW));
    }
}
