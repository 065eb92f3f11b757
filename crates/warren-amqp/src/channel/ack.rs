//! `basic.ack`, `basic.reject` and `basic.nack` settle deliveries, and `basic.recover` requeues them all
//! (0-9-1 §1.8.3.13 to 1.8.3.16, and RabbitMQ's nack).

use amq_protocol::protocol::{AMQPClass, basic};
use warren_types::{DeliveryRef, ReplyCode};

use super::ledger::AckScope;
use super::{Channel, Context, Expected, Mode};
use crate::action::Action;
use crate::error::{Fault, MethodId};
use crate::frame;
use warren_types::request::Settlement;
use warren_types::request::{Recover, Request};

/// `basic.ack`, `basic.reject` or `basic.nack`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settle {
    pub(crate) id: MethodId,
    pub(crate) scope: AckScope,
    pub(crate) outcome: Settlement,
}

impl Channel {
    /// Appends the settled deliveries to `settled`. In a transaction, buffers them until the commit instead.
    ///
    /// # Errors
    /// Returns a 406 error if the tag is not outstanding. In that case, nothing is settled.
    pub(crate) fn on_settle(
        &mut self,
        settle: Settle,
        settled: &mut Vec<DeliveryRef>,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        let Settle { id, scope, outcome } = settle;
        if let Mode::Transactional(transaction) = &mut self.mode {
            let tags = self
                .ledger
                .settle_in_transaction(scope)
                .map_err(|cause| Fault::new(ReplyCode::PreconditionFailed, cause.to_string(), id))?;
            return transaction.settle(outcome, tags, id, context);
        }
        self.ledger
            .settle(scope, |source| settled.push(source))
            .map_err(|cause| Fault::new(ReplyCode::PreconditionFailed, cause.to_string(), id))?;
        self.deliver_waiting(context);
        Ok(())
    }

    /// Handles `basic.recover`, and `basic.recover-async`, which has no response.
    pub(super) fn on_recover(&mut self, id: MethodId, requeue: bool, answer: bool) -> Result<Action, Fault> {
        if !requeue {
            return Err(Fault::new(ReplyCode::NotImplemented, "requeue=false", id));
        }
        let mut deliveries = Vec::new();
        // This cannot fail, because the scope does not refer to a specific tag.
        self.ledger.settle(AckScope::AllOutstanding, |source| deliveries.push(source)).unwrap_or_default();
        Ok(self.start_request(id, !answer, Expected::Recovered, Request::Recover(Recover { deliveries })))
    }

    /// Completes a `basic.recover`. The channel now holds no deliveries, so waiting ones can be written.
    pub(super) fn complete_recover(&mut self, no_wait: bool, context: &mut Context<'_>) {
        if !no_wait {
            let ok = AMQPClass::Basic(basic::AMQPMethod::RecoverOk(basic::RecoverOk {}));
            frame::method(self.number, ok, context.out);
        }
        self.deliver_waiting(context);
    }
}
