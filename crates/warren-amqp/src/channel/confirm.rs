//! Tracks which publishes of a channel are complete, by sequence number, and confirms them to the client in
//! as few acks as possible.

use std::collections::BTreeSet;

/// The publish sequence numbers of a channel in confirm mode.
#[derive(Debug)]
pub(crate) struct Confirms {
    /// The last sequence number that was issued.
    last_issued: u64,
    /// The lowest sequence number that has not been reported to the client yet.
    lowest_unconfirmed: u64,
    /// The sequence numbers above `lowest_unconfirmed` that completed out of order.
    done: BTreeSet<u64>,
}

impl Default for Confirms {
    fn default() -> Self {
        Self { last_issued: 0, lowest_unconfirmed: 1, done: BTreeSet::new() }
    }
}

impl Confirms {
    /// Issues the sequence number for the next publish.
    pub(crate) fn issue(&mut self) -> u64 {
        self.last_issued += 1;
        self.last_issued
    }

    /// The number of unconfirmed publishes.
    pub(crate) fn outstanding(&self) -> u64 {
        (self.last_issued + 1 - self.lowest_unconfirmed).saturating_sub(self.done.len() as u64)
    }

    /// Marks publishes as complete, all with the same outcome. Calls `report` with each number to send and
    /// its `multiple` flag. Numbers that are already complete or were never issued are ignored.
    pub(crate) fn done(&mut self, numbers: &[u64], mut report: impl FnMut(u64, bool)) {
        let (mut accepted, mut highest_below) = (0_usize, 0);
        let mut out_of_order = Vec::new();
        for &number in numbers {
            if number > self.last_issued || number < self.lowest_unconfirmed {
                continue;
            }
            if number == self.lowest_unconfirmed {
                self.lowest_unconfirmed += 1;
                while self.done.remove(&self.lowest_unconfirmed) {
                    self.lowest_unconfirmed += 1;
                }
                highest_below = highest_below.max(number);
                accepted += 1;
            } else if self.done.insert(number) {
                out_of_order.push(number);
                accepted += 1;
            }
        }
        out_of_order.sort_unstable();
        let reached = out_of_order.partition_point(|number| *number < self.lowest_unconfirmed);
        let (below, above) = out_of_order.split_at(reached);
        let highest_below = below.last().copied().unwrap_or_default().max(highest_below);
        if highest_below > 0 {
            report(highest_below, accepted - above.len() > 1);
        }
        for number in above {
            report(*number, false);
        }
    }
}
