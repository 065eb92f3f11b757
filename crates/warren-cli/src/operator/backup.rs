//! `warren backup` fetches a copy of a running cluster; `warren restore` makes it the data directory of the first
//! node of a new one.
//!
//! A backup is a directory: `backup.json`, which is written last and lists the other files with their sums, the
//! catalogue, and a file for each shard with its parts, each behind its length.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use warren_broker::RestoreError;
use warren_types::ShardId;

use super::api::{Api, Change, Failure};
use super::{Connection, say};
use crate::escape::escaped;

const LIST: &str = "backup.json";
const CATALOGUE: &str = "catalogue";
/// The layout of the directory. A later build reads every earlier one.
const FORMAT: u32 = 1;
/// The longest part that is read: nodes send at most 1 MiB.
const PART_MAX_BYTES: u32 = 16 << 20;

/// The command line of `warren backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// The directory to make. Only its owner can read it: it holds all messages and the users' password hashes.
    directory: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

/// The command line of `warren restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// What `warren backup` has made.
    backup: PathBuf,
    /// The data directory of the new cluster's first node, empty or missing. The other nodes start with none,
    /// and with this one among their seeds.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
struct List {
    format: u32,
    warren: String,
    cluster_name: String,
    taken_unix_s: u64,
    files: Vec<Listed>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Listed {
    name: String,
    /// The number of the shard; none for the catalogue.
    shard: Option<u32>,
    bytes: u64,
    sha256: String,
}

fn disk<'a>(path: &'a Path) -> impl Fn(io::Error) -> Failure + 'a {
    move |error| Failure::Disk { path: path.display().to_string(), reason: error.to_string() }
}

/// A file of the backup as it grows.
struct Growing {
    file: BufWriter<File>,
    sum: Sha256,
    bytes: u64,
}

impl Growing {
    fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { file: BufWriter::new(file), sum: Sha256::new(), bytes: 0 })
    }

    fn add(&mut self, octets: &[u8]) -> io::Result<()> {
        self.sum.update(octets);
        self.bytes += octets.len() as u64;
        self.file.write_all(octets)
    }

    fn finish(self, name: &str, shard: Option<u32>) -> io::Result<Listed> {
        self.file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        let sha256 = self.sum.finalize().iter().map(|octet| format!("{octet:02x}")).collect();
        Ok(Listed { name: name.to_owned(), shard, bytes: self.bytes, sha256 })
    }
}

fn octets(answer: &Value) -> Result<Vec<u8>, Failure> {
    let octets = answer.get("octets").and_then(Value::as_str);
    STANDARD
        .decode(octets.ok_or_else(|| Failure::Nonsense("no octets".to_owned()))?)
        .map_err(|error| Failure::Nonsense(error.to_string()))
}

/// `warren backup`.
///
/// # Errors
/// [`Failure`]: what there is of the directory is no backup, and `warren restore` says so.
pub(crate) fn backup(arguments: &BackupArguments) -> Result<(), Failure> {
    let directory = &arguments.directory;
    let api = arguments.connection.api()?;
    fs::DirBuilder::new().mode(0o700).create(directory).map_err(disk(directory))?;
    let begun = api.answer(Change::Post, "/api/warren/backups", &json!({}))?;
    let path = format!("/api/warren/backups/{}", text(&begun, "id"));
    let fetched = fetch(&api, &path, &begun, directory);
    // The nodes keep deleted messages for as long as they read for a backup.
    let ended = api.change(Change::Delete, &path, &Value::Null);
    let bytes = fetched?;
    ended?;
    say(&format!(
        "{} has a copy of cluster {}: {bytes} bytes\n",
        directory.display(),
        escaped(text(&begun, "cluster_name"))
    ));
    Ok(())
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn fetch(api: &Api, path: &str, begun: &Value, directory: &Path) -> Result<u64, Failure> {
    let mut files = Vec::new();
    let shards =
        begun.get("shards").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_u64);
    let shards: Vec<u32> = shards.filter_map(|shard| u32::try_from(shard).ok()).collect();
    for (done, shard) in shards.iter().enumerate() {
        let name = format!("shard-{shard}");
        let place = directory.join(&name);
        let mut file = Growing::create(&place).map_err(disk(&place))?;
        for part in 1_u32.. {
            let octets = octets(&api.get(&format!("{path}/{shard}/{part}"))?)?;
            if octets.is_empty() {
                break;
            }
            let length = u32::try_from(octets.len()).unwrap_or(u32::MAX).to_le_bytes();
            file.add(&length).and_then(|()| file.add(&octets)).map_err(disk(&place))?;
        }
        files.push(file.finish(&name, Some(*shard)).map_err(disk(&place))?);
        eprintln!("{} of {} shards", done + 1, shards.len());
    }
    let place = directory.join(CATALOGUE);
    let mut file = Growing::create(&place).map_err(disk(&place))?;
    file.add(&octets(&api.get(&format!("{path}/catalogue"))?)?).map_err(disk(&place))?;
    files.push(file.finish(CATALOGUE, None).map_err(disk(&place))?);
    let bytes = files.iter().map(|file| file.bytes).sum();
    let list = List {
        format: FORMAT,
        warren: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: text(begun, "cluster_name").to_owned(),
        taken_unix_s: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs()),
        files,
    };
    let list = serde_json::to_vec_pretty(&list).map_err(|error| Failure::Nonsense(error.to_string()))?;
    let place = directory.join(LIST);
    let written = Growing::create(&place).and_then(|mut file| {
        file.add(&list)?;
        file.finish(LIST, None)?;
        File::open(directory)?.sync_all()
    });
    written.map_err(disk(&place))?;
    Ok(bytes)
}

