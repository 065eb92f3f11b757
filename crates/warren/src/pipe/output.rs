//! Writes consumed messages to stdout.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl};
use rustix::io::{ioctl_fionread, retry_on_intr};
use serde_json::{Value, json};
use warren_cli::{escaped, escaped_json};
use warren_links::client::Delivery;

/// The first and the longest interval between checks of a pipe. The kernel has no event for a pipe that becomes empty.
const POLL_FIRST: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000 };
const POLL_MAX: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// The interval between checks for a closed pipe while no message arrives.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// How a message is written.
#[derive(Clone, Copy)]
pub(super) enum Format {
    /// Only the body.
    Raw,
    /// The body and a newline.
    Lines,
    /// One line of JSON, with the field names of the HTTP API.
    Json,
}

/// Unbuffered stdout. `std::io::Stdout` would report success for a descriptor that is not writable.
pub(super) struct Output {
    file: File,
    format: Format,
    is_pipe: bool,
    is_terminal: bool,
}

impl Output {
    pub(super) fn stdout(format: Format) -> io::Result<Self> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if replaces_closed_descriptor(&file)? {
            return Err(io::Error::other("it is closed (to discard messages, redirect it with >/dev/null)"));
        }
        Ok(Self {
            format,
            is_pipe: file.metadata()?.file_type().is_fifo(),
            is_terminal: file.is_terminal(),
            file,
        })
    }

    /// Writes a message. On a pipe, it also waits for the reader, because a reader that exits discards the pipe's buffer.
    pub(super) fn write(&self, delivery: &Delivery) -> io::Result<()> {
        // Writing an empty body would succeed without a reader.
        if self.is_closed() {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let (mut file, body): (&File, &[u8]) = (&self.file, &delivery.message.body);
        match self.format {
            Format::Json => file.write_all((escaped_json(&describe(delivery)) + "\n").as_bytes())?,
            // A publisher must not be able to send control sequences to the operator's terminal.
            Format::Raw | Format::Lines if self.is_terminal => {
                let lines: Vec<String> = String::from_utf8_lossy(body).lines().map(escaped).collect();
                writeln!(file, "{}", lines.join("\n"))?;
            }
            Format::Raw => file.write_all(body)?,
            Format::Lines => file.write_all(&[body, b"\n"].concat())?,
        }
        if self.is_pipe { self.wait_until_read() } else { Ok(()) }
    }

    /// Completes when stdout is a pipe whose reader has exited.
    pub(super) async fn closed(&self) {
        while !self.is_closed() {
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
    }

    fn is_closed(&self) -> bool {
        self.is_pipe && self.closes_within(Timespec { tv_sec: 0, tv_nsec: 0 }).unwrap_or(false)
    }

    fn closes_within(&self, timeout: Timespec) -> io::Result<bool> {
        let mut pipe = [PollFd::new(&self.file, PollFlags::empty())];
        Ok(retry_on_intr(|| poll(&mut pipe, Some(&timeout)))? > 0)
    }

    fn wait_until_read(&self) -> io::Result<()> {
        let (mut interval, mut is_closed) = (POLL_FIRST, false);
        while ioctl_fionread(&self.file)? > 0 {
            if is_closed {
                return Err(ErrorKind::BrokenPipe.into());
            }
            is_closed = self.closes_within(interval)?;
            interval.tv_nsec = (interval.tv_nsec * 2).min(POLL_MAX.tv_nsec);
        }
        Ok(())
    }
}

/// Before `main`, Rust reopens a closed stdout as /dev/null in read-write mode. A shell's `>/dev/null` is write-only.
fn replaces_closed_descriptor(file: &File) -> io::Result<bool> {
    let own = file.metadata()?;
    let is_null =
        std::fs::metadata("/dev/null").is_ok_and(|null| (null.dev(), null.ino()) == (own.dev(), own.ino()));
    Ok(is_null && fcntl_getfl(file)?.contains(OFlags::RDWR))
}

fn describe(Delivery { message, redelivered, .. }: &Delivery) -> Value {
    let (payload, encoding) = match std::str::from_utf8(&message.body) {
        Ok(text) => (text.to_owned(), "string"),
        Err(_) => (STANDARD.encode(&message.body), "base64"),
    };
    json!({
        "exchange": message.exchange.to_string_lossy(),
        "routing_key": message.routing_key.to_string_lossy(),
        "redelivered": redelivered,
        "properties": warren_management::table_to_json(&warren_message::to_table(&message.properties)),
        "payload": payload,
        "payload_encoding": encoding,
    })
}
