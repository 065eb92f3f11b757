//! Files of saved messages, which have one [`warren_api::UnshippedMessage`] per line, and the commands that export and
//! import a queue. This crate is not optimized, so those commands only copy lines, and the node converts them.

mod export;
mod file;
mod import;
mod lines;

use std::path::Path;

pub(super) use self::export::{ExportArguments, export};
pub(super) use self::file::MessageFile;
pub(super) use self::import::{ImportArguments, import};
pub(super) use self::lines::MessageLines;
use super::api::{Api, Failure};
use super::queue_target::QueueTarget;

/// The size at which a request is sent. Nodes handle only two larger bodies at a time, and nginx refuses them by default.
pub(super) const BATCH_MAX_BYTES: usize = 900 << 10;
/// The minimum request timeout. It exceeds the time for which a node waits for a queue's leader and for confirms.
const TIMEOUT_MIN_S: u64 = 60;
/// The path that stands for stdout or stdin.
const STANDARD_STREAM: &str = "-";

pub(super) fn disk_error(path: &Path, reason: &dyn std::fmt::Display) -> Failure {
    Failure::Disk { path: path.display().to_string(), reason: reason.to_string() }
}

fn connect(target: &QueueTarget) -> Result<Api, Failure> {
    target.connection.api_with_timeout(target.connection.timeout.max(TIMEOUT_MIN_S))
}

/// Distinguishes a missing queue from a node that lacks the route.
fn explain(api: &Api, target: &QueueTarget, failure: Failure) -> Failure {
    if matches!(failure, Failure::NotFound { .. }) && api.get(&target.own_path()).is_ok() {
        return Failure::Failed("this command requires a node of release 0.5.0 or later".to_owned());
    }
    failure
}
