//! Detaches the links of deleted queues. A client that deletes a queue itself gets the management response first,
//! because blocking clients raise an error for any detach that arrives while they wait for a response.

use std::time::Duration;

use bytes::BytesMut;
use warren_types::SubscriptionId;

use super::Machine;
use super::job::Continuation;

/// How long after that response the detaches follow.
const DETACH_DELAY: Duration = Duration::from_millis(200);

/// A link whose queue was deleted.
#[derive(Debug)]
pub(super) enum Deletion {
    Publisher(u32),
    Consumer(SubscriptionId),
}

impl Machine {
    pub(super) fn deletions_deadline(&self) -> Option<Duration> {
        self.context.last_queue_deletion.filter(|_| !self.deletions.is_empty()).map(|at| at + DETACH_DELAY)
    }

    pub(super) fn report_deletions(&mut self, out: &mut BytesMut) {
        if self.deletions.is_empty()
            || self.deletions_deadline().is_some_and(|at| at > self.context.now)
            || self
                .sessions
                .values()
                .any(|session| matches!(&session.in_flight, Some(Continuation::Manage(call)) if call.deletes_queue))
        {
            return;
        }
        for deletion in std::mem::take(&mut self.deletions) {
            let found = self.sessions.values_mut().find_map(|session| {
                let handle = match deletion {
                    Deletion::Publisher(link_id) => session.publisher_handle(link_id),
                    Deletion::Consumer(subscription) => session.consumer_handle(subscription),
                };
                handle.zip(Some(session))
            });
            if let Some((handle, session)) = found {
                session.on_queue_deleted(handle, &mut self.context, out);
                let channel = session.channel;
                self.advance(channel, out);
            }
        }
    }
}
