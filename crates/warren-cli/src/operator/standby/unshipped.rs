//! Saves unshipped messages in JSON Lines format: one [`UnshippedMessage`] per line.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::time::SystemTime;

use serde_json::{Value, json};
use warren_api::{UnshippedMessage, UnshippedPage};
use warren_types::dates::DateFormat;

use super::long_call::retry;
use super::{Export, PATH, PROGRESS_INTERVAL};
use crate::operator::api::{Api, Failure, encode};
use crate::operator::pluralize;

/// A new file of messages that only its owner can read. It is deleted unless it is finished, so that an incomplete file
/// cannot be mistaken for a complete one.
pub(super) struct MessageFile {
    path: PathBuf,
    writer: BufWriter<File>,
    count: u64,
    is_finished: bool,
}

pub(super) fn disk_error(path: &Path, reason: &dyn std::fmt::Display) -> Failure {
    Failure::Disk { path: path.display().to_string(), reason: reason.to_string() }
}

impl MessageFile {
    /// Creates the file, which must not exist.
    pub(super) fn create(path: PathBuf) -> Result<Self, Failure> {
        let path = std::path::absolute(&path).map_err(|error| disk_error(&path, &error))?;
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => Ok(Self { path, writer: BufWriter::new(file), count: 0, is_finished: false }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(disk_error(&path, &"the file already exists"))
            }
            Err(error) => Err(disk_error(&path, &error)),
        }
    }

    pub(super) fn append(&mut self, message: &UnshippedMessage) -> Result<(), Failure> {
        self.count += 1;
        let written = serde_json::to_writer(&mut self.writer, message).map_err(io::Error::from);
        written.and_then(|()| self.writer.write_all(b"\n")).map_err(|error| disk_error(&self.path, &error))
    }

    /// Syncs the file and its directory. Returns the absolute path and the number of messages.
    pub(super) fn finish(mut self) -> Result<(PathBuf, u64), Failure> {
        let synced = self.writer.flush().and_then(|()| {
            self.writer.get_ref().sync_all()?;
            File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()
        });
        synced.map_err(|error| disk_error(&self.path, &error))?;
        self.is_finished = true;
        Ok((self.path.clone(), self.count))
    }
}

impl Drop for MessageFile {
    fn drop(&mut self) {
        if !self.is_finished
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            eprintln!("warning: failed to delete the incomplete file {}: {error}", self.path.display());
        }
    }
}

/// Runs `warren standby export`.
pub(super) fn export(Export { file, connection }: &Export) -> Result<(), Failure> {
    let (api, mut file) = (connection.api()?, MessageFile::create(file.clone())?);
    download(&api, &mut file)?;
    let (path, count) = file.finish()?;
    connection.print(json!({ "file": path.to_string_lossy(), "messages": count }), |_: Value| {
        format!("Saved {} to {}.\n", pluralize(count, "message"), path.display())
    })
}

/// Returns a file name with the current time.
pub(super) fn default_path() -> PathBuf {
    format!("warren-unshipped-{}.jsonl", DateFormat::FileName.format(SystemTime::now())).into()
}

/// Writes all unshipped messages of a fenced or held cluster to `file`.
pub(super) fn download(api: &Api, file: &mut MessageFile) -> Result<(), Failure> {
    let (mut path, mut printed_at) = (format!("{PATH}/unshipped"), Instant::now());
    loop {
        // Lenient parsing could mistake another response for the last page, and the messages would then be discarded.
        let page: UnshippedPage = serde_json::from_value(retry(|| api.get(&path))?)
            .map_err(|error| Failure::InvalidResponse(error.to_string()))?;
        page.messages.iter().try_for_each(|message| file.append(message))?;
        let Some(cursor) = page.next else { return Ok(()) };
        path = format!("{PATH}/unshipped?cursor={}", encode(&cursor));
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("downloaded {}", pluralize(file.count, "unshipped message"));
            printed_at = Instant::now();
        }
    }
}
