//! Saves a fenced cluster's unshipped messages, or all messages of a held one, to a file.

use std::path::PathBuf;
use std::time::Instant;
use std::time::SystemTime;

use serde_json::{Value, json};
use warren_api::UnshippedPage;
use warren_types::dates::DateFormat;

use super::long_call::retry;
use super::{Export, PATH, PROGRESS_INTERVAL};
use crate::operator::api::{Api, Failure, encode};
use crate::operator::pluralize;
use crate::operator::saved::MessageFile;

/// Runs `warren standby export`.
pub(super) fn export(Export { file, connection }: &Export) -> Result<(), Failure> {
    let (api, mut file) = (connection.api()?, MessageFile::create(file.clone())?);
    download(&api, &mut file)?;
    let (path, count) = file.finish()?;
    connection.print(json!({ "file": path.to_string_lossy(), "messages": count }), |_: Value| {
        format!("Saved {} to {}.\n", pluralize(count, "message"), path.display())
    })
}

/// Returns a file name with the current time.
pub(super) fn default_path() -> PathBuf {
    format!("warren-unshipped-{}.jsonl", DateFormat::FileName.format(SystemTime::now())).into()
}

/// Writes all unshipped messages of a fenced or held cluster to `file`.
pub(super) fn download(api: &Api, file: &mut MessageFile) -> Result<(), Failure> {
    let (mut path, mut printed_at) = (format!("{PATH}/unshipped"), Instant::now());
    loop {
        // Lenient parsing could mistake another response for the last page, and the messages would then be discarded.
        let page: UnshippedPage = serde_json::from_value(retry(|| api.get(&path))?)
            .map_err(|error| Failure::InvalidResponse(error.to_string()))?;
        page.messages.iter().try_for_each(|message| file.append(message))?;
        let Some(cursor) = page.next else { return Ok(()) };
        path = format!("{PATH}/unshipped?cursor={}", encode(&cursor));
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("downloaded {}", pluralize(file.count(), "unshipped message"));
            printed_at = Instant::now();
        }
    }
}
