//! BEGIN, COMMIT and ABORT. A transaction's frames are buffered until the commit, and then applied in order.
//! As in RabbitMQ, other clients may see a partial transaction.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_types::request::Settlement;

use super::Connection;
use super::receipts::Outgoing;
use super::steps::Step;
use crate::error::ErrorFrame;
use crate::frame::Frame;

/// The maximum number of open transactions per connection.
const TRANSACTIONS_MAX: usize = 64;
/// The overhead in bytes that is charged for each transaction entry, in addition to its message.
const ENTRY_OVERHEAD_BYTES: usize = 256;

#[derive(Debug)]
enum Entry {
    Publish(Box<Outgoing>),
    Settle(u64, Settlement),
}

#[derive(Debug, Default)]
struct Transaction {
    entries: Vec<Entry>,
    bytes: usize,
}

/// A connection's open transactions.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    open: BTreeMap<Bytes, Transaction>,
    bytes: usize,
}

impl Transactions {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn end(&mut self, name: &[u8]) -> Vec<Entry> {
        let ended = self.open.remove(name).unwrap_or_default();
        self.bytes = self.bytes.saturating_sub(ended.bytes);
        ended.entries
    }
}

fn transaction_header(frame: &Frame) -> Result<&Bytes, ErrorFrame> {
    frame.header("transaction").ok_or_else(|| {
        let text = format!("\"{}\" must include a 'transaction' header\n", frame.command.name());
        ErrorFrame::new("Missing transaction", text)
    })
}

fn transaction_error(reason: &str, name: &[u8]) -> ErrorFrame {
    ErrorFrame::new("Bad transaction", format!("{reason}: \"{}\"\n", String::from_utf8_lossy(name)))
}

impl Connection {
    /// Returns the name of the open transaction that a frame belongs to, if any.
    pub(super) fn transaction_of(&self, frame: &Frame) -> Result<Option<Bytes>, ErrorFrame> {
        let Some(name) = frame.header("transaction") else { return Ok(None) };
        match self.transactions.open.get_key_value(name) {
            Some((name, _)) => Ok(Some(name.clone())),
            None => Err(transaction_error("Invalid transaction identifier", name)),
        }
    }

    pub(super) fn begin(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        let name = transaction_header(frame)?;
        if self.transactions.open.contains_key(name) {
            // Reject the duplicate BEGIN. RabbitMQ restarts the transaction instead, which loses its
            // messages.
            return Err(transaction_error("Transaction already started", name));
        }
        if self.transactions.open.len() >= TRANSACTIONS_MAX {
            let text = format!("Too many concurrent transactions (limit {TRANSACTIONS_MAX})");
            return Err(ErrorFrame::new("Transaction limit exceeded", text));
        }
        self.transactions.open.insert(Bytes::copy_from_slice(name), Transaction::default());
        Ok(())
    }

    pub(super) fn buffer_publish(&mut self, name: &Bytes, outgoing: Outgoing) -> Result<(), ErrorFrame> {
        let size = outgoing.message.size();
        self.buffer_entry(name, Entry::Publish(Box::new(outgoing)), size)
    }

    pub(super) fn buffer_settlement(
        &mut self,
        name: &Bytes,
        number: u64,
        outcome: Settlement,
    ) -> Result<(), ErrorFrame> {
        self.buffer_entry(name, Entry::Settle(number, outcome), 0)
    }

    fn buffer_entry(&mut self, name: &Bytes, entry: Entry, size: usize) -> Result<(), ErrorFrame> {
        let (size, max) = (size + ENTRY_OVERHEAD_BYTES, self.settings.transactions_max_bytes);
        if self.transactions.bytes + size > max {
            let text = format!("The connection's transactions hold more than {max} bytes\n");
            return Err(ErrorFrame::new("Transaction too large", text));
        }
        if let Some(transaction) = self.transactions.open.get_mut(name) {
            transaction.entries.push(entry);
            transaction.bytes += size;
            self.transactions.bytes += size;
        }
        Ok(())
    }

    pub(super) fn commit(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        self.transaction_of(frame)?;
        let mut publishes = 0;
        for entry in self.transactions.end(transaction_header(frame)?) {
            match entry {
                Entry::Publish(outgoing) => {
                    self.publish_now(*outgoing);
                    publishes += 1;
                }
                // An earlier settlement may have covered this delivery, too.
                Entry::Settle(number, outcome) => self.settle(number, outcome),
            }
        }
        match self.receipt.take() {
            Some(receipt) if publishes > 0 => self.receipts.track_commit(publishes, receipt),
            receipt => {
                self.receipt = receipt;
                self.steps.push_back(Step::Receipt);
            }
        }
        Ok(())
    }

    pub(super) fn abort(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        self.transaction_of(frame)?;
        self.transactions.end(transaction_header(frame)?);
        Ok(())
    }
}
