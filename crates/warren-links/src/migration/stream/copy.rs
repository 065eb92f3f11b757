//! Runs a stream's link: publishes the old broker's chunks here, one window at a time, and reports the progress.
//!
//! If a client publishes to the local stream, its message takes an offset that a later message of the old broker may
//! need. The link still copies that message, at a higher offset. It records from which offset on the two streams may
//! differ, and stores no consumer's offset beyond that point. These *markers* are stored offsets of the local stream,
//! so they survive a restart of the link and are deleted with the stream.

use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::time::{Instant, timeout_at};
use warren_broker::BacklogQueue;

use super::StreamLink;
use super::chunks::Window;
use super::filter_values::FilterValues;
use super::source::{Item, Reference, Source};
use super::target::{Target, TargetState};
use super::tracking::Mirror;
use crate::client::ClientError;
use crate::cluster::{Cluster, Identity};
use crate::migration::counter::Counter;
use crate::migration::{RECONNECT_DELAY, wait_for_local_queue};
use crate::pump::{LinkContext, Side};
use crate::reconnect::{Reconnect, wait_to_reconnect};
use crate::status::{Flow, Status};

/// The offset below which the local stream is known to be an exact copy.
const VERIFIED: &str = "warren-migration/verified";
/// The first offset that may belong to a message that was published here.
const SHARED_FROM: &str = "warren-migration/shared-from";
/// The first offset whose filter value was not recovered.
const UNFILTERED_FROM: &str = "warren-migration/unfiltered-from";
/// An offset after which a chunk may be missing, because it was rejected and a later one was stored.
const INCOMPLETE_FROM: &str = "warren-migration/incomplete-from";

/// The interval at which stored offsets are copied and the end of an active stream is probed.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a link waits for its first chunk and probe before it reports an empty stream or a stall.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a window waits for more chunks, once the link has caught up.
const LINGER: Duration = Duration::from_millis(20);
const COPY_AGAIN: &str = "to copy it again, delete the stream here and run `warren migrate sync`";

impl StreamLink {
    /// Runs the link until it is stopped.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Status, context: LinkContext) {
        let identity = Identity::of_migration(self.name(), &self.vhost);
        let mut reconnect = Reconnect::new(RECONNECT_DELAY);
        while let Err(reason) = Box::pin(self.connect_and_copy(cluster, status, &context)).await {
            status.set_failed(&reason);
            reconnect.record_failure(false, &identity, &reason);
            if !wait_to_reconnect(&mut reconnect, &context.stop).await {
                return;
            }
        }
    }

    async fn connect_and_copy(
        &self,
        cluster: &Cluster,
        status: &Status,
        context: &LinkContext,
    ) -> Result<(), String> {
        let limits = cluster.admin.link_limits();
        let opening = async {
            let local = BacklogQueue::new(cluster.local.broker(), &self.vhost, &self.stream, self.migration);
            let queue = wait_for_local_queue(&local, status).await;
            if queue.settings.stream.is_none() {
                return Err(local_error("a queue of another type has the stream's name"));
            }
            status.set_starting();
            let mut target = Target::open(self, queue.spec, cluster, status).await.map_err(local_error)?;
            let state = target.state().await.map_err(local_error)?;
            // Reading the last copied message again shows that the old broker's stream still reaches that far.
            let source = Source::open(self.location(), &limits, state.copied.saturating_sub(1));
            let source = status.track_request(Side::Source, source).await.map_err(source_error)?;
            let mut filter_values = None;
            if source.sends_chunks() {
                filter_values =
                    FilterValues::open(self.location(), &limits, state.copied).await.map_err(source_error)?;
            }
            Ok((source, filter_values, local, target, state))
        };
        let Some(opened) = context.stop.run_until_cancelled(Box::pin(opening)).await else { return Ok(()) };
        let (source, filter_values, local, target, state) = opened?;
        let mut copier = Copier {
            link: self,
            status,
            source,
            filter_values,
            local,
            counter: Counter::default(),
            target,
            mirror: Mirror::new(self.tracking.clone()),
            tracking_fingerprint: self.tracking.fingerprint(),
            end: None,
            started: Instant::now(),
            state,
            is_reading: false,
            next_probe: Instant::now(),
            reported: Value::Null,
        };
        let result = context.stop.run_until_cancelled(Box::pin(copier.run())).await;
        tokio::join!(copier.source.close(), copier.target.close());
        if let Some(filter_values) = copier.filter_values {
            filter_values.close().await;
        }
        result.unwrap_or(Ok(()))
    }
}

