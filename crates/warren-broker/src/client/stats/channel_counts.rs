//! A connection's message counters, by channel and by exchange or queue. Only the connection's task touches them.
//! A message increments one row, and [`ChannelCounters::flush`] updates the sums once per batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_api::calls::{ChannelCounts, ChannelInfo};
use warren_catalogue::QueueKind;
use warren_raft::CatalogueHandle;
use warren_types::rates::{PERIOD_MS, RateWindow};
use warren_types::{ChannelNumber, PublishToken, QueueId};

use super::unconfirmed::Unconfirmed;
use crate::client::caller::Caller;
use crate::clock;
use crate::connections::delivery_counts::DeliveryCounters;
use crate::connections::exchange_counts::ExchangeCounters;
use crate::connections::meters::{Meter, Meters};

/// Maximum number of rows per connection. Above it, the rows restart from 0; the sums are not affected.
const ROWS_MAX: usize = 4096;
/// The number of rows below which those of deleted objects are not searched for.
const PRUNE_ROWS_MIN: usize = 16;

/// The object that a row counts messages for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject<'a> {
    Exchange(&'a [u8]),
    Queue(QueueId),
}

/// The counters of a connection's channels.
pub(crate) struct ChannelCounters {
    /// Sorted by key.
    #[expect(clippy::vec_box, reason = "an insertion moves only pointers")]
    rows: Vec<Box<Row>>,
    /// The index of the row that was updated last, which the next message usually updates too.
    last: usize,
    /// The indexes of the rows that have pending counts.
    changed: Vec<usize>,
    /// The number of rows at which those of deleted objects are dropped.
    prune_at: usize,
    channels: BTreeMap<ChannelNumber, Box<Channel>>,
    /// Number of channels that have published.
    published: usize,
    unconfirmed: Unconfirmed,
    total: ChannelCounts,
    /// Whether the totals have changed since [`Self::take_totals`].
    has_news: bool,
    exchanges: Arc<Meters<ExchangeCounters>>,
    /// The counters of the connection's protocol.
    pub(super) deliveries: Option<Arc<DeliveryCounters>>,
    catalogue: CatalogueHandle,
    /// The routing epoch at which the types of the queues were read. An alteration starts a new epoch.
    epoch: u64,
    vhost: Arc<str>,
}

struct Row {
    channel: ChannelNumber,
    object: Object,
    total: ChannelCounts,
    pending: Option<ChannelCounts>,
}

enum Object {
    Exchange(Arc<[u8]>, Option<Arc<Meter<ExchangeCounters>>>),
    Queue(QueueId, QueueKind),
}

#[derive(Default)]
struct Channel {
    total: ChannelCounts,
    window: RateWindow<{ ChannelCounts::COUNT }>,
    active_at: u64,
}

impl ChannelCounters {
    pub(crate) fn new(caller: &Caller) -> Self {
        Self {
            rows: Vec::new(),
            last: 0,
            changed: Vec::new(),
            prune_at: PRUNE_ROWS_MIN,
            channels: BTreeMap::new(),
            published: 0,
            unconfirmed: Unconfirmed::default(),
            total: ChannelCounts::default(),
            has_news: false,
            exchanges: Arc::clone(caller.broker.clients.exchanges()),
            deliveries: None,
            catalogue: caller.broker.catalogue().clone(),
            epoch: caller.broker.catalogue().route_versions().epoch(),
            vhost: Arc::clone(&caller.vhost),
        }
    }

    /// Updates the counters of a channel and an object. The caller must not hold the catalogue's lock.
    pub(crate) fn count(
        &mut self,
        channel: ChannelNumber,
        subject: Subject<'_>,
        add: impl FnOnce(&mut ChannelCounts),
    ) {
        if self.rows.get(self.last).is_none_or(|row| row.key() != (channel, subject)) {
            let found = self.rows.binary_search_by(|row| row.key().cmp(&(channel, subject)));
            self.last = found.unwrap_or_else(|_| self.insert(channel, subject));
        }
        if let Some(row) = self.rows.get_mut(self.last) {
            if row.pending.is_none() {
                self.changed.push(self.last);
            }
            add(row.pending.get_or_insert_default());
        }
    }

    /// Records that the publish that was counted last awaits a confirm.
    pub(crate) fn await_confirm(&mut self, token: &PublishToken) {
        if let Some(Object::Exchange(name, _)) = self.rows.get(self.last).map(|row| &row.object) {
            self.unconfirmed.insert(token, name);
        }
    }

    /// Records the outcome of publishes that awaited a confirm.
    pub(crate) fn resolve(&mut self, mut tokens: &[PublishToken], is_confirmed: bool) {
        while let Some((first, rest)) = tokens.split_first() {
            let Some((exchange, count)) = self.unconfirmed.remove(tokens) else {
                tokens = rest;
                continue;
            };
            if is_confirmed {
                self.count(first.channel, Subject::Exchange(&exchange), |counts| {
                    counts.confirm += count as u64
                });
            }
            self.has_news = true;
            tokens = tokens.get(count..).unwrap_or_default();
        }
    }

