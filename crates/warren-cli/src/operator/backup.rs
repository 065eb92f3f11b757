//! `warren backup` downloads a copy of a running cluster, or verifies one.
//!
//! A backup is a directory with the catalogue, one file of length-prefixed parts per shard, and `backup.json`. That
//! manifest lists the other files with their checksums, and is written last.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use warren_api::{Backup, BackupPart};
use warren_catalogue::Catalogue;
use warren_types::ShardId;

use super::api::{Api, Failure, decode};
use super::{Connection, StoreFunctions, print_stdout};
use crate::escape::escaped;

pub(super) const MANIFEST: &str = "backup.json";
const CATALOGUE: &str = "catalogue";
/// A backup has the lowest format that describes its content. Every release reads all earlier formats.
const FIRST_FORMAT: u32 = 1;
/// The format of a backup in which a shard has a packed entry.
const PACKED_FORMAT: u32 = 2;

/// The command line of `warren backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// A new or empty directory. Only you can read the backup, because it contains all messages and password hashes.
    directory: PathBuf,
    /// Check that the directory holds a complete backup without corruption. This needs no running node.
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    connection: Connection,
}

/// A backup whose files match their checksums.
pub(super) struct VerifiedBackup {
    pub(super) cluster_name: String,
    taken_unix_s: u64,
    queues: usize,
    pub(super) shards: Vec<(ShardId, PathBuf)>,
    pub(super) catalogue: Vec<u8>,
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

pub(super) fn io_error<'a>(path: &'a Path) -> impl Fn(io::Error) -> Failure + 'a {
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

/// Downloads the catalogue or one part of a shard.
fn download_part(api: &Api, path: &str) -> Result<Vec<u8>, Failure> {
    let response = api.get(path)?;
    // A missing field would look like the end of the shard, and truncate the backup.
    let part: Option<BackupPart> = response.get("octets").is_some().then(|| decode(response)).transpose()?;
    let part = part.ok_or_else(|| Failure::InvalidResponse(format!("{path} returned no data")))?;
    STANDARD.decode(part.octets).map_err(|error| Failure::InvalidResponse(error.to_string()))
}

/// Runs `warren backup`. After a failure the directory has no manifest, so it cannot be restored by mistake.
pub(crate) fn backup(arguments: &BackupArguments, store: StoreFunctions) -> Result<(), Failure> {
    let directory = &arguments.directory;
    if arguments.verify {
        let VerifiedBackup { cluster_name, taken_unix_s, queues, shards, .. } = verify_backup(directory)?;
        let taken =
            i64::try_from(taken_unix_s).ok().and_then(|time| OffsetDateTime::from_unix_timestamp(time).ok());
        print_stdout(&format!(
            "The backup is intact: cluster {}, taken at {}, with {queues} queues in {} shards.\n",
            escaped(&cluster_name),
            taken.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default(),
            shards.len(),
        ));
        return Ok(());
    }
    let api = arguments.connection.api()?;
    prepare_directory(directory)?;
    let backup: Backup = api.post("/api/warren/backups", &json!({}))?;
    let path = format!("/api/warren/backups/{}", backup.id);
    let downloaded = download(&api, &path, &backup, directory, store);
    // End the backup even after a failure, because nodes retain deleted messages while it is open.
    let ended = api.delete(&path);
    let bytes = downloaded?;
    ended?;
    let cluster = escaped(&backup.cluster_name);
    print_stdout(&format!("Backed up cluster {cluster} to {} ({bytes} bytes).\n", directory.display()));
    Ok(())
}

/// Creates the backup directory, or accepts an existing one that is empty.
fn prepare_directory(directory: &Path) -> Result<(), Failure> {
    let Err(error) = fs::DirBuilder::new().mode(0o700).create(directory) else { return Ok(()) };
    let reason = if error.kind() == io::ErrorKind::AlreadyExists {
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

pub(super) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// Writes the shards, the catalogue and the manifest. Returns the size of the data in bytes.
fn download(
    api: &Api,
    path: &str,
    backup: &Backup,
    directory: &Path,
    store: StoreFunctions,
) -> Result<u64, Failure> {
    let (mut files, mut is_packed) = (Vec::new(), false);
    for (index, shard) in backup.shards.iter().enumerate() {
        let name = format!("shard-{shard}");
        let file_path = directory.join(&name);
        let mut file = BackupFile::create(&file_path).map_err(io_error(&file_path))?;
        for number in 1_u32.. {
            let part = download_part(api, &format!("{path}/{shard}/{number}"))?;
            if part.is_empty() {
                break;
            }
            let length = u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes();
            file.add(&length).and_then(|()| file.add(&part)).map_err(io_error(&file_path))?;
        }
        files.push(file.finish(&name, Some(*shard)).map_err(io_error(&file_path))?);
        is_packed = is_packed
            || (store.needs_log_format_10)(&file_path)
                .map_err(io::Error::other)
                .map_err(io_error(&file_path))?;
        eprintln!("downloaded shard {} of {}", index + 1, backup.shards.len());
    }
    let file_path = directory.join(CATALOGUE);
    let mut file = BackupFile::create(&file_path).map_err(io_error(&file_path))?;
    file.add(&download_part(api, &format!("{path}/catalogue"))?).map_err(io_error(&file_path))?;
    files.push(file.finish(CATALOGUE, None).map_err(io_error(&file_path))?);
    let bytes = files.iter().map(|file| file.bytes).sum();
    let manifest = Manifest {
        format: if is_packed { PACKED_FORMAT } else { FIRST_FORMAT },
        warren: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: backup.cluster_name.clone(),
        taken_unix_s: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs()),
        files,
    };
    let file_path = directory.join(MANIFEST);
    let written = BackupFile::create(&file_path).and_then(|mut file| {
        file.add(&serde_json::to_vec_pretty(&manifest)?)?;
        file.finish(MANIFEST, None)?;
        File::open(directory)?.sync_all()
    });
    written.map_err(io_error(&file_path))?;
    Ok(bytes)
}

/// Checks every file against the manifest, and that the manifest lists the catalogue and all of its shards.
pub(super) fn verify_backup(backup: &Path) -> Result<VerifiedBackup, Failure> {
    let Manifest { cluster_name, taken_unix_s, files, .. } = read_manifest(backup)?;
    files.iter().try_for_each(|file| verify(backup, file))?;
    let unlisted = |name: &str| {
        Failure::Failed(format!(
            "{} is not a complete backup: {MANIFEST} does not list {name}",
            backup.display()
        ))
    };
    files.iter().find(|file| file.name == CATALOGUE).ok_or_else(|| unlisted("the catalogue"))?;
    let path = backup.join(CATALOGUE);
    let catalogue = fs::read(&path).map_err(io_error(&path))?;
    let decoded = Catalogue::decode(&catalogue)
        .map_err(|error| Failure::Failed(format!("failed to read {}: {error}", path.display())))?;
    let shard_file = |file: &ManifestEntry| Some((ShardId(file.shard?), backup.join(&file.name)));
    let shards: Vec<_> = files.iter().filter_map(shard_file).collect();
    if let Some(missing) =
        decoded.shards().find(|record| shards.iter().all(|(shard, _)| *shard != record.shard))
    {
        return Err(unlisted(&format!("shard {}", missing.shard)));
    }
    Ok(VerifiedBackup { cluster_name, taken_unix_s, queues: decoded.queue_count(), shards, catalogue })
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
    let found: String = hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    if found == entry.sha256 {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{} is corrupt: its checksum does not match the manifest",
        file_path.display()
    )))
}
