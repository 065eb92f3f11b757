//! Stdout for data that must not be lost, such as consumed messages and backups.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl};
use rustix::io::{ioctl_fionread, retry_on_intr};

/// The first and the longest interval between checks of a pipe. The kernel has no event for a pipe that becomes empty.
const POLL_FIRST: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000 };
const POLL_MAX: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// Unbuffered stdout. `std::io::Stdout` would report success for a descriptor that is not writable.
#[derive(Debug)]
pub struct RawStdout {
    file: File,
    is_pipe: bool,
    is_null: bool,
}

impl RawStdout {
    /// Opens stdout.
    ///
    /// # Errors
    /// Returns an error if the process was started with a closed stdout.
    pub fn open() -> io::Result<Self> {
        Self::of(File::from(io::stdout().as_fd().try_clone_to_owned()?))
    }

    /// Uses another descriptor in place of stdout, such as a named pipe.
    pub(crate) fn of(file: File) -> io::Result<Self> {
        let own = file.metadata()?;
        let is_null = std::fs::metadata("/dev/null")
            .is_ok_and(|null| (null.dev(), null.ino()) == (own.dev(), own.ino()));
        // Before `main`, Rust reopens a closed stdout as /dev/null in read-write mode. A shell's `>/dev/null` is
        // write-only.
        if is_null && fcntl_getfl(&file)?.contains(OFlags::RDWR) {
            return Err(io::Error::other("it is closed (to discard messages, redirect it with >/dev/null)"));
        }
        Ok(Self { file, is_pipe: own.file_type().is_fifo(), is_null })
    }

    /// Returns the file to write to.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Whether stdout is a pipe.
    pub fn is_pipe(&self) -> bool {
        self.is_pipe
    }

    /// Whether stdout is `/dev/null`.
    pub fn is_null(&self) -> bool {
        self.is_null
    }

    /// Whether stdout is a pipe whose reader has exited.
    pub fn is_closed(&self) -> bool {
        self.is_pipe && self.closes_within(Timespec { tv_sec: 0, tv_nsec: 0 }).unwrap_or(false)
    }

    /// On a pipe, waits until the reader has read everything.
    ///
    /// # Errors
    /// Returns `BrokenPipe` if the reader exits first, which discards the pipe's buffer.
    pub fn wait_until_read(&self) -> io::Result<()> {
        let (mut interval, mut is_closed) = (POLL_FIRST, false);
        while self.is_pipe && ioctl_fionread(&self.file)? > 0 {
            if is_closed {
                return Err(ErrorKind::BrokenPipe.into());
            }
            is_closed = self.closes_within(interval)?;
            interval.tv_nsec = (interval.tv_nsec * 2).min(POLL_MAX.tv_nsec);
        }
        Ok(())
    }

    fn closes_within(&self, timeout: Timespec) -> io::Result<bool> {
        let mut pipe = [PollFd::new(&self.file, PollFlags::empty())];
        Ok(retry_on_intr(|| poll(&mut pipe, Some(&timeout)))? > 0)
    }
}
