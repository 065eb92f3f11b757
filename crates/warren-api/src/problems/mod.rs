//! The list of a cluster's problems: their kinds, the rules that detect them, and their texts.
//!
//! The rules are pure functions from facts to [`Findings`]. Nodes collect the facts.

mod clients;
mod cluster;
mod copies;
mod findings;
pub mod kinds;
mod objects;
mod report;
mod standby;
#[cfg(test)]
mod tests;
mod zones;

pub use self::clients::{ClientName, ConsumerFacts, Prefetch, Receiver, UnroutableFacts, shortened_name};
pub use self::cluster::{ClusterFacts, HistoryDrops, is_majority_lost};
pub use self::copies::{CopyProblem, Shortage};
pub(crate) use self::findings::count;
pub use self::findings::{Finding, Findings};
pub use self::kinds::{Kind, Severity};
pub use self::objects::{CERTIFICATE_WARNING_DAYS, DeadLetterTarget, QueueFacts};
pub use self::report::{Audience, Problem, report};
pub use self::standby::format_millis;
