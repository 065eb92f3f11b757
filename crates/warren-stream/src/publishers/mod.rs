//! A connection's publishers, and their chunks from the Publish frame to the confirm.

mod chunks;
mod ids;

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use warren_types::ShortStr;
use warren_types::request::Publish;
use warren_types::spare::Fifo;
use warren_types::stream::PublishCounts;

use self::chunks::OpenChunk;
use self::ids::Ids;
use crate::frame::Code;
use crate::settings::Settings;

/// The publishers of one connection.
#[derive(Debug)]
pub(crate) struct Publishers {
    settings: Settings,
    /// The maximum size of the frames that report outcomes.
    pub(crate) frame_max: usize,
    by_id: BTreeMap<u8, Publisher>,
    open: Option<OpenChunk>,
    /// Complete chunks that have not been passed to the broker yet.
    ready: Fifo<Publish>,
    /// The publisher of each chunk without an outcome. Chunk numbers are never reused, unlike publisher ids.
    owners: BTreeMap<u64, u8>,
    last_number: u64,
    /// The number of entries in all publishers' `chunks`.
    unconfirmed: usize,
    is_full: bool,
    /// The counters that the broker has not received yet.
    counts: BTreeMap<u8, PublishCounts>,
}

#[derive(Debug)]
struct Publisher {
    reference: String,
    stream: ShortStr,
    /// The chunks whose outcome has not been sent to the client, in order.
    chunks: Fifo<SentChunk>,
}

#[derive(Debug)]
struct SentChunk {
    number: u64,
    ids: Ids,
    outcome: Option<Code>,
}

impl Publishers {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            frame_max: settings.frame_limit(settings.frame_max),
            by_id: BTreeMap::new(),
            open: None,
            ready: Fifo::default(),
            owners: BTreeMap::new(),
            last_number: 0,
            unconfirmed: 0,
            is_full: false,
            counts: BTreeMap::new(),
        }
    }

    pub(crate) fn contains(&self, id: u8) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(crate) fn has_reference(&self, reference: &str, stream: &str) -> bool {
        let is_same = |other: &Publisher| other.reference == reference && other.stream.as_str() == stream;
        !reference.is_empty() && self.by_id.values().any(is_same)
    }

    pub(crate) fn insert(&mut self, id: u8, reference: String, stream: ShortStr) {
        self.by_id.insert(id, Publisher { reference, stream, chunks: Fifo::default() });
    }

    /// Removes a publisher, and returns whether it existed. The outcomes of its chunks are no longer reported, because
    /// the client may reuse the id.
    pub(crate) fn remove(&mut self, id: u8) -> bool {
        let Some(publisher) = self.by_id.remove(&id) else { return false };
        self.open.take_if(|open| open.publisher == id);
        for chunk in publisher.chunks {
            self.owners.remove(&chunk.number);
            self.unconfirmed -= chunk.ids.len();
        }
        self.update_is_full();
        true
    }

    /// Whether publishes must wait until more entries are confirmed.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) fn has_unconfirmed(&self) -> bool {
        self.unconfirmed > 0
    }

    pub(crate) fn awaits_confirms(&self, id: u8) -> bool {
        self.by_id.get(&id).is_some_and(|publisher| !publisher.chunks.is_empty())
    }

    /// Returns the name of the producer that awaits a chunk's outcome, if it has one.
    pub(crate) fn producer_of(&self, number: u64) -> Option<&str> {
        Some(self.by_id.get(self.owners.get(&number)?)?.reference.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the next chunk to pass to the broker.
    pub(crate) fn take_chunk(&mut self) -> Option<Publish> {
        self.ready.pop_front()
    }

    /// Returns the changes of one publisher's counters.
    pub(crate) fn take_counts(&mut self) -> Option<(u8, PublishCounts)> {
        self.counts.pop_first()
    }

    /// Records the outcome of chunks, and reports those that no earlier chunk of their publisher holds back.
    pub(crate) fn resolve(&mut self, numbers: impl IntoIterator<Item = u64>, code: Code, out: &mut BytesMut) {
        let mut affected = BTreeSet::new();
        for number in numbers {
            if let Some(id) = self.owners.remove(&number)
                && let Some(Publisher { chunks, .. }) = self.by_id.get_mut(&id)
                && let Ok(index) = chunks.binary_search_by_key(&number, |chunk| chunk.number)
                && let Some(chunk) = chunks.get_mut(index)
            {
                chunk.outcome = Some(code);
                affected.insert(id);
            }
        }
        for id in affected {
            while let Some((ids, code)) = self.by_id.get_mut(&id).and_then(Publisher::take_resolved) {
                self.unconfirmed -= ids.len();
                self.report(id, &ids, code, out);
            }
        }
        self.update_is_full();
    }

    fn report(&mut self, publisher: u8, ids: &Ids, code: Code, out: &mut BytesMut) {
        ids.report(publisher, code, self.frame_max, out);
        let counts = self.counts.entry(publisher).or_default();
        *(if code == Code::OK { &mut counts.confirmed } else { &mut counts.errored }) += ids.len() as u64;
    }

    /// Publishes resume once a quarter of the limit is confirmed, so that they resume in large steps.
    fn update_is_full(&mut self) {
        let limit = (self.settings.max_unconfirmed as usize).max(1);
        self.is_full = self.unconfirmed >= limit || (self.is_full && self.unconfirmed > limit - limit / 4);
    }
}

impl Publisher {
    /// Removes the leading chunks that have the same outcome, and returns their ids.
    fn take_resolved(&mut self) -> Option<(Ids, Code)> {
        let code = self.chunks.front()?.outcome?;
        let mut ids = self.chunks.pop_front()?.ids;
        while let Some(next) = self.chunks.pop_front_if(|chunk| chunk.outcome == Some(code)) {
            ids.append(next.ids);
        }
        Some((ids, code))
    }
}
