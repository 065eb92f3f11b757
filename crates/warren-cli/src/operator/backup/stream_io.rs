//! Connects the stream format to stdout, stdin and files.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, IsTerminal as _, Read};
use std::path::Path;

use warren_types::ShardId;

use super::contents::Summary;
use super::directory::io_error;
use super::download::Download;
use super::stream::{Header, Reader, Writer};
use crate::operator::api::Failure;
use crate::private_file::make_private;
use crate::raw_stdout::RawStdout;

/// The path that stands for stdout or stdin.
pub(super) const STANDARD_STREAM: &str = "-";

pub(super) fn open_stdout() -> Result<RawStdout, Failure> {
    let stdout = RawStdout::open().map_err(write_failure)?;
    if stdout.file().is_terminal() {
        return Err(Failure::Usage(
            "stdout is a terminal; redirect the backup to a pipe or a file".to_owned(),
        ));
    }
    make_private(stdout.file());
    Ok(stdout)
}

/// Writes a backup to stdout, and returns its size in bytes once a pipe's reader or a file's disk has all of it.
pub(super) fn write(download: &Download<'_>, stdout: &RawStdout) -> Result<u64, Failure> {
    let header = Header {
        warren: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_name: download.backup.cluster_name.clone(),
        taken_unix_s: download.taken_unix_s,
        shards: download.backup.shards.clone(),
    };
    let file = stdout.file();
    let mut writer =
        Writer::start(BufWriter::new(file), &header, &download.catalogue()?).map_err(write_failure)?;
    for &shard in &header.shards {
        download.shard(shard, |part| writer.part(shard, part).map_err(write_failure))?;
    }
    let bytes = writer.finish().map_err(write_failure)?;
    if file.metadata().map_err(write_failure)?.is_file() {
        file.sync_all().map_err(write_failure)?;
    }
    stdout.wait_until_read().map_err(write_failure)?;
    Ok(bytes)
}

fn write_failure(error: io::Error) -> Failure {
    Failure::Failed(format!("failed to write the backup to stdout: {error}"))
}

/// Whether a source is stdin, or a file in which a stream may have been saved.
pub(crate) fn is_stream(source: &Path) -> bool {
    source == Path::new(STANDARD_STREAM) || source.metadata().is_ok_and(|found| !found.is_dir())
}

/// Reads the beginning of a stream. The backup is intact only if the reader then returns no error.
pub(crate) fn open_stream(source: &Path) -> Result<(Summary, Reader<Box<dyn Read>>), Failure> {
    let input: Box<dyn Read> = if source != Path::new(STANDARD_STREAM) {
        Box::new(BufReader::new(File::open(source).map_err(io_error(source))?))
    } else if io::stdin().is_terminal() {
        return Err(Failure::Usage(
            "stdin is a terminal; pipe or redirect a backup into the command".to_owned(),
        ));
    } else {
        Box::new(io::stdin().lock())
    };
    let reader = Reader::open(input).map_err(|error| Failure::Failed(error.to_string()))?;
    let Header { cluster_name, taken_unix_s, shards, .. } = reader.header.clone();
    let shards: Vec<ShardId> = shards.into_iter().map(ShardId).collect();
    let summary = Summary::check(cluster_name, taken_unix_s, &reader.catalogue, &shards)
        .map_err(|reason| Failure::Failed(format!("the input is not a complete backup: {reason}")))?;
    Ok((summary, reader))
}
