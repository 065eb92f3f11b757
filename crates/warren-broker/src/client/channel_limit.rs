//! Enforces the cluster-wide limit on a user's channels.

use std::sync::Arc;

use warren_types::connection::ChannelQuota;

use super::Client;

/// A connection's view of its user's channel count.
#[derive(Default)]
pub(super) struct UserChannels {
    /// The number of this connection's channels that are included in the node's count.
    counted: usize,
    /// The number of channels that the user had on other nodes when the connection was opened.
    on_other_nodes: u64,
    /// The user's channel limit, and the catalogue revision at which it was read.
    limit: Option<u64>,
    revision: Option<u64>,
    /// The quota that was last reported to the protocol layer.
    reported: Option<ChannelQuota>,
}

impl UserChannels {
    pub(super) fn open(&mut self, on_other_nodes: u64) {
        self.on_other_nodes = on_other_nodes;
    }

    /// Returns the number of open channels on this connection.
    pub(super) fn open_count(&self) -> usize {
        self.counted
    }
}

impl Client {
    /// Returns the user's channel quota if it has changed since the last call.
    pub(super) fn changed_channel_quota(&mut self) -> Option<Option<ChannelQuota>> {
        let quota = self.channel_quota();
        (std::mem::replace(&mut self.user_channels.reported, quota) != quota).then_some(quota)
    }

    fn channel_quota(&mut self) -> Option<ChannelQuota> {
        let catalogue = self.caller.broker.catalogue();
        let revision = catalogue.current_revision();
        let known = &mut self.user_channels;
        if known.revision != Some(revision) && self.publisher.is_some() {
            known.revision = Some(revision);
            known.limit = catalogue.read().user_limits(&self.caller.user).max_channels;
        }
        let limit = known.limit?;
        let open_count = self.caller.broker.clients.channels_of(&self.caller.user);
        let others = open_count.saturating_sub(known.counted as u64);
        Some(ChannelQuota { limit, elsewhere: others.saturating_add(known.on_other_nodes) })
    }

    /// Updates this connection's channel count, which counts towards its user's limit.
    pub(super) fn count_channels(&mut self, now: usize) {
        if now != self.user_channels.counted {
            let user = Arc::clone(&self.caller.user);
            self.caller.broker.clients.count_channels(&user, self.user_channels.counted, now);
            self.user_channels.counted = now;
            self.entry.info.lock().channels = u16::try_from(now).unwrap_or(u16::MAX);
            if let Some(publisher) = &mut self.publisher {
                if now == 0 {
                    publisher.channels.close_all_channels();
                }
                self.entry.set_publishing_channels(publisher.publishing(now));
            }
        }
    }
}
