//! The files in which a stopping node saves transient messages, one for each stop. Every function here blocks.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use warren_config::data_files::sync;
use warren_proto::history::queue_of;
use warren_store::{SavedAt, SavedIndex, SavedWriter};
use warren_types::QueueId;

use super::outgoing::Outgoing;

/// The directory's name within the data directory.
pub(crate) const DIRECTORY: &str = "saved-messages";
/// The extension of a file that is being written.
const INCOMPLETE: &str = "new";

/// Saves the messages of `queues`, and returns the file's path. After an error, [`recover`] finds what was written.
pub(crate) fn save(
    data_dir: &Path,
    incarnation: u64,
    at: SavedAt,
    queues: Vec<Outgoing>,
) -> io::Result<PathBuf> {
    let directory = data_dir.join(DIRECTORY);
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    sync(data_dir)?;
    // The names sort by age.
    let path = directory.join(format!("{incarnation:020}-{:020}", at.revision));
    let incomplete = path.with_extension(INCOMPLETE);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&incomplete)?;
    let mut writer = SavedWriter::new(&file, at)?;
    for mut outgoing in queues {
        while let Some((spec, lane, messages)) = outgoing.next_batch() {
            writer.append(lane, (&spec.vhost, &spec.name), messages)?;
        }
    }
    file.sync_data()?;
    fs::rename(&incomplete, &path)?;
    sync(&directory)?;
    Ok(path)
}

/// Accepts the files whose save was interrupted, and returns whether there are any files. No save may be running.
pub(crate) fn recover(data_dir: &Path) -> io::Result<bool> {
    for path in entries(data_dir)?.into_iter().filter(|path| is_incomplete(path)) {
        fs::rename(&path, path.with_extension(""))?;
    }
    Ok(!list(data_dir)?.is_empty())
}

/// Returns the queues that have messages in the readable files.
pub(crate) fn queues(data_dir: &Path) -> BTreeSet<QueueId> {
    let paths = list(data_dir).unwrap_or_default();
    let indexes = paths.iter().filter_map(|path| File::open(path).and_then(SavedIndex::read).ok());
    indexes.flat_map(|index| index.pending).map(|batch| queue_of(batch.lane)).collect()
}

/// Deletes the file of a save that has failed.
pub(crate) fn discard_incomplete(data_dir: &Path) -> io::Result<()> {
    entries(data_dir)?.into_iter().filter(|path| is_incomplete(path)).try_for_each(fs::remove_file)
}

/// Returns the complete files, oldest first.
pub(crate) fn list(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = entries(data_dir)?;
    paths.retain(|path| path.extension().is_none());
    paths.sort();
    Ok(paths)
}

/// Opens a file in order to read its batches and mark them.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

fn entries(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(data_dir.join(DIRECTORY)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn is_incomplete(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == INCOMPLETE)
}
