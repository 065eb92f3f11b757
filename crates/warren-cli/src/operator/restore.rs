//! `warren restore` creates the data directory of a new cluster's first node, from a backup or from the data
//! directories of stopped nodes.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;
use warren_types::ShardId;

use super::api::Failure;
use super::backup::{MANIFEST, entries, io_error, is_stream, open_stream, verify_backup};
use super::print_stdout;
use crate::escape::escaped;

/// The lines to print, or an error message.
type Created = Result<Vec<String>, String>;
type ShardFiles = [(ShardId, PathBuf)];
type ShardParts = dyn Iterator<Item = Result<(ShardId, Vec<u8>), String>>;

/// The functions that know the store's formats. The binary supplies them.
#[derive(Clone, Copy, Debug)]
pub struct StoreFunctions {
    /// Creates a store from the shards' files and the catalogue of a backup. The last argument is `--hold`.
    pub from_backup: fn(&Path, &ShardFiles, &[u8], bool) -> Created,
    /// Like `from_backup`, but takes the parts of all shards in order. It creates nothing if one is an error.
    pub from_stream: fn(&Path, &mut ShardParts, &[u8], bool) -> Created,
    /// Creates a store from the data directories of stopped nodes.
    pub from_nodes: fn(&Path, &[PathBuf], bool) -> Created,
}

/// The command line of `warren restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// A directory written by `warren backup`, a file or - for stdin with the output of `warren backup -`, or the
    /// data directories of stopped nodes of one cluster. They are only read.
    #[arg(required = true, value_name = "SOURCE")]
    sources: Vec<PathBuf>,
    /// An empty or new data directory for the new cluster's first node [default: WARREN_DATA_DIR, or data_dir in the
    /// configuration file]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Hold the new cluster until `warren release`: operators can read and export its data, but no client, link or
    /// expiry runs.
    #[arg(long)]
    hold: bool,
}

/// Runs `warren restore`. A failed restore removes the files that it has written.
pub(crate) fn restore(arguments: &RestoreArguments, store: StoreFunctions) -> Result<(), Failure> {
    let configured = || warren_config::configured_data_dir(&warren_config::variables());
    let data_dir = &arguments.data_dir.clone().or_else(configured).ok_or_else(|| {
        Failure::Usage("no data directory is configured: pass --data-dir or set WARREN_DATA_DIR".to_owned())
    })?;
    let existing = entries(data_dir).unwrap_or_default();
    // Only the node's user may read its files.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let (created, cluster) = match backup_among(&arguments.sources)? {
        Some(stream) if is_stream(stream) => {
            let (summary, mut reader) = open_stream(stream)?;
            let catalogue = std::mem::take(&mut reader.catalogue);
            let mut parts = reader.map(|part| part.map_err(|error| error.to_string()));
            let created = (store.from_stream)(data_dir, &mut parts, &catalogue, arguments.hold);
            (created, format!("cluster {}", escaped(&summary.cluster_name)))
        }
        Some(backup) => {
            let backup = verify_backup(backup)?;
            let created = (store.from_backup)(data_dir, &backup.shards, &backup.catalogue, arguments.hold);
            (created, format!("cluster {}", escaped(&backup.summary.cluster_name)))
        }
        None => ((store.from_nodes)(data_dir, &arguments.sources, arguments.hold), "the cluster".to_owned()),
    };
    let lines = created.map_err(|reason| Failure::Failed(format!("failed to restore: {reason}")))?;
    // The lines contain names that clients chose.
    lines.iter().for_each(|line| print_stdout(&format!("{}\n", escaped(line))));
    if rustix::process::geteuid().is_root() {
        assign_to_directory_owner(data_dir, &existing).map_err(io_error(data_dir))?;
    }
    print_stdout(&format!(
        "Restored {cluster} to {}.\nStart this node first. Then start the other nodes with empty data directories, \
         and with this node among their seeds.\n",
        data_dir.display(),
    ));
    if arguments.hold {
        print_stdout("The cluster is held: no client, link or expiry runs until you run `warren release`.\n");
    }
    Ok(())
}

/// Returns the source if it is a backup, or `None` if all sources are data directories.
fn backup_among(sources: &[PathBuf]) -> Result<Option<&Path>, Failure> {
    for source in sources {
        if !is_stream(source) && is_data_directory(source)? {
            continue;
        }
        let name = source.display();
        if sources.len() > 1 {
            return Err(Failure::Usage(format!(
                "{name} is a backup, which cannot be combined with other sources"
            )));
        }
        return Ok(Some(source));
    }
    Ok(None)
}

/// Distinguishes a node's data directory from a backup, which may be incomplete. Any other directory is an error.
fn is_data_directory(source: &Path) -> Result<bool, Failure> {
    let files = entries(source).map_err(io_error(source))?;
    let has = |prefix: &str| {
        files.iter().filter_map(|path| path.file_name()?.to_str()).any(|name| name.starts_with(prefix))
    };
    if !has(MANIFEST) && !has("store") && !has("shard-") {
        let name = source.display();
        return Err(Failure::Failed(format!("{name} is neither a backup nor a node's data directory")));
    }
    Ok(!has(MANIFEST) && has("store"))
}

/// Changes the owner of the restored files to that of the data directory, so that the service's user can open them.
fn assign_to_directory_owner(data_dir: &Path, existing: &[PathBuf]) -> io::Result<()> {
    let owner = fs::metadata(data_dir)?;
    if owner.uid() == 0 {
        eprintln!(
            "note: root owns {}; change its owner if the node runs as another user",
            data_dir.display()
        );
        return Ok(());
    }
    let mut paths = entries(data_dir)?;
    paths.retain(|path| !existing.contains(path));
    let mut next = 0;
    while let Some(path) = paths.get(next) {
        if path.symlink_metadata()?.is_dir() {
            paths.extend(entries(path)?);
        }
        next += 1;
    }
    // Children come first, so that the owner cannot replace entries of a directory that is still being processed.
    paths
        .iter()
        .rev()
        .try_for_each(|path| std::os::unix::fs::lchown(path, Some(owner.uid()), Some(owner.gid())))
}
