//! `warren queues export`. A page changes nothing and its cursor is valid on any leader, so every request is retried.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use warren_api::{ExportFingerprint, ExportRequest, ExportSummary};

use super::file::{MessageFile, UNFINISHED};
use super::{STANDARD_STREAM, connect, disk_error, explain};
use crate::escape::{escape_json, escaped};
use crate::operator::api::{Api, Failure};
use crate::operator::batches::{ProgressBar, interruptible, is_interrupted, retry};
use crate::operator::pluralize;
use crate::operator::queue_target::QueueTarget;
use crate::private_file::make_private;
use crate::raw_stdout::RawStdout;

const LINE_END: &str = "}\n";

/// The arguments of `warren queues export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// Export only messages that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Ignore case in --search.
    #[arg(long, short, requires = "search")]
    ignore_case: bool,
    /// Start at this position, as shown by `warren browse`, or at this offset of a stream [default: the first message]
    #[arg(long, value_name = "POSITION", value_parser = clap::value_parser!(u64).range(..1 << 53))]
    from: Option<u64>,
    /// Maximum number of messages to export [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(..1 << 53))]
    count: Option<u64>,
    #[command(flatten)]
    target: QueueTarget,
    /// A new file, which gets one JSON object per message, or - for stdout.
    #[arg(help_heading = None::<&str>)]
    file: PathBuf,
}

/// Runs `warren queues export`.
pub(crate) fn export(arguments: &ExportArguments) -> Result<(), Failure> {
    let ExportArguments { target, file, .. } = arguments;
    let mut output = Output::open(file)?;
    interruptible(|| {
        let downloaded = connect(target).and_then(|api| download(&api, arguments, &mut output));
        let count = downloaded.inspect_err(|_| output.mark_unfinished())?;
        let summary =
            format!("Exported {} from {}", pluralize(count, "message"), escaped(&target.description()));
        match output {
            Output::File(file) => {
                let (path, _) = file.finish()?;
                let result = json!({ "file": path.to_string_lossy(), "messages": count });
                target.connection.print(result, |_: Value| format!("{summary} to {}.\n", path.display()))
            }
            Output::Stream(stream, held) => {
                stream
                    .file()
                    .write_all(&held)
                    .and_then(|()| finish_stream(&stream))
                    .map_err(write_failure)?;
                eprintln!("{summary}.");
                Ok(())
            }
        }
    })
}

/// Writes all pages, and returns the number of messages.
fn download(api: &Api, arguments: &ExportArguments, output: &mut Output) -> Result<u64, Failure> {
    let ExportArguments { search, ignore_case, from, count, target, .. } = arguments;
    let (path, search, ignore_case) = (target.extension_path("export"), search.clone(), Some(*ignore_case));
    let mut request = ExportRequest { cursor: None, from: *from, count: *count, search, ignore_case };
    let (mut exported, mut examined, mut total) = (0, 0, None);
    let (mut scheduled, mut bar) = (Scheduled::default(), ProgressBar::new(output.is_terminal()));
    loop {
        if is_interrupted() {
            return Err(Failure::Failed("cancelled: the export is incomplete".to_owned()));
        }
        let body = json!(request).to_string();
        let page = retry(api, || api.post_bytes(&path, &[], body.as_bytes()));
        let (lines, summary) = split_page(page.map_err(|failure| explain(api, target, failure))?)?;
        let (lines, messages) = scheduled.remove_duplicates(lines, &summary);
        output.write(lines, messages)?;
        (exported, examined, total) =
            (exported + messages, examined + summary.examined, total.or(summary.total));
        bar.update(examined, total, &format!("exported {}", pluralize(exported, "message")));
        (request.cursor, request.count) = (summary.next, count.map(|count| count.saturating_sub(exported)));
        if request.cursor.is_none() || request.count == Some(0) {
            break;
        }
    }
    drop(bar);
    let is_whole = from.is_none() && count.is_none() && request.search.is_none();
    if let Some(gone) =
        total.and_then(|total| total.checked_sub(exported)).filter(|gone| is_whole && *gone > 0)
    {
        eprintln!(
            "note: {} left the queue, or moved within it, before being read",
            pluralize(gone, "message")
        );
    }
    Ok(exported)
}

/// Splits a page into its messages and its last line.
fn split_page(mut page: Vec<u8>) -> Result<(Vec<u8>, ExportSummary), Failure> {
    let start = page.trim_ascii_end().iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    // Lenient parsing could mistake another response for the last page.
    let summary = serde_json::from_slice(&page.split_off(start));
    Ok((page, summary.map_err(|error| Failure::InvalidResponse(error.to_string()))?))
}

/// The scheduled messages that have been exported. One that becomes due during the export is read a second time.
#[derive(Default)]
struct Scheduled {
    /// Sorted once `matched` is used.
    exported: Vec<ExportFingerprint>,
    /// For each hash that has become due, the number of its entries in `exported` that were found again.
    matched: BTreeMap<u64, usize>,
}

