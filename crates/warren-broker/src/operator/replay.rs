//! Implements [`Replay`]. Messages bypass routing, so that they keep their exchange and routing key and reach no
//! queue that already has them.

use std::time::Duration;

use async_trait::async_trait;
use warren_types::{QueueHost, SessionPublish};

use super::Operator;
use super::admin::{Replay, ReplayMessage};
use super::clients::{check_not_locked, checked_size};
use crate::clock;
use crate::connections::registry::Outcome;
use crate::publishing::publisher::InternalPublisher;
use crate::queues::internal::check_not_internal;

/// How long to wait for the confirms of one request. It covers a leader election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
const UNCONFIRMED: &str = "timed out waiting for a confirm; the message may still be stored";
const QUEUE_MISSING: &str = "the queue does not exist";

#[async_trait]
impl Replay for Operator {
    async fn replay(&self, messages: Vec<ReplayMessage>) -> Vec<(usize, String)> {
        let (mut failed, mut indexes, mut publishes) = (Vec::new(), Vec::new(), Vec::new());
        for (index, message) in messages.into_iter().enumerate() {
            match self.prepare_replay(message) {
                Ok(publish) => {
                    indexes.push(index);
                    publishes.push(vec![publish]);
                }
                Err(reason) => failed.push((index, reason)),
            }
        }
        let outcomes =
            InternalPublisher::new(&self.broker.sessions).publish(publishes, CONFIRM_TIMEOUT).await;
        for (index, outcome) in indexes.into_iter().zip(outcomes) {
            let reason = match outcome {
                Some(Outcome::Stored) => continue,
                Some(Outcome::Refused) => "the queue rejected the message; check its length limits",
                Some(Outcome::QueueGone) => QUEUE_MISSING,
                None => UNCONFIRMED,
            };
            failed.push((index, reason.to_owned()));
        }
        failed.sort();
        failed
    }
}

impl Operator {
    /// Checks a saved message and its queue, and builds the publish.
    fn prepare_replay(&self, saved: ReplayMessage) -> Result<(QueueHost, SessionPublish), String> {
        let ReplayMessage { vhost, queue, mut message, due_at } = saved;
        self.broker.check_admitting().map_err(|error| error.text)?;
        let spec = self.find(&vhost, &queue).map_err(|_| QUEUE_MISSING)?;
        check_not_locked(&spec).map_err(|error| error.to_string())?;
        check_not_internal(&vhost, &queue).map_err(|error| error.to_string())?;
        warren_message::check(&message.properties).map_err(|_| "the message's properties are malformed")?;
        message.body = checked_size(&self.broker, message.body).map_err(|error| error.to_string())?;
        if self.broker.alarms.blocks(spec.host) {
            return Err("publishers are blocked by an alarm".to_owned());
        }
        let delay_ms = due_at.map_or(0, |due| due.0.saturating_sub(clock::now().0));
        let delay_ms = u32::try_from(delay_ms).unwrap_or(u32::MAX);
        Ok((
            spec.host,
            SessionPublish { queues: vec![spec.id], message, delay_ms, ..SessionPublish::default() },
        ))
    }
}
