//! The limit on a user's channels, over all nodes.

use std::sync::Arc;

use super::Client;
use super::channel_counts::Counted;

/// A user's limit on channels and how much of it others use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelQuota {
    /// Most channels of the user.
    pub limit: u64,
    /// The user's channels on other connections.
    pub elsewhere: u64,
}

/// What a connection knows of its user's channels.
#[derive(Default)]
pub(super) struct UserChannels {
    /// Channels of this connection that the node has counted.
    counted: usize,
    /// The user's channels on other nodes when the connection was opened.
    on_other_nodes: u64,
    /// The user's channel limit, and the catalogue revision at which it was read.
    limit: Option<u64>,
    revision: Option<u64>,
}

impl UserChannels {
    pub(super) fn open(&mut self, on_other_nodes: u64) {
        self.on_other_nodes = on_other_nodes;
    }

    /// The connection's open channels.
    pub(super) fn here(&self) -> usize {
        self.counted
    }
}

impl Client {
    /// The user's limit on channels, if there is one.
    pub fn channel_quota(&mut self) -> Option<ChannelQuota> {
        let catalogue = self.caller.broker.catalogue();
        let revision = catalogue.current_revision();
        let known = &mut self.user_channels;
        if known.revision != Some(revision) && self.publisher.is_some() {
            known.revision = Some(revision);
            known.limit = catalogue.read().user_limits(&self.caller.user).max_channels;
        }
        let limit = known.limit?;
        let here = self.caller.broker.clients().channels_of(&self.caller.user);
        let others = here.saturating_sub(known.counted as u64);
        Some(ChannelQuota { limit, elsewhere: others.saturating_add(known.on_other_nodes) })
    }

    /// Updates the number of this connection's channels, which count for its user.
    pub fn count_channels(&mut self, now: usize) {
        if now != self.user_channels.counted {
            let user = Arc::clone(&self.caller.user);
            self.caller.broker.clients().count_channels(&user, self.user_channels.counted, now);
            self.user_channels.counted = now;
            if let Some(publisher) = &mut self.publisher {
                if now == 0 {
                    publisher.channels = Counted::default();
                }
                self.entry.note_publishing(publisher.publishing(now));
            }
        }
    }
}
