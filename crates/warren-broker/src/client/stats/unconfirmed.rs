//! Remembers the exchange of each publish that awaits a confirm. Consecutive publishes to one exchange share an entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_types::{ChannelNumber, PublishToken};

/// A publish's channel, the channel's opening, and the publish's number.
type Key = (ChannelNumber, u32, u64);

fn key(token: &PublishToken) -> Key {
    (token.channel, token.opening, token.number)
}

#[derive(Debug)]
struct Run {
    first: Key,
    last: Key,
    outstanding: u64,
    exchange: Arc<[u8]>,
}

impl Run {
    fn contains(&self, token: &PublishToken) -> bool {
        (self.first..=self.last).contains(&key(token))
    }
}

/// The unconfirmed publishes of one connection. Runs never overlap.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    /// The newest run, which is the only one of most connections.
    newest: Option<Run>,
    older: BTreeMap<Key, Run>,
    count: u64,
}

impl Unconfirmed {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn insert(&mut self, token: &PublishToken, exchange: &Arc<[u8]>) {
        self.count += 1;
        let previous = (token.channel, token.opening, token.number.wrapping_sub(1));
        // A publish that is routed again is still within its run.
        if let Some(run) = self.find(token) {
            run.outstanding += 1;
        } else if let Some(run) =
            self.newest.as_mut().filter(|run| run.last == previous && Arc::ptr_eq(&run.exchange, exchange))
        {
            run.last = key(token);
            run.outstanding += 1;
        } else {
            let run =
                Run { first: key(token), last: key(token), outstanding: 1, exchange: Arc::clone(exchange) };
            if let Some(older) = self.newest.replace(run) {
                self.older.insert(older.first, older);
            }
        }
    }

    /// Removes the leading tokens that belong to one run, and returns their exchange and their number.
    pub(super) fn remove(&mut self, tokens: &[PublishToken]) -> Option<(Arc<[u8]>, usize)> {
        let run = self.find(tokens.first()?)?;
        let length = tokens.iter().take_while(|token| run.contains(token)).count();
        let removed = run.outstanding.min(length as u64);
        run.outstanding -= removed;
        let (exchange, first) = (Arc::clone(&run.exchange), run.first);
        if run.outstanding == 0 && self.older.remove(&first).is_none() {
            self.newest = None;
        }
        self.count -= removed;
        Some((exchange, length))
    }

    pub(super) fn close_channel(&mut self, channel: ChannelNumber) {
        let older = self.older.extract_if((channel, 0, 0)..=(channel, u32::MAX, u64::MAX), |_, _| true);
        let closed = older.map(|(_, run)| run).chain(self.newest.take_if(|run| run.first.0 == channel));
        self.count -= closed.map(|run| run.outstanding).sum::<u64>();
    }

    fn find(&mut self, token: &PublishToken) -> Option<&mut Run> {
        if let Some(run) = self.newest.as_mut().filter(|run| run.contains(token)) {
            return Some(run);
        }
        self.older.range_mut(..=key(token)).next_back().map(|(_, run)| run).filter(|run| run.contains(token))
    }
}
