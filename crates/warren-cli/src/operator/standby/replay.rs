//! `warren standby replay`. A replay is not idempotent, so no request is retried. The messages that were not confirmed
//! go to a new file, which can be replayed without duplicating the others.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::{Value, json};
use warren_api::{ReplayRequest, ReplayResult, StandbyStatus, Table, UnshippedMessage};

use super::{PATH, PROGRESS_INTERVAL, Replay};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure};
use crate::operator::pluralize;
use crate::operator::saved::{BATCH_MAX_BYTES, MessageFile, MessageLines, disk_error};

/// The minimum request timeout. It exceeds the 20 s for which a node waits for confirms.
const TIMEOUT_MIN_S: u64 = 30;

struct Replayer {
    api: Api,
    replayed: u64,
    /// The messages that were not replayed.
    remaining: MessageFile,
    /// The number of those messages by virtual host, queue and cause.
    failures: BTreeMap<(String, String, String), u64>,
    /// The error that ended the replay.
    stopped_by: Option<Failure>,
}

pub(super) fn replay(Replay { file, connection }: &Replay) -> Result<(), Failure> {
    // Check every line first, so that a corrupt file changes nothing.
    let total = read(file)?.try_fold(0_u64, |count, line| line.map(|_| count + 1))?;
    let api = connection.api_with_timeout(connection.timeout.max(TIMEOUT_MIN_S))?;
    let state = api.get_as::<StandbyStatus>(PATH)?.state;
    if state != "primary" {
        return Err(Failure::Failed(format!(
            "this cluster's state is {state}; replay the file on the primary"
        )));
    }
    // An unwritable directory must be detected before the first message is sent.
    let remaining = MessageFile::create(remaining_path(file))?;
    let mut replayer = Replayer { api, replayed: 0, remaining, failures: BTreeMap::new(), stopped_by: None };
    let (mut batch, mut batch_bytes, mut printed_at) = (Vec::new(), 0, Instant::now());
    for line in read(file)? {
        let (message, bytes) = line?;
        if batch_bytes + bytes > BATCH_MAX_BYTES {
            replayer.send(std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
        batch.push(message);
        batch_bytes += bytes;
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("replayed {} of {total} messages", replayer.replayed);
            printed_at = Instant::now();
        }
    }
    replayer.send(batch)?;
    let Replayer { replayed, remaining, failures, stopped_by, .. } = replayer;
    for ((vhost, queue, reason), count) in failures {
        let text = format!("queue '{queue}' in vhost '{vhost}': {reason}");
        eprintln!("failed to replay {} to {}", pluralize(count, "message"), escaped(&text));
    }
    let remaining = (replayed < total).then(|| remaining.finish()).transpose()?;
    let result = json!({
        "replayed": replayed,
        "remaining": total.saturating_sub(replayed),
        "remaining_file": remaining.as_ref().map(|(path, _)| path.to_string_lossy()),
    });
    connection
        .print(result, |_: Value| format!("Replayed {replayed} of {}.\n", pluralize(total, "message")))?;
    let Some((path, count)) = remaining else { return Ok(()) };
    let cause = stopped_by.map(|failure| format!(": {failure}")).unwrap_or_default();
    Err(Failure::Failed(format!(
        "failed to replay {}{cause}\nFix the cause, then replay {} instead of the original file.",
        pluralize(count, "message"),
        path.display()
    )))
}

/// Iterates over the messages of a file, each with the length of its line.
fn read(path: &Path) -> Result<impl Iterator<Item = Result<(UnshippedMessage, usize), Failure>>, Failure> {
    // A pipe cannot be read twice.
    if !path.metadata().map_err(|error| disk_error(path, &error))?.is_file() {
        return Err(disk_error(path, &"not a regular file"));
    }
    Ok(MessageLines::open(path, u64::MAX)?.map(move |(number, line)| {
        let invalid =
            |error: &dyn std::fmt::Display| disk_error(path, &format!("invalid line {number}: {error}"));
        let line = line.map_err(|error| invalid(&error))?;
        Ok((serde_json::from_slice(&line).map_err(|error| invalid(&error))?, line.len()))
    }))
}

impl Replayer {
    fn send(&mut self, batch: Vec<UnshippedMessage>) -> Result<(), Failure> {
        if self.stopped_by.is_some() || batch.is_empty() {
            return batch.iter().try_for_each(|message| self.remaining.append(message));
        }
        let request = ReplayRequest { messages: batch.iter().map(without_readable_form).collect() };
        let mut failed: BTreeMap<usize, String> = match self.api.post(&format!("{PATH}/replay"), &request) {
            Ok(ReplayResult { failed }) => failed.into_iter().map(|one| (one.index, one.reason)).collect(),
            // A message that exceeds the size of a request does not stop the others.
            Err(Failure::Refused { status: 400, reason }) => {
                (0..batch.len()).map(|at| (at, warren_api::without_terms(&reason))).collect()
            }
            Err(failure) => {
                self.stopped_by = Some(failure);
                return self.send(batch);
            }
        };
        for (index, message) in batch.into_iter().enumerate() {
            if let Some(reason) = failed.remove(&index) {
                self.remaining.append(&message)?;
                *self.failures.entry((message.vhost, message.queue, reason)).or_default() += 1;
            } else {
                self.replayed += 1;
            }
        }
        Ok(())
    }
}

/// Removes what a node ignores, so that a large message fits a request.
fn without_readable_form(message: &UnshippedMessage) -> UnshippedMessage {
    let mut message = UnshippedMessage { properties: Table::new(), ..message.clone() };
    if message.original.is_some() && message.payload.len() > BATCH_MAX_BYTES {
        (message.payload, message.payload_encoding) = (String::new(), "omitted".to_owned());
    }
    message
}

/// Returns an unused path beside `source`.
fn remaining_path(source: &Path) -> PathBuf {
    let mut paths = (1_u32..).map(|number| source.with_extension(format!("remaining-{number}.jsonl")));
    paths.find(|path| path.symlink_metadata().is_err()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_powershell_saves_it() {
        let line = |queue: &str| {
            json!({ "vhost": "/", "queue": queue, "exchange": "", "routing_key": "", "properties_base64": "",
                "payload": "", "payload_encoding": "string" })
        };
        let text = format!("\u{feff}{}\r\n\r\n{}\r\n", line("grün"), line("b"));
        let file = tempfile::NamedTempFile::new().unwrap();
        for saved in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, saved).unwrap();
            let queues: Vec<_> = read(file.path()).unwrap().map(|line| line.unwrap().0.queue).collect();
            assert_eq!(queues, ["grün", "b"]);
        }
    }
}