struct Copier<'a> {
    link: &'a StreamLink,
    status: &'a Status,
    source: Source,
    filter_values: Option<FilterValues>,
    local: BacklogQueue,
    counter: Counter,
    target: Target<'a>,
    state: TargetState,
    mirror: Mirror,
    tracking_fingerprint: String,
    /// The offset after the last message that the old broker is known to have. It is `None` until the first probe
    /// has a result.
    end: Option<u64>,
    started: Instant,
    /// Whether a chunk has arrived on this connection.
    is_reading: bool,
    next_probe: Instant,
    /// The details in the link's status.
    reported: Value,
}

impl Copier<'_> {
    async fn run(&mut self) -> Result<(), String> {
        loop {
            self.refresh(0, self.state.copied).await?;
            self.run_round().await?;
            let next_round = Instant::now() + ROUND_INTERVAL;
            while Instant::now() < next_round {
                let window = self.read_window(next_round).await?;
                self.write_window(window).await?;
                self.report();
            }
        }
    }

    async fn run_round(&mut self) -> Result<(), String> {
        if let Some(offset) = self.marker(INCOMPLETE_FROM) {
            return Err(local_error(format!(
                "the stream rejected messages after offset {offset}; {COPY_AGAIN}"
            )));
        }
        if Instant::now() >= self.next_probe {
            self.next_probe = Instant::now() + IDLE_PROBE_INTERVAL;
            self.source.probe().await.map_err(source_error)?;
        }
        if let Some(filter_values) = &mut self.filter_values {
            filter_values.keep_alive().await.map_err(source_error)?;
        }
        self.status.set_tally(self.local.release(0).await.map_err(local_error)?.tally);
        self.source.query(&self.link.tracking);
        let exact_until = self.marker(SHARED_FROM).unwrap_or(self.state.copied);
        let is_complete = self.left() == Some(0) && exact_until == self.state.copied;
        let offsets = self.mirror.offsets(&self.state.stored_offsets, exact_until, is_complete);
        for (name, offset) in &offsets {
            self.target.store_offset(name, *offset).await.map_err(local_error)?;
        }
        let sequences = self.mirror.sequences(&self.state.sequences, self.marker(SHARED_FROM).is_some());
        if !offsets.is_empty() || !sequences.is_empty() {
            self.target.raise_sequences(sequences).await.map_err(local_error)?;
            self.refresh(0, self.state.copied).await?;
        }
        self.report();
        Ok(())
    }

    /// Reads until the window is full, its first chunk has waited long enough, or `deadline` has passed.
    async fn read_window(&mut self, mut deadline: Instant) -> Result<Window, String> {
        let mut window = Window::new(self.state.copied);
        while !window.is_full()
            && let Ok(item) = timeout_at(deadline, self.source.next()).await
        {
            match item.map_err(source_error)? {
                Item::Chunk(chunk) => {
                    let end = chunk.offset.saturating_add(chunk.records.into());
                    if !std::mem::replace(&mut self.is_reading, true) && end < window.next {
                        return Err(format!("source: the stream is shorter than its copy; {COPY_AGAIN}"));
                    }
                    if let Some(filter_values) = &mut self.filter_values {
                        window.filter_values = filter_values.read(&chunk).await.map_err(source_error)?;
                    }
                    window
                        .push(&chunk, &self.link.options.filter_property)
                        .map_err(|error| format!("source: {error}"))?;
                    self.next_probe = Instant::now();
                    if self.end.is_none_or(|known| end >= known) {
                        deadline = deadline.min(self.next_probe + LINGER);
                    }
                }
                Item::End(end) => self.end = Some(end),
                Item::Reference(Reference::Offset(name), offset) => {
                    self.mirror.old.offsets.insert(name, offset);
                }
                Item::Reference(Reference::Sequence(name), id) => {
                    self.mirror.old.sequences.insert(name, id);
                }
            }
        }
        Ok(window)
    }

    async fn write_window(&mut self, mut window: Window) -> Result<(), String> {
        let chunks = window.take_chunks();
        if chunks.is_empty() {
            return Ok(());
        }
        if let Some(offset) = window.lacks_filter_values.filter(|_| self.marker(UNFILTERED_FROM).is_none()) {
            self.set_marker(UNFILTERED_FROM, offset).await?;
        }
        // Counting first is safe, because a restarted link reads the same offsets again and does not count them twice.
        let counted = self.counter.open(&self.local).await.map_err(local_error)?;
        self.counter.add(window.records_from(counted.next_offset), window.next);
        self.counter.commit(&self.local).await.map_err(local_error)?;
        let confirmed = self.target.publish(&chunks).await.map_err(local_error)?;
        if let Some(rejected) = confirmed.iter().position(|is_confirmed| !is_confirmed) {
            // The stream would now drop the rejected chunk as a duplicate.
            if confirmed.iter().skip(rejected).any(|is_confirmed| *is_confirmed) {
                self.set_marker(INCOMPLETE_FROM, self.state.copied).await?;
            }
            return Err(local_error(self.target.rejection()));
        }
        self.status.count_forwarded_batch(window.records, window.bytes);
        self.refresh(chunks.iter().map(|chunk| chunk.len() as u64).sum(), window.next).await
    }

    /// Reads the local stream's state, and checks whether other publishers have written to it. Since the last call, the
    /// link has published `bytes`, and has copied up to the offset `copied`.
    async fn refresh(&mut self, bytes: u64, copied: u64) -> Result<(), String> {
        let state = self.target.state().await.map_err(local_error)?;
        let before = std::mem::replace(&mut self.state, state);
        if self.marker(SHARED_FROM).is_some() {
            return Ok(());
        }
        let now = &self.state;
        // A message that fills a gap in the old broker's offsets shifts nothing, and shows only in the size.
        let is_comparable = now.first == before.first && now.copied == copied;
        let is_shared = now.next != now.copied || (is_comparable && now.bytes > before.bytes + bytes);
        let verified = self.marker(VERIFIED).unwrap_or(0);
        if is_shared {
            self.set_marker(SHARED_FROM, verified).await
        } else if verified != now.copied {
            self.set_marker(VERIFIED, now.copied).await
        } else {
            Ok(())
        }
    }

    fn marker(&self, name: &str) -> Option<u64> {
        self.state.stored_offsets.get(name).copied()
    }

    async fn set_marker(&mut self, name: &str, offset: u64) -> Result<(), String> {
        self.state.stored_offsets.insert(name.to_owned(), offset);
        self.target.store_offset(name, offset).await.map_err(local_error)?;
        self.target.flush().await.map_err(local_error)
    }

    /// Returns the number of offsets that remain to be copied, if it is known.
    fn left(&self) -> Option<u64> {
        match (self.end, self.state.copied) {
            (Some(end), copied) if self.is_reading || copied == 0 => Some(end.saturating_sub(copied)),
            (None, 0)
                if !self.is_reading
                    && self.source.has_responded
                    && self.started.elapsed() >= START_TIMEOUT =>
            {
                Some(0)
            }
            _ => None,
        }
    }

    fn report(&mut self) {
        let copied = self.state.copied;
        let details = json!({
            "protocol": self.source.protocol(),
            "is_empty": copied == 0,
            "shifted_from": self.marker(SHARED_FROM).filter(|offset| *offset < copied),
            "unfiltered_from": self.marker(UNFILTERED_FROM),
            "tracking_fingerprint": self.tracking_fingerprint,
        });
        if self.reported != details {
            self.status.set_running(Map::from_iter([("stream".to_owned(), details.clone())]));
            self.reported = details;
        }
        let is_stalled = self.left().is_none() && self.started.elapsed() >= START_TIMEOUT;
        let reason = is_stalled.then_some(if self.is_reading {
            "the old broker has not delivered the stream's last chunk yet"
        } else {
            "the old broker has not delivered the last copied message; its stream may have been recreated"
        });
        self.status.set_flow(Flow::Running, 0, self.left(), reason);
    }
}

fn source_error(error: ClientError) -> String {
    format!("{}: {error}", Side::Source.name())
}

fn local_error(reason: impl std::fmt::Display) -> String {
    format!("{}: {reason}", Side::Destination.name())
}
