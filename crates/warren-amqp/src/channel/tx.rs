//! A channel's transaction: publishes and settlements that are buffered until the commit (0-9-1 §1.9).

use amq_protocol::protocol::{AMQPClass, tx};
use warren_types::ReplyCode;

use super::{Channel, Context, Expected, Mode};
use crate::action::Action;
use crate::error::{Fault, MethodId};
use crate::frame;
use warren_types::request::Settlement;
use warren_types::request::{Request, TxCommit, TxPublish};

/// The overhead in bytes that is charged for each buffered publish or settlement. It covers the entry in the
/// transaction and the route in the broker.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

/// The publishes and settlements since `tx.select` or the last commit or rollback.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    publishes: Vec<TxPublish>,
    settlements: Vec<(Settlement, Vec<u64>)>,
    bytes: u64,
    /// Tags that the previous transaction settled, while its commit is in flight.
    committing: Vec<u64>,
}

impl Transaction {
    /// Returns the numbers of buffered publishes and of settled deliveries.
    pub(super) fn uncommitted(&self) -> (u64, u64) {
        (self.publishes.len() as u64, self.settlements.iter().map(|(_, tags)| tags.len() as u64).sum())
    }

    /// Buffers a publish and returns the number of buffered publishes.
    pub(super) fn publish(&mut self, publish: TxPublish, context: &mut Context<'_>) -> Result<u64, Fault> {
        self.charge(publish.message.size() as u64, MethodId::PUBLISH, context)?;
        self.publishes.push(publish);
        Ok(self.publishes.len() as u64)
    }

    pub(super) fn settle(
        &mut self,
        outcome: Settlement,
        tags: Vec<u64>,
        id: MethodId,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        self.charge(tags.len() as u64 * 8, id, context)?;
        match self.settlements.last_mut() {
            Some((last, known)) if *last == outcome => known.extend(tags),
            Some(_) | None => self.settlements.push((outcome, tags)),
        }
        Ok(())
    }

    /// Returns the tags of all settled deliveries, regardless of outcome.
    fn into_tags(self) -> impl Iterator<Item = u64> {
        self.settlements.into_iter().flat_map(|(_, tags)| tags)
    }

    pub(super) fn has_publishes(&self) -> bool {
        !self.publishes.is_empty()
    }

    /// The number of buffered bytes.
    pub(super) fn held_bytes(&self) -> u64 {
        self.bytes
    }

    fn charge(&mut self, bytes: u64, id: MethodId, context: &mut Context<'_>) -> Result<(), Fault> {
        let before = self.bytes;
        self.bytes = before.saturating_add(bytes).saturating_add(ENTRY_OVERHEAD_BYTES);
        context.update_buffered(before, self.bytes, id)
    }
}

impl Channel {
    pub(super) fn on_tx(
        &mut self,
        method: &tx::AMQPMethod,
        id: MethodId,
        context: &mut Context<'_>,
    ) -> Result<Option<Action>, Fault> {
        use tx::AMQPMethod as M;
        match method {
            M::Select(_) => {
                match self.mode {
                    Mode::Confirm(_) => {
                        let text = "cannot switch from confirm to tx mode";
                        return Err(Fault::new(ReplyCode::PreconditionFailed, text, id));
                    }
                    Mode::Plain => self.mode = Mode::Transactional(Transaction::default()),
                    Mode::Transactional(_) => {}
                }
                self.send_reply(AMQPClass::Tx(tx::AMQPMethod::SelectOk(tx::SelectOk {})), context);
                Ok(None)
            }
            M::Commit(_) => {
                let mut transaction = self.take_transaction(id, context)?;
                let publishes = std::mem::take(&mut transaction.publishes);
                let settled = transaction.settlements.iter();
                let settlements =
                    settled.map(|(outcome, tags)| (*outcome, self.ledger.sources(tags))).collect();
                if let Mode::Transactional(next) = &mut self.mode {
                    next.committing = transaction.into_tags().collect();
                }
                let request = Request::TxCommit(TxCommit { publishes, settlements });
                Ok(Some(self.start_request(id, false, Expected::Committed, request)))
            }
            M::Rollback(_) => {
                let transaction = self.take_transaction(id, context)?;
                self.ledger.end_transaction(transaction.into_tags(), false);
                self.send_reply(AMQPClass::Tx(tx::AMQPMethod::RollbackOk(tx::RollbackOk {})), context);
                Ok(Some(Action::RolledBack { channel: self.number }))
            }
            M::SelectOk(_) | M::CommitOk(_) | M::RollbackOk(_) => Err(super::unimplemented_method(id)),
        }
    }

    fn take_transaction(&mut self, id: MethodId, context: &mut Context<'_>) -> Result<Transaction, Fault> {
        match &mut self.mode {
            Mode::Transactional(transaction) => {
                let taken = std::mem::take(transaction);
                context.update_buffered(taken.bytes, 0, id)?;
                Ok(taken)
            }
            Mode::Plain | Mode::Confirm(_) => {
                Err(Fault::new(ReplyCode::PreconditionFailed, "channel is not transactional", id))
            }
        }
    }

    /// Completes a commit. The deliveries settled in it are removed, which frees prefetch for others.
    pub(super) fn committed(&mut self, context: &mut Context<'_>) {
        if let Mode::Transactional(transaction) = &mut self.mode {
            self.ledger.end_transaction(std::mem::take(&mut transaction.committing), true);
        }
        frame::method(self.number, AMQPClass::Tx(tx::AMQPMethod::CommitOk(tx::CommitOk {})), context.out);
        self.deliver_waiting(context);
    }
}
