//! The arguments that name one queue, and the paths of its resources.

use clap::Args;

use super::manage::VhostOption;
use super::{Connection, messages};

/// The queue that a command applies to, and the node to send the command to.
#[derive(Debug, Args)]
pub(crate) struct QueueTarget {
    /// The queue's name.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    pub(super) connection: Connection,
}

impl QueueTarget {
    /// Returns the path of one of the queue's resources, such as `groups`.
    pub(super) fn path(&self, resource: &str) -> String {
        format!("{}/{resource}", self.own_path())
    }

    /// Like [`Self::path`], for a resource below `/api/warren`.
    pub(super) fn extension_path(&self, resource: &str) -> String {
        format!("{}/{resource}", messages::path(&self.location, &self.queue))
    }

    pub(super) fn own_path(&self) -> String {
        self.location.path("queues", &self.queue)
    }

    /// Returns the names of the virtual host and of the queue.
    pub(super) fn names(&self) -> (&str, &str) {
        (&self.location.vhost, &self.queue)
    }

    pub(super) fn description(&self) -> String {
        format!("queue '{}' in vhost '{}'", self.queue, self.location.vhost)
    }
}
