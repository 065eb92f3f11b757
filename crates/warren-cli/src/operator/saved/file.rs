//! Writes a file of saved messages.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use warren_api::UnshippedMessage;

use super::disk_error;
use crate::operator::api::Failure;

/// An incomplete line that ends incomplete output. Any sequence of whole lines would pass for a complete file.
pub(super) const UNFINISHED: &[u8] = br#"{"error":"the export has not finished"#;
/// The size from which lines are written.
const BUFFER_BYTES: usize = 64 << 10;

/// A new file of messages that only its owner can read. It is deleted unless it is finished. In case the process is
/// killed, it ends with [`UNFINISHED`] until then.
pub(crate) struct MessageFile {
    path: PathBuf,
    file: File,
    /// The size of the lines in the file.
    written_bytes: u64,
    buffer: Vec<u8>,
    count: u64,
    is_finished: bool,
}

impl MessageFile {
    /// Creates the file, which must not exist.
    pub(crate) fn create(path: PathBuf) -> Result<Self, Failure> {
        let path = std::path::absolute(&path).map_err(|error| disk_error(&path, &error))?;
        let file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(disk_error(&path, &"the file already exists"));
            }
            Err(error) => return Err(disk_error(&path, &error)),
        };
        let mut created =
            Self { path, file, written_bytes: 0, buffer: Vec::new(), count: 0, is_finished: false };
        created.flush()?;
        Ok(created)
    }

    pub(crate) fn append(&mut self, message: &UnshippedMessage) -> Result<(), Failure> {
        let mut line = serde_json::to_vec(message).map_err(|error| disk_error(&self.path, &error))?;
        line.push(b'\n');
        self.append_lines(line, 1)
    }

    /// Appends `count` whole lines.
    pub(super) fn append_lines(&mut self, mut lines: Vec<u8>, count: u64) -> Result<(), Failure> {
        self.count += count;
        if self.buffer.is_empty() {
            self.buffer = lines;
        } else {
            self.buffer.append(&mut lines);
        }
        if self.buffer.len() < BUFFER_BYTES { Ok(()) } else { self.flush() }
    }

    /// Returns the number of messages so far.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Syncs the file and its directory. Returns the absolute path and the number of messages.
    pub(crate) fn finish(mut self) -> Result<(PathBuf, u64), Failure> {
        self.flush()?;
        let synced = self.file.set_len(self.written_bytes).and_then(|()| {
            self.file.sync_all()?;
            File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()
        });
        synced.map_err(|error| disk_error(&self.path, &error))?;
        self.is_finished = true;
        Ok((self.path.clone(), self.count))
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let (mut bytes, offset) = (std::mem::take(&mut self.buffer), self.written_bytes);
        self.written_bytes += bytes.len() as u64;
        bytes.extend_from_slice(UNFINISHED);
        self.file.write_all_at(&bytes, offset).map_err(|error| disk_error(&self.path, &error))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_ends_with_an_incomplete_line_until_it_is_finished() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("saved.jsonl");
        let mut file = MessageFile::create(path.clone()).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), UNFINISHED);
        let lines = b"{}\n".repeat(BUFFER_BYTES);
        file.append_lines(lines.clone(), 7).unwrap();
        assert!(std::fs::read(&path).unwrap() == [&lines, UNFINISHED].concat());
        assert_eq!(file.finish().unwrap(), (path.clone(), 7));
        assert!(std::fs::read(&path).unwrap() == lines);
    }
}
