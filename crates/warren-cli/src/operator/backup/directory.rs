//! A backup as a directory, with the catalogue, one file of length-prefixed parts per shard, and `backup.json`. That
//! manifest lists the other files with their checksums, and is written last.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use warren_types::ShardId;

use super::contents::Summary;
use super::download::Download;
use crate::operator::api::Failure;

pub(crate) const MANIFEST: &str = "backup.json";
const CATALOGUE: &str = "catalogue";
/// The format of the oldest backups. Every release reads all earlier formats.
const FIRST_FORMAT: u32 = 1;
/// The format of new backups, whose shards may have packed entries.
const PACKED_FORMAT: u32 = 2;

/// A backup whose files match the manifest.
pub(crate) struct VerifiedBackup {
    pub(crate) summary: Summary,
    pub(crate) shards: Vec<(ShardId, PathBuf)>,
    pub(crate) catalogue: Vec<u8>,
    /// All files, beginning with the manifest.
    pub(super) files: Vec<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    format: u32,
    warren: String,
    cluster_name: String,
    taken_unix_s: u64,
    files: Vec<ManifestEntry>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ManifestEntry {
    name: String,
    /// The shard's number; `None` for the catalogue.
    shard: Option<u32>,
    bytes: u64,
    sha256: String,
}

pub(crate) fn io_error<'a>(path: &'a Path) -> impl Fn(io::Error) -> Failure + 'a {
    move |error| Failure::Disk { path: path.display().to_string(), reason: error.to_string() }
}

/// The interval between syncs of a backup file. A node on the same disk would wait for one large sync at the end.
const SYNC_BYTES: u64 = 4 << 20;

/// A backup file that is being written, with its running checksum.
struct BackupFile {
    file: BufWriter<File>,
    hasher: Sha256,
    bytes: u64,
}

impl BackupFile {
    fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { file: BufWriter::new(file), hasher: Sha256::new(), bytes: 0 })
    }

    fn add(&mut self, data: &[u8]) -> io::Result<()> {
        self.hasher.update(data);
        let before = self.bytes;
        self.bytes += data.len() as u64;
        self.file.write_all(data)?;
        if before / SYNC_BYTES == self.bytes / SYNC_BYTES { Ok(()) } else { self.file.get_ref().sync_data() }
    }

    fn finish(self, name: &str, shard: Option<u32>) -> io::Result<ManifestEntry> {
        self.file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        let sha256 = self.hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(ManifestEntry { name: name.to_owned(), shard, bytes: self.bytes, sha256 })
    }
}

/// Creates the backup directory, or accepts an existing one that is empty.
pub(super) fn prepare(directory: &Path) -> Result<(), Failure> {
    let Err(error) = fs::DirBuilder::new().mode(0o700).create(directory) else { return Ok(()) };
    let reason = if error.kind() == io::ErrorKind::AlreadyExists && !directory.is_dir() {
        "it is not a directory; to write to a file or a pipe, use `warren backup - > FILE`".to_owned()
    } else if error.kind() == io::ErrorKind::AlreadyExists {
        if entries(directory).map_err(io_error(directory))?.iter().all(|path| path.ends_with("lost+found")) {
            return Ok(());
        }
        "the directory exists and is not empty".to_owned()
    } else if error.kind() == io::ErrorKind::NotFound {
        "its parent directory does not exist".to_owned()
    } else {
        error.to_string()
    };
    Err(Failure::Failed(format!("failed to create the backup in {}: {reason}", directory.display())))
}

