//! Copies and exchanges the volumes of stopped machines.

use std::io;
use std::path::{Path, PathBuf};

use warren_config::data_files::{LAST_START_FILE, write_atomically};

use super::Machine;
use crate::disk::Disk;

/// A data directory, and the disk that holds its log.
pub(crate) struct Volume {
    directory: PathBuf,
    disk: Disk,
}

impl Machine {
    pub(crate) fn volume(&self) -> Volume {
        Volume { directory: self.directory.clone(), disk: self.disk.clone() }
    }

    pub(crate) fn snapshot_volume(&self) -> io::Result<Volume> {
        let directory = self.directory.with_file_name(format!("snapshot-{}-{}", self.host, self.starts));
        copy_directory(&self.directory, &directory)?;
        Ok(Volume { directory, disk: self.disk.snapshot() })
    }

    pub(crate) fn attach(&mut self, volume: Volume) {
        self.config.data_dir.clone_from(&volume.directory);
        (self.directory, self.disk) = (volume.directory, volume.disk);
    }

    /// Follows the remedy in a node's exit message, if its reverted disk lacks a start that was recorded while its clock
    /// was ahead. Returns whether it did.
    pub(crate) fn correct_last_start(&self, reason: &str) -> bool {
        let time = reason.split_once("in the future (Unix time ").and_then(|(_, rest)| rest.split_once(' '));
        time.is_some_and(|(time, _)| write_atomically(&self.directory, LAST_START_FILE, time).is_ok())
    }
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
