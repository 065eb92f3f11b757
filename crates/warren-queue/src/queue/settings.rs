//! A queue's settings, from its arguments and policies.

use std::ops::Deref;
use std::sync::Arc;

use warren_types::QueueSettings;

/// The settings as they were last read from the catalogue.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    current: Arc<QueueSettings>,
    is_known: bool,
    revision: u64,
}

impl Settings {
    pub(super) fn replace(&mut self, settings: Arc<QueueSettings>) {
        (self.current, self.is_known) = (settings, true);
    }

    /// Whether the catalogue had the queue. Until it does, the settings are the defaults.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known
    }

    /// The catalogue's revision at which the settings were read.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn set_revision(&mut self, revision: u64) {
        self.revision = revision;
    }
}

impl Deref for Settings {
    type Target = Arc<QueueSettings>;

    fn deref(&self) -> &Self::Target {
        &self.current
    }
}