    /// Adds the pending counts to the sums of their channels and exchanges.
    pub(crate) fn flush(&mut self) {
        if self.changed.is_empty() {
            return;
        }
        self.has_news = true;
        self.refresh_queue_types();
        let now = clock::now();
        for index in self.changed.drain(..) {
            let Some(row) = self.rows.get_mut(index) else { continue };
            let pending = row.pending.take().unwrap_or_default();
            if let Object::Exchange(name, meter) = &mut row.object {
                if meter.as_ref().is_none_or(|meter| pending.publish > 0 && meter.is_deleted()) {
                    *meter = self.exchanges.of(&self.catalogue, &self.vhost, &String::from_utf8_lossy(name));
                    row.total = ChannelCounts::default();
                }
                if let Some(meter) = meter {
                    meter.counters.add(&pending, now);
                }
            }
            if let (Object::Queue(_, kind), Some(deliveries)) = (&row.object, &self.deliveries) {
                deliveries.add(*kind, pending);
            }
            let channel = self.channels.entry(row.channel).or_default();
            self.published += usize::from(channel.total.publish == 0 && pending.publish > 0);
            channel.active_at = now.0;
            for total in [&mut row.total, &mut channel.total, &mut self.total] {
                *total = total.saturating_add(pending);
            }
            channel.window.record(channel.total.to_array(), now);
        }
    }

    /// Returns the connection's counters and its number of unconfirmed publishes, if they have changed.
    pub(crate) fn take_totals(&mut self) -> Option<(ChannelCounts, u64)> {
        self.flush();
        std::mem::take(&mut self.has_news).then(|| (self.total, self.unconfirmed.count()))
    }

    /// Returns the number of channels that have published, capped at the number of open ones.
    pub(crate) fn publishing(&self, open: usize) -> u32 {
        u32::try_from(self.published.min(open)).unwrap_or(u32::MAX)
    }

    /// Drops a channel's counters, so that the next channel with its number starts from 0.
    pub(crate) fn close_channel(&mut self, number: ChannelNumber) {
        self.flush();
        let Some(channel) = self.channels.remove(&number) else { return };
        self.published -= usize::from(channel.total.publish > 0);
        self.rows.drain(self.rows_of(number));
        self.unconfirmed.close_channel(number);
        self.has_news = true;
    }

    pub(crate) fn close_all_channels(&mut self) {
        self.flush();
        while let Some((&number, _)) = self.channels.last_key_value() {
            self.close_channel(number);
        }
    }

    /// Returns a description that has only the channel's counters.
    pub(crate) fn describe(&mut self, number: ChannelNumber) -> ChannelInfo {
        self.flush();
        let Some(channel) = self.channels.get(&number) else { return ChannelInfo::default() };
        let (total, active_at) = (channel.total, channel.active_at);
        let mut info = ChannelInfo {
            total,
            recent: ChannelCounts::from_array(channel.window.rates(clock::now())),
            recent_ms: PERIOD_MS,
            active_at,
            ..ChannelInfo::default()
        };
        for row in self.rows.get(self.rows_of(number)).unwrap_or_default() {
            let list = match row.object {
                Object::Exchange(..) => &mut info.by_exchange,
                Object::Queue(..) => &mut info.by_queue,
            };
            list.extend(row.object.name(&self.catalogue).map(|name| (name, row.total)));
        }
        info
    }

    fn refresh_queue_types(&mut self) {
        let epoch = self.catalogue.route_versions().epoch();
        if std::mem::replace(&mut self.epoch, epoch) == epoch {
            return;
        }
        let catalogue = self.catalogue.read();
        for row in &mut self.rows {
            if let Object::Queue(queue, kind) = &mut row.object
                && let Some(spec) = catalogue.queue_by_id(*queue)
            {
                *kind = QueueKind::of(&spec.arguments);
            }
        }
    }

    fn rows_of(&self, channel: ChannelNumber) -> std::ops::Range<usize> {
        self.rows.partition_point(|row| row.channel < channel)
            ..self.rows.partition_point(|row| row.channel <= channel)
    }

    /// Adds a row, and returns its index.
    fn insert(&mut self, channel: ChannelNumber, subject: Subject<'_>) -> usize {
        // The indexes in `changed` are about to become invalid.
        self.flush();
        if self.rows.len() >= ROWS_MAX {
            self.rows.clear();
        } else if self.rows.len() >= self.prune_at {
            self.rows.retain(|row| row.object.name(&self.catalogue).is_some());
            self.prune_at = PRUNE_ROWS_MIN.max(2 * self.rows.len());
        }
        let object = match subject {
            Subject::Exchange(name) => Object::Exchange(name.into(), None),
            Subject::Queue(queue) => {
                let kind =
                    self.catalogue.read().queue_by_id(queue).map(|spec| QueueKind::of(&spec.arguments));
                Object::Queue(queue, kind.unwrap_or(QueueKind::Classic))
            }
        };
        let index = self.rows.partition_point(|row| row.key() < (channel, subject));
        self.rows
            .insert(index, Box::new(Row { channel, object, total: ChannelCounts::default(), pending: None }));
        index
    }
}

impl Row {
    fn key(&self) -> (ChannelNumber, Subject<'_>) {
        match &self.object {
            Object::Exchange(name, _) => (self.channel, Subject::Exchange(name)),
            Object::Queue(queue, _) => (self.channel, Subject::Queue(*queue)),
        }
    }
}

impl Object {
    /// Returns the name, unless the object has been deleted or is hidden from listings.
    fn name(&self, catalogue: &CatalogueHandle) -> Option<String> {
        match self {
            Self::Exchange(name, meter) => {
                (!meter.as_ref()?.is_deleted()).then(|| String::from_utf8_lossy(name).into_owned())
            }
            Self::Queue(queue, _) => Some(catalogue.read().queue_by_id(*queue)?.name.to_string())
                .filter(|name| !warren_catalogue::is_hidden(name)),
        }
    }
}
