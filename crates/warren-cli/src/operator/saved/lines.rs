//! Reads the lines of a file of saved messages, or of a pipe, without parsing them.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read, Seek as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use warren_types::text::Lines;

use super::{STANDARD_STREAM, disk_error};
use crate::operator::api::Failure;
use crate::operator::batches::is_interrupted;

const READ_BYTES: usize = 256 << 10;
/// The time after which a pipe counts as idle, and at which a wait checks for Ctrl-C.
const IDLE: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// Iterates over the lines that are not blank, each with its number.
pub(crate) struct MessageLines {
    lines: Lines<BufReader<Input>>,
    input: Input,
    /// The size of a regular file.
    size_bytes: Option<u64>,
    number: u64,
}

#[derive(Clone)]
struct Input(Arc<File>);

impl MessageLines {
    /// Opens a file, or stdin for `-`. A line of more than `max_bytes` is an error.
    pub(crate) fn open(path: &Path, max_bytes: u64) -> Result<Self, Failure> {
        let file = if path == Path::new(STANDARD_STREAM) {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let file = file.map_err(|error| disk_error(path, &error))?;
        if file.is_terminal() {
            return Err(Failure::Usage(
                "the input is a terminal; pipe or redirect an export into the command".to_owned(),
            ));
        }
        let found = file.metadata().map_err(|error| disk_error(path, &error))?;
        if found.is_dir() {
            return Err(disk_error(path, &"it is a directory"));
        }
        let input = Input(Arc::new(file));
        let lines = Lines::new(BufReader::with_capacity(READ_BYTES, input.clone()), max_bytes);
        Ok(Self { lines, input, size_bytes: found.is_file().then_some(found.len()), number: 0 })
    }

    /// Returns the bytes that have been read, and the file's size if it has one.
    pub(super) fn progress(&self) -> (u64, Option<u64>) {
        ((&*self.input.0).stream_position().unwrap_or_default(), self.size_bytes)
    }

    /// Returns the number of lines that have been read.
    pub(super) fn lines_read(&self) -> u64 {
        self.number
    }

    /// Whether the input is a pipe whose writer has paused. This waits briefly.
    pub(super) fn is_idle(&self) -> bool {
        self.size_bytes.is_none() && !self.lines.has_buffered_line() && !self.input.becomes_readable()
    }
}

impl Iterator for MessageLines {
    type Item = (u64, io::Result<Vec<u8>>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let line = self.lines.next()?;
            self.number += 1;
            if !line.as_ref().is_ok_and(|line| line.trim_ascii().is_empty()) {
                return Some((self.number, line));
            }
        }
    }
}

impl Input {
    /// The next read reports any error.
    fn becomes_readable(&self) -> bool {
        let mut input = [PollFd::new(&self.0, PollFlags::IN)];
        !matches!(poll(&mut input, Some(&IDLE)), Ok(0) | Err(rustix::io::Errno::INTR))
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.becomes_readable() {
            if is_interrupted() {
                return Err(io::Error::other("cancelled"));
            }
        }
        (&*self.0).read(buffer)
    }
}