/// `warren restore`.
///
/// # Errors
/// [`Failure`]: the data directory is not complete, and no node starts with it.
pub(crate) fn restore(arguments: &RestoreArguments) -> Result<(), Failure> {
    let RestoreArguments { backup, data_dir } = arguments;
    let place = backup.join(LIST);
    let list = fs::read(&place).map_err(disk(&place))?;
    let list: List = serde_json::from_slice(&list)
        .map_err(|error| Failure::Nonsense(format!("{} is no list of a backup: {error}", place.display())))?;
    if list.format != FORMAT {
        let text = format!("{} was made by a later release, {}", backup.display(), list.warren);
        return Err(Failure::Nonsense(text));
    }
    // Everything is read once before anything is written.
    for file in &list.files {
        check(backup, file)?;
    }
    let failed = |reason: String| Failure::Disk { path: data_dir.display().to_string(), reason };
    // Files of the node are for its user only.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let (restoring, cluster) =
        warren_broker::begin_restore(data_dir).map_err(|error| failed(error.to_string()))?;
    for file in &list.files {
        if let Some(shard) = file.shard {
            let place = backup.join(&file.name);
            let parts = Parts(BufReader::new(File::open(&place).map_err(disk(&place))?));
            restoring
                .shard(ShardId(shard), parts)
                .map_err(|error| failed(format!("{}: {error}", file.name)))?;
        }
    }
    let place = backup.join(CATALOGUE);
    let catalogue = fs::read(&place).map_err(disk(&place))?;
    restoring.finish(&catalogue, cluster).map_err(|error| failed(error.to_string()))?;
    warren_broker::finish_restore(data_dir).map_err(|error| failed(error.to_string()))?;
    say(&format!(
        "{} has all that cluster {} had. Start its node as any other; more nodes start with an empty directory and \
         this one among their seeds\n",
        data_dir.display(),
        escaped(&list.cluster_name)
    ));
    Ok(())
}

fn check(backup: &Path, listed: &Listed) -> Result<(), Failure> {
    let place = backup.join(&listed.name);
    // The list may come from anywhere: only files of the backup itself are read.
    if Path::new(&listed.name).file_name().is_none_or(|name| name != listed.name.as_str()) {
        return Err(Failure::Nonsense(format!("{:?} is no file of a backup", listed.name)));
    }
    let mut file = File::open(&place).map_err(disk(&place))?;
    let mut sum = Sha256::new();
    io::copy(&mut file, &mut sum).map_err(disk(&place))?;
    let found: String = sum.finalize().iter().map(|octet| format!("{octet:02x}")).collect();
    if found == listed.sha256 {
        return Ok(());
    }
    Err(Failure::Nonsense(format!("{} is damaged: its sum differs from the list's", place.display())))
}

/// The parts of a shard's file.
struct Parts<R>(R);

impl<R: Read> Iterator for Parts<R> {
    type Item = Result<Bytes, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut length = [0; 4];
        match self.0.read(&mut length) {
            Ok(0) => return None,
            Ok(read) => {
                if let Err(error) = self.0.read_exact(length.get_mut(read..).unwrap_or_default()) {
                    return Some(Err(RestoreError::Source(error.to_string())));
                }
            }
            Err(error) => return Some(Err(RestoreError::Source(error.to_string()))),
        }
        let length = u32::from_le_bytes(length);
        if length > PART_MAX_BYTES {
            return Some(Err(RestoreError::Source("a part has an impossible length".to_owned())));
        }
        let mut part = vec![0; length as usize];
        Some(match self.0.read_exact(&mut part) {
            Ok(()) => Ok(part.into()),
            Err(error) => Err(RestoreError::Source(error.to_string())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_parts_come_back_and_a_torn_one_is_an_error() {
        let mut file = Vec::new();
        for part in ["one", "two"] {
            file.extend_from_slice(&u32::try_from(part.len()).unwrap().to_le_bytes());
            file.extend_from_slice(part.as_bytes());
        }
        let all: Result<Vec<Bytes>, _> = Parts(file.as_slice()).collect();
        assert_eq!(all.unwrap(), ["one", "two"]);
        for end in [2, 5, 9, 13] {
            assert!(Parts(&file[..end]).any(|part| part.is_err()), "{end}");
        }
        assert!(Parts([255; 8].as_slice()).any(|part| part.is_err()));
    }
}