impl Scheduled {
    /// Returns a page's lines that have not been exported yet, and their number.
    fn remove_duplicates(&mut self, lines: Vec<u8>, summary: &ExportSummary) -> (Vec<u8>, u64) {
        self.exported.extend_from_slice(&summary.scheduled);
        if summary.became_due.is_empty() {
            return (lines, summary.messages);
        }
        if self.matched.is_empty() {
            self.exported.sort_unstable();
        }
        let (mut kept, mut count, mut rest) = (Vec::new(), 0, lines.as_slice());
        for due in &summary.became_due {
            let start = kept.len();
            let _infallible = io::BufRead::read_until(&mut rest, b'\n', &mut kept);
            if self.take(*due) {
                kept.truncate(start);
            } else {
                count += 1;
            }
        }
        (kept, count)
    }

    fn take(&mut self, due: ExportFingerprint) -> bool {
        let matched = self.matched.entry(due.hash).or_default();
        let index = self.exported.partition_point(|known| known.hash < due.hash) + *matched;
        let is_known = self.exported.get(index).is_some_and(|known| known.hash == due.hash && *known <= due);
        *matched += usize::from(is_known);
        is_known
    }
}

enum Output {
    File(MessageFile),
    /// Stdout, a named pipe or a device, and the end of the last line. That is held back, so that the output of a killed
    /// export ends with an incomplete line.
    Stream(RawStdout, Vec<u8>),
}

impl Output {
    fn open(path: &Path) -> Result<Self, Failure> {
        if [STANDARD_STREAM, "/dev/stdout"].map(Path::new).contains(&path) {
            let stdout = RawStdout::open().map_err(write_failure)?;
            make_private(stdout.file());
            return Ok(Self::Stream(stdout, Vec::new()));
        }
        if !path
            .metadata()
            .is_ok_and(|found| found.file_type().is_fifo() || found.file_type().is_char_device())
        {
            return MessageFile::create(path.to_owned()).map(Self::File);
        }
        let stream = OpenOptions::new().write(true).open(path).and_then(RawStdout::of);
        stream.map(|stream| Self::Stream(stream, Vec::new())).map_err(|error| disk_error(path, &error))
    }

    fn is_terminal(&self) -> bool {
        matches!(self, Self::Stream(stream, _) if stream.file().is_terminal())
    }

    fn write(&mut self, mut lines: Vec<u8>, count: u64) -> Result<(), Failure> {
        match self {
            Self::File(file) => file.append_lines(lines, count),
            Self::Stream(stream, _) if stream.file().is_terminal() => stream
                .file()
                .write_all(escape_json(&String::from_utf8_lossy(&lines)).as_bytes())
                .map_err(write_failure),
            Self::Stream(..) if lines.is_empty() => Ok(()),
            Self::Stream(stream, held) => {
                let end = lines.split_off(lines.len().saturating_sub(LINE_END.len()));
                lines.splice(..0, std::mem::replace(held, end));
                stream.file().write_all(&lines).map_err(write_failure)
            }
        }
    }

    /// Makes an import of the output fail at its end, because a pipe's reader does not see this command's exit code.
    fn mark_unfinished(&self) {
        if let Self::Stream(stream, held) = self
            && !self.is_terminal()
        {
            let _closed = stream.file().write_all(&[held.as_slice(), UNFINISHED].concat());
        }
    }
}

/// Waits until a pipe's reader or a file's disk has everything.
fn finish_stream(stream: &RawStdout) -> io::Result<()> {
    if stream.file().metadata()?.is_file() {
        stream.file().sync_all()?;
    }
    stream.wait_until_read()
}

fn write_failure(error: io::Error) -> Failure {
    Failure::Failed(format!("failed to write the export: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(scheduled: &[(u64, u64)], became_due: &[(u64, u64)]) -> ExportSummary {
        let list = |list: &[(u64, u64)]| {
            list.iter().map(|&(hash, due_at)| ExportFingerprint { hash, due_at }).collect()
        };
        let messages = (scheduled.len() + became_due.len()) as u64;
        let (scheduled, became_due) = (list(scheduled), list(became_due));
        ExportSummary { messages, examined: 0, total: None, next: None, scheduled, became_due }
    }

    #[test]
    fn a_message_that_becomes_due_is_dropped_only_if_it_was_exported() {
        let mut scheduled = Scheduled::default();
        let first = summary(&[(7, 90), (7, 10), (3, 10)], &[]);
        assert_eq!(scheduled.remove_duplicates(b"a\na\nb\n".into(), &first), (b"a\na\nb\n".into(), 3));
        // One of the exported twins is not due yet, so the second twin in this page is a third one.
        let second = summary(&[], &[(7, 50), (5, 50), (7, 50), (3, 50)]);
        assert_eq!(scheduled.remove_duplicates(b"a\nc\na\nb\n".into(), &second), (b"c\na\n".into(), 2));
    }

    #[test]
    fn a_stream_ends_with_an_incomplete_line_after_each_page() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut output = Output::Stream(RawStdout::of(file.reopen().unwrap()).unwrap(), Vec::new());
        for (page, written) in [("{1}\n{2}\n", "{1}\n{2"), ("", "{1}\n{2"), ("{3}\n", "{1}\n{2}\n{3")] {
            output.write(page.into(), 0).unwrap();
            assert_eq!(std::fs::read_to_string(file.path()).unwrap(), written);
        }
    }

    #[test]
    fn a_response_without_a_summary_is_not_the_last_page() {
        for page in ["", "{}\n", "<html>", "{\"vhost\":\"/\"}\n{\"messages\":1,"] {
            assert!(split_page(page.into()).is_err(), "{page}");
        }
    }
}
