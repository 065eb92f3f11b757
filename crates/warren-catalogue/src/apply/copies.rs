//! Applies the commands that change the numbers of copies.

use warren_proto::catalogue::{PlacementRecord, QueueCopies};
use warren_types::{AmqpError, QueueHost, ReplyCode};

use super::Effect;
use crate::copies::COPIES_MAX;
use crate::names::amqp_error;
use crate::state::Catalogue;

fn check_copies(copies: u32) -> Result<(), AmqpError> {
    if (1..=COPIES_MAX).contains(&copies) {
        return Ok(());
    }
    let text = format!("the number of replicas must be 1 to {COPIES_MAX}, not {copies}");
    Err(amqp_error(ReplyCode::PreconditionFailed, text))
}

fn changed_if(changed: bool) -> Effect {
    Effect { changed, ..Effect::unchanged() }
}

impl Catalogue {
    pub(super) fn set_copies(&mut self, copies: u32) -> Result<Effect, AmqpError> {
        check_copies(copies)?;
        let differs = self.copies() != copies;
        let cluster = self.cluster.as_mut().filter(|_| differs);
        Ok(changed_if(cluster.map(|cluster| cluster.copies = Some(copies)).is_some()))
    }

    pub(super) fn set_queue_copies(&mut self, wanted: &QueueCopies) -> Result<Effect, AmqpError> {
        check_copies(wanted.copies)?;
        if !self.queue_by_id(wanted.queue).is_some_and(|queue| matches!(queue.host, QueueHost::Shard(_))) {
            return Err(amqp_error(
                ReplyCode::NotFound,
                format!("no durable queue has the id {}", wanted.queue),
            ));
        }
        Ok(changed_if(self.queue_copies.insert(wanted.queue, wanted.clone()).as_ref() != Some(wanted)))
    }

    pub(super) fn approve_older_requests(&mut self) -> Effect {
        changed_if(self.older_requests.take().is_some())
    }

    pub(super) fn record_placement(&mut self, record: &PlacementRecord) -> Effect {
        let cluster = self.cluster.as_mut().filter(|cluster| cluster.placement != *record);
        changed_if(cluster.map(|cluster| cluster.placement.clone_from(record)).is_some())
    }
}
