//! Chooses the names of a benchmark's queues, so that it never deletes or drains a queue that it did not create.

use std::hash::{BuildHasher as _, RandomState};

use crate::error::BenchError;

/// The start of every name that the user has not chosen.
pub(crate) const DEFAULT_PREFIX: &str = "bench";

/// Appends a suffix that differs for each run.
pub(crate) fn with_random_suffix(name: &str) -> String {
    // The standard library seeds this hasher from the operating system.
    format!("{name}-{:012x}", RandomState::new().hash_one(()) >> 16)
}

/// Returns the error for an existing `object`, such as `queue 'q'`, that a run would replace.
pub(crate) fn already_exists(object: &str, option: &str) -> BenchError {
    BenchError::Usage(format!(
        "{object} already exists; choose another name with {option}, or add --force to let the benchmark delete it"
    ))
}

/// Returns the error for an existing queue that a run would drain or fill.
pub(crate) fn not_created(queue: &str) -> BenchError {
    BenchError::Usage(format!(
        "queue '{queue}' was not created by a run with --publish-only or --keep; choose another name with \
         --queue-prefix, or add --force to use it anyway"
    ))
}