/// Syncs a directory, unless its file system cannot do that, as on some network shares.
pub(super) fn sync(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

/// Removes the files of a failed backup from a directory that [`prepare`] has accepted, so that a retry can use it.
pub(super) fn clear(directory: &Path) {
    // The caller reports the error that has ended the backup.
    for path in entries(directory).unwrap_or_default() {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with("shard-") || [CATALOGUE, MANIFEST].contains(&name) {
            drop(fs::remove_file(path));
        }
    }
}

pub(crate) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Writes the shards, the catalogue and the manifest. Returns the size of the data in bytes.
pub(super) fn write(download: &Download<'_>, directory: &Path) -> Result<u64, Failure> {
    let mut files = Vec::new();
    for shard in &download.backup.shards {
        let name = format!("shard-{shard}");
        let file_path = directory.join(&name);
        let mut file = BackupFile::create(&file_path).map_err(io_error(&file_path))?;
        download.shard(*shard, |part| {
            let length = u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes();
            file.add(&length).and_then(|()| file.add(part)).map_err(io_error(&file_path))
        })?;
        files.push(file.finish(&name, Some(*shard)).map_err(io_error(&file_path))?);
    }
    let file_path = directory.join(CATALOGUE);
    let mut file = BackupFile::create(&file_path).map_err(io_error(&file_path))?;
    file.add(&download.catalogue()?).map_err(io_error(&file_path))?;
    files.push(file.finish(CATALOGUE, None).map_err(io_error(&file_path))?);
    let bytes = files.iter().map(|file| file.bytes).sum();
    let manifest = Manifest {
        format: PACKED_FORMAT,
        warren: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: download.backup.cluster_name.clone(),
        taken_unix_s: download.taken_unix_s,
        files,
    };
    let file_path = directory.join(MANIFEST);
    let written = BackupFile::create(&file_path).and_then(|mut file| {
        file.add(&serde_json::to_vec_pretty(&manifest)?)?;
        file.finish(MANIFEST, None)?;
        sync(directory)
    });
    written.map_err(io_error(&file_path))?;
    Ok(bytes)
}

/// Checks every file against the manifest, and that the manifest lists the catalogue and all of its shards.
pub(crate) fn verify_backup(backup: &Path) -> Result<VerifiedBackup, Failure> {
    let Manifest { cluster_name, taken_unix_s, files, .. } = read_manifest(backup)?;
    files.iter().try_for_each(|file| verify(backup, file))?;
    let incomplete =
        |reason: String| Failure::Failed(format!("{} is not a complete backup: {reason}", backup.display()));
    if files.iter().all(|file| file.name != CATALOGUE) {
        return Err(incomplete(format!("{MANIFEST} does not list the catalogue")));
    }
    let path = backup.join(CATALOGUE);
    let catalogue = fs::read(&path).map_err(io_error(&path))?;
    let shard_file = |file: &ManifestEntry| Some((ShardId(file.shard?), backup.join(&file.name)));
    let shards: Vec<_> = files.iter().filter_map(shard_file).collect();
    let listed: Vec<ShardId> = shards.iter().map(|(shard, _)| *shard).collect();
    let summary = Summary::check(cluster_name, taken_unix_s, &catalogue, &listed).map_err(incomplete)?;
    let names = [MANIFEST].into_iter().chain(files.iter().map(|file| file.name.as_str()));
    Ok(VerifiedBackup { summary, shards, catalogue, files: names.map(|name| backup.join(name)).collect() })
}

fn read_manifest(backup: &Path) -> Result<Manifest, Failure> {
    let path = backup.join(MANIFEST);
    let invalid = |error: &dyn std::fmt::Display| {
        Failure::Failed(format!(
            "{} is not a complete backup: failed to read {MANIFEST}: {error}",
            backup.display()
        ))
    };
    let bytes = fs::read(&path).map_err(|error| invalid(&error))?;
    let manifest: Manifest = serde_json::from_slice(&bytes).map_err(|error| invalid(&error))?;
    if !(FIRST_FORMAT..=PACKED_FORMAT).contains(&manifest.format) {
        let (backup, version) = (backup.display(), manifest.warren);
        return Err(Failure::Failed(format!("{backup} was written by a newer release, Warren {version}")));
    }
    Ok(manifest)
}

fn verify(backup: &Path, entry: &ManifestEntry) -> Result<(), Failure> {
    let file_path = backup.join(&entry.name);
    // The manifest is untrusted, so it may name only files inside the backup.
    if Path::new(&entry.name).file_name().is_none_or(|name| name != entry.name.as_str()) {
        return Err(Failure::Failed(format!("invalid file name in the manifest: {:?}", entry.name)));
    }
    let mut file = File::open(&file_path).map_err(io_error(&file_path))?;
    let mut hasher = Sha256::new();
    io::copy(&mut file, &mut hasher).map_err(io_error(&file_path))?;
    if hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect::<String>() == entry.sha256 {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{} is corrupt: its checksum does not match the manifest",
        file_path.display()
    )))
}
