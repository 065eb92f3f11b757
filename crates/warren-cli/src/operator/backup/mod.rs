//! `warren backup` downloads a copy of a running cluster into a directory or a stream, or verifies one.

mod contents;
mod directory;
mod download;
mod rotation;
pub mod stream;
mod stream_io;

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use warren_types::dates::format_time;

use self::contents::Summary;
pub(super) use self::directory::{MANIFEST, entries, io_error, verify_backup};
use self::download::{Download, Outcome};
use self::rotation::Rotation;
pub(super) use self::stream_io::{is_stream, open_stream};
use super::api::Failure;
use super::{Connection, Output, print_json, print_stdout};
use crate::escape::{self, escaped};

/// The command line of `warren backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// A new or empty directory, or - for stdout. Only you can read the directory, because it contains all messages and
    /// password hashes.
    directory: PathBuf,
    /// Create the backup in a subdirectory that is named after the time, and then delete all but the newest N intact
    /// backups of this cluster there.
    #[arg(long, value_name = "N", conflicts_with = "verify")]
    keep: Option<NonZeroU32>,
    /// Check that the directory, a saved stream or - for stdin holds a complete backup without corruption. This needs
    /// no running node.
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren backup`. The output of a failed one is incomplete, so it cannot be restored by mistake.
pub(crate) fn backup(arguments: &BackupArguments) -> Result<(), Failure> {
    let BackupArguments { directory: path, connection, .. } = arguments;
    if arguments.verify {
        return verify(path, connection.output);
    }
    match (path == Path::new(stream_io::STANDARD_STREAM), arguments.keep) {
        (true, Some(_)) => {
            Err(Failure::Usage("--keep needs a directory, and cannot be used with -".to_owned()))
        }
        (true, None) => {
            let stdout = stream_io::open_stdout()?;
            let outcome = if stdout.is_null() { Outcome::Discarded } else { Outcome::Stored };
            let (cluster, bytes) =
                Download::run(&connection.api()?, outcome, |download| stream_io::write(download, &stdout))?;
            match connection.output {
                Output::Table => eprint!("{}", describe(&cluster, Path::new("stdout"), bytes)),
                Output::Json => eprintln!("{}", escape::json(&to_json(&cluster, path, bytes, &[]))),
            }
            Ok(())
        }
        (false, None) => {
            let api = connection.api()?;
            directory::prepare(path)?;
            let write = |download: &Download<'_>| {
                directory::write(download, path).inspect_err(|_| directory::clear(path))
            };
            let (cluster, bytes) = Download::run(&api, Outcome::Stored, write)?;
            connection.print(to_json(&cluster, path, bytes, &[]), |_: Value| describe(&cluster, path, bytes))
        }
        (false, Some(keep)) => {
            let api = connection.api()?;
            let rotation = Rotation::lock(path)?;
            let (cluster, (added, bytes)) = Download::run(&api, Outcome::Stored, |download| {
                rotation.add(|path| directory::write(download, path))
            })?;
            if connection.output == Output::Table {
                print_stdout(&describe(&cluster, &added.path, bytes));
                return rotation
                    .prune(&added, keep, |old| print_stdout(&format!("Deleted {}.\n", old.display())));
            }
            let mut deleted = Vec::new();
            let pruned = rotation.prune(&added, keep, |old| deleted.push(old.display().to_string()));
            // The new backup is complete even if an old one could not be deleted.
            print_json(&to_json(&cluster, &added.path, bytes, &deleted))?;
            pruned
        }
    }
}

/// Describes a new backup as JSON. `deleted` lists the backups that `--keep` has deleted.
fn to_json(cluster: &str, path: &Path, bytes: u64, deleted: &[String]) -> Value {
    json!({ "cluster": cluster, "path": path.to_string_lossy(), "bytes": bytes, "deleted": deleted })
}

fn describe(cluster: &str, directory: &Path, bytes: u64) -> String {
    format!("Backed up cluster {} to {} ({bytes} bytes).\n", escaped(cluster), directory.display())
}

fn verify(path: &Path, output: Output) -> Result<(), Failure> {
    let Summary { cluster_name, taken_unix_s, queues, shards, .. } = if is_stream(path) {
        let (summary, mut reader) = open_stream(path)?;
        reader.try_for_each(|part| part.map(drop)).map_err(|error| Failure::Failed(error.to_string()))?;
        summary
    } else {
        verify_backup(path)?.summary
    };
    let taken_at = taken_unix_s.saturating_mul(1000);
    if output == Output::Json {
        return print_json(
            &json!({ "cluster": cluster_name, "taken_at": taken_at, "queues": queues, "shards": shards }),
        );
    }
    print_stdout(&format!(
        "The backup is intact: cluster {}, taken at {}, with {queues} queues in {shards} shards.\n",
        escaped(&cluster_name),
        format_time(taken_at),
    ));
    Ok(())
}
