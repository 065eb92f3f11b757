//! `warren queues import`. An import is not idempotent, so no request is retried. Only one is in flight, which keeps the
//! order, and lets the command name the line at which it has stopped.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use warren_api::QueueImportResult;

use super::{BATCH_MAX_BYTES, MessageLines, connect, explain};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure};
use crate::operator::batches::{ProgressBar, interruptible, is_interrupted};
use crate::operator::pluralize;
use crate::operator::queue_target::QueueTarget;

/// A node closes a connection after some minutes. If that met a request, its outcome would be unknown.
const HEADERS: [(&str, &str); 2] = [("content-type", "application/x-ndjson"), ("connection", "close")];

/// The arguments of `warren queues import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// Start at this line, to continue an import that has stopped there.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    from_line: u64,
    #[command(flatten)]
    target: QueueTarget,
    /// A file written by `warren queues export`, or - for stdin.
    #[arg(help_heading = None::<&str>)]
    file: PathBuf,
}

struct Importer<'a> {
    api: &'a Api,
    path: String,
    /// The lines that have been read and not imported.
    batch: Vec<u8>,
    /// The number of each of these lines, and its size in `batch`.
    batch_lines: Vec<(u64, usize)>,
    imported: u64,
    bar: ProgressBar,
}

/// Where and why an import has stopped. All earlier lines are imported.
struct Stop {
    line: u64,
    /// The last line that may be imported nevertheless.
    uncertain_until: Option<u64>,
    failure: Failure,
}

/// Runs `warren queues import`.
pub(crate) fn import(ImportArguments { from_line, target, file }: &ImportArguments) -> Result<(), Failure> {
    let (api, path) = (connect(target)?, target.extension_path("import"));
    // An empty request checks the queue and the permission, even if the file is empty too.
    let limit = post(&api, &path, &[]).map_err(|failure| explain(&api, target, failure))?.request_max_bytes;
    let mut lines = MessageLines::open(file, limit.saturating_sub(1))?;
    interruptible(|| {
        let (batch, batch_lines, bar) = (Vec::new(), Vec::new(), ProgressBar::new(false));
        let mut importer = Importer { api: &api, path, batch, batch_lines, imported: 0, bar };
        let stop = importer.run(&mut lines, *from_line).err();
        let imported = importer.imported;
        drop(importer);
        if stop.is_none() && *from_line > lines.lines_read() + 1 {
            let length = pluralize(lines.lines_read(), "line");
            return Err(Failure::Usage(format!(
                "invalid --from-line {from_line}: the input has only {length}"
            )));
        }
        let result = json!({
            "imported": imported,
            "stopped_at_line": stop.as_ref().map(|stop| stop.line),
            "uncertain_until_line": stop.as_ref().and_then(|stop| stop.uncertain_until),
        });
        let queue = escaped(&target.description());
        // This comes first, because the process exits if stdout fails.
        if let Some(stop) = &stop {
            eprintln!("{}", stop.describe());
            if lines.progress().1.is_none() {
                eprintln!(
                    "note: that needs the same input, and a new export may number its lines differently"
                );
            }
        }
        target.connection.print(result, |_: Value| {
            format!("Imported {} into {queue}.\n", pluralize(imported, "message"))
        })?;
        stop.map_or(Ok(()), |stop| Err(stop.failure))
    })
}

impl Importer<'_> {
    fn run(&mut self, lines: &mut MessageLines, from_line: u64) -> Result<(), Stop> {
        while let Some((number, line)) = lines.next() {
            let mut line = match line {
                Ok(_) if number < from_line => continue,
                Ok(line) => line,
                Err(error) => {
                    self.send(lines)?;
                    let failure = Failure::Failed(format!("failed to read line {number}: {error}"));
                    return Err(Stop::at(number.max(from_line), failure));
                }
            };
            line.push(b'\n');
            if self.batch.len() + line.len() > BATCH_MAX_BYTES {
                self.send(lines)?;
            }
            self.batch_lines.push((number, line.len()));
            if self.batch.is_empty() {
                self.batch = line;
            } else {
                self.batch.append(&mut line);
            }
            if self.batch.len() >= BATCH_MAX_BYTES || lines.is_idle() {
                self.send(lines)?;
            }
        }
        self.send(lines)?;
        // Ctrl-C also ends the writer of a pipe, which looks like the end of the input.
        let is_cut_short = is_interrupted() && lines.progress().1.is_none();
        if is_cut_short { Err(Stop::cancelled(from_line.max(lines.lines_read() + 1))) } else { Ok(()) }
    }

    /// Imports the batch. A node may take only a part of it at a time.
    fn send(&mut self, lines: &MessageLines) -> Result<(), Stop> {
        while let Some(&(first, _)) = self.batch_lines.first() {
            if is_interrupted() {
                return Err(Stop::cancelled(first));
            }
            let result = post(self.api, &self.path, &self.batch).map_err(|failure| {
                let last = self.batch_lines.last().map(|(number, _)| *number);
                Stop { line: first, uncertain_until: last.filter(|_| may_have_arrived(&failure)), failure }
            })?;
            let count = usize::try_from(result.imported).unwrap_or(usize::MAX).min(self.batch_lines.len());
            let bytes: usize = self.batch_lines.drain(..count).map(|(_, bytes)| bytes).sum();
            self.batch = self.batch.split_off(bytes);
            self.imported += count as u64;
            let (done, total) = lines.progress();
            self.bar.update(done, total, &format!("imported {}", pluralize(self.imported, "message")));
            let Some(&(line, _)) = self.batch_lines.first() else { break };
            let reason =
                result.stopped.or_else(|| (count == 0).then(|| "the node did not take it".to_owned()));
            if let Some(reason) = reason {
                let uncertain =
                    self.batch_lines.iter().take(usize::try_from(result.uncertain).unwrap_or(usize::MAX));
                let failure = Failure::Failed(format!("failed to import line {line}: {reason}"));
                return Err(Stop {
                    line,
                    uncertain_until: uncertain.map(|(number, _)| *number).next_back(),
                    failure,
                });
            }
        }
        Ok(())
    }
}

impl Stop {
    fn at(line: u64, failure: Failure) -> Self {
        Self { line, uncertain_until: None, failure }
    }

    fn cancelled(line: u64) -> Self {
        Self::at(line, Failure::Failed("cancelled".to_owned()))
    }

    fn describe(&self) -> String {
        let line = self.line;
        match self.uncertain_until {
            None => format!(
                "stopped at line {line}; all earlier lines are imported. To continue, add --from-line {line}"
            ),
            Some(last) => format!(
                "stopped at line {line}; all earlier lines are imported, and lines {line} to {last} may be. To continue, \
                 add --from-line {line}, which can duplicate these messages"
            ),
        }
    }
}

fn post(api: &Api, path: &str, lines: &[u8]) -> Result<QueueImportResult, Failure> {
    let response = api.post_bytes(path, &HEADERS, lines)?;
    serde_json::from_slice(&response).map_err(|error| Failure::InvalidResponse(error.to_string()))
}

/// Whether a request that has failed may have reached the queue. A node refuses a request only before any effect.
fn may_have_arrived(failure: &Failure) -> bool {
    !(matches!(
        failure,
        Failure::NotFound { .. } | Failure::AccessDenied(_) | Failure::Refused { status: ..500, .. }
    ) || matches!(failure, Failure::Unreachable { reason, .. } if reason.to_lowercase().contains("connection refused")))
}
