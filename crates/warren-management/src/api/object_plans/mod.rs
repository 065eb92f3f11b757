//! The plans for deleting and overwriting objects. Each handler here describes a change, and leaves making it to the
//! resource's own handler.

mod access;
mod copies;
mod links;
mod nodes;
mod routes;
mod settings;
mod topology;

use warren_api::list_names;

pub(super) use self::links::parameter_subject;

/// Maximum number of names in one sentence.
const NAMES_MAX: usize = 5;

/// Formats a number with its noun, such as `2 queues`.
fn plural<N: TryInto<u64>>(count: N, noun: &str) -> String {
    let count = count.try_into().unwrap_or(u64::MAX);
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats the first names with their noun, such as `queues 'a', 'b'`.
fn named(noun: &str, names: &[String]) -> String {
    let listed = list_names(names.iter().take(NAMES_MAX).map(String::as_str), names.len() as u64);
    format!("{noun}{} {listed}", if names.len() == 1 { "" } else { "s" })
}
