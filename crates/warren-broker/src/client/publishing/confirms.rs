//! Tracks publishes that were sent to several hosts. Such a publish is confirmed once all of those hosts have
//! confirmed it. Also keeps the properties that routing has changed, in case the publish must be rerouted.

use std::collections::HashMap;

use bytes::Bytes;
use warren_types::spare::release_spare_entries;
use warren_types::{Message, PublishToken};

use super::sequence::Sequence;

/// The publishes of one connection that more than one host must confirm, or that routing has changed.
#[derive(Debug, Default)]
pub(crate) struct Confirms {
    tracked: HashMap<PublishToken, Outstanding>,
    /// `None` unless the client has asked to stop at the first refusal.
    pub(in crate::client) sequence: Option<Box<Sequence>>,
}

#[derive(Debug)]
struct Outstanding {
    hosts: usize,
    /// The number of hosts that have not reported their queues as deleted.
    hosts_with_queues: usize,
    rejected: bool,
    /// The properties as they were published, if routing has changed them.
    original: Option<Bytes>,
}

/// The state of a publish after one of its hosts has responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Other hosts have not responded yet.
    Wait,
    /// All hosts have confirmed the publish.
    Confirmed,
    /// All hosts have responded, and at least one rejected the publish.
    Rejected,
}

impl Confirms {
    /// Records how many hosts must confirm a publish. The common case of one host and no `original` is not stored.
    pub(crate) fn expect(&mut self, token: PublishToken, hosts: usize, original: Option<Bytes>) {
        if (hosts > 1 || original.is_some()) && token.number != 0 {
            self.tracked
                .insert(token, Outstanding { hosts, hosts_with_queues: hosts, rejected: false, original });
        }
    }

    /// Records that one host's queues were deleted before the publish arrived. Returns whether another host has stored
    /// the publish or may still do so. Otherwise the publish is no longer tracked, and `message` gets its original
    /// properties back.
    pub(crate) fn on_queues_gone(&mut self, token: PublishToken, message: &mut Message) -> bool {
        let Some(outstanding) = self.tracked.get_mut(&token) else { return false };
        outstanding.hosts_with_queues -= 1;
        let is_elsewhere = outstanding.hosts_with_queues > 0;
        if !is_elsewhere && let Some(original) = self.tracked.remove(&token).and_then(|gone| gone.original) {
            message.properties = original;
        }
        is_elsewhere
    }

    /// Records one host's response.
    pub(crate) fn on_host_response(&mut self, token: PublishToken, rejected: bool) -> Verdict {
        let rejected = match self.tracked.get_mut(&token) {
            None => rejected,
            Some(outstanding) => {
                outstanding.hosts -= 1;
                outstanding.rejected |= rejected;
                if outstanding.hosts > 0 {
                    return Verdict::Wait;
                }
                let rejected = outstanding.rejected;
                self.tracked.remove(&token);
                release_spare_entries(&mut self.tracked);
                rejected
            }
        };
        if rejected { Verdict::Rejected } else { Verdict::Confirmed }
    }
}

#[cfg(test)]
mod tests {
    use warren_types::{ChannelNumber, ConnectionId};

    use super::*;

    #[test]
    fn a_publish_is_not_confirmed_if_the_queues_of_all_hosts_were_deleted() {
        let token =
            PublishToken { connection: ConnectionId(1), channel: ChannelNumber(1), opening: 1, number: 7 };
        let mut confirms = Confirms::default();
        confirms.expect(token, 2, None);
        assert!(confirms.on_queues_gone(token, &mut Message::default()));
        assert_eq!(confirms.on_host_response(token, false), Verdict::Wait);
        assert!(!confirms.on_queues_gone(token, &mut Message::default()));
    }

    #[test]
    fn a_publish_to_two_hosts_is_rejected_when_one_of_them_refuses_it() {
        let token =
            PublishToken { connection: ConnectionId(1), channel: ChannelNumber(1), opening: 1, number: 7 };
        let mut confirms = Confirms::default();
        confirms.expect(token, 2, None);
        assert_eq!(confirms.on_host_response(token, true), Verdict::Wait);
        assert_eq!(confirms.on_host_response(token, false), Verdict::Rejected);
        assert_eq!(
            confirms.on_host_response(token, false),
            Verdict::Confirmed,
            "one host is the usual case and is not noted"
        );
    }
}
