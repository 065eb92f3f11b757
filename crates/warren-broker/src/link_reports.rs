//! Makes the status reports of this node's shovels and federation links available to operators on any node.
//! The link runner lives in a crate that depends on this one, so it registers a callback here.

use std::sync::{Arc, OnceLock};

/// A callback that returns the status reports, one JSON document per link.
pub type LinkReporter = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Holds the callback that produces link reports. Unset until the links start.
#[derive(Default)]
pub(crate) struct LinkReports(OnceLock<LinkReporter>);

impl LinkReports {
    /// Registers the callback. Only the first call has an effect.
    pub(crate) fn register(&self, reporter: LinkReporter) {
        self.0.get_or_init(|| reporter);
    }

    pub(crate) fn reports(&self) -> Vec<String> {
        self.0.get().map(|reporter| reporter()).unwrap_or_default()
    }
}
