//! Stores the batches from the primary in the staging queue, and applies them to this cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;
use warren_proto::shard::{StoredMessage, staging_queue};
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Encoding as _, Item, Items, Outcome, Progress, Write, Written};
use warren_raft::blocking;
use warren_standby::{Staging, items};
use warren_types::{GroupId, Message, Position};

use super::calls;
use super::state::StandbyNode;
use super::writer::ShardWriter;

/// Timeout for a shard to commit its part of a batch.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write is retried while its shard changes leaders, and the delay between the tries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The size at which a command for the catalogue ends.
const COMMAND_BYTES: usize = 256 << 10;
/// Maximum size of one read of the staging queue.
const SCAN_BYTES: usize = 16 << 20;

/// The staging queue of one epoch.
pub(super) struct Batches {
    standby: Arc<StandbyNode>,
    epoch: u64,
    writer: Arc<ShardWriter>,
    staging: Staging,
    /// The batch that was stored last, which saves reading it back.
    newest: Option<(Position, Progress, Vec<Item>)>,
}

impl Batches {
    /// Reads the queue, and returns the progress that was stored last.
    pub(super) async fn recover(
        standby: Arc<StandbyNode>,
        epoch: u64,
        writer: Arc<ShardWriter>,
    ) -> Result<(Self, Option<Progress>), String> {
        let mut batches = Self { standby, epoch, writer, staging: Staging::default(), newest: None };
        let (mut after, mut last) = (Position(0), None);
        loop {
            let stored = batches.load(after, 64).await?;
            if stored.is_empty() {
                return Ok((batches, last));
            }
            for StoredMessage { position, message, .. } in stored {
                let progress = Progress::decode(message.properties).map_err(|error| error.to_string())?;
                batches.staging.on_stored(position, &progress);
                (after, last) = (position, Some(progress));
            }
        }
    }

    /// Commits a batch. `items` is the content of `compressed`. An error means that this node no longer leads.
    pub(super) async fn store(
        &mut self,
        progress: &Progress,
        compressed: Bytes,
        items: Vec<Item>,
    ) -> Result<(), String> {
        let message =
            Message { properties: progress.encode_to_vec().into(), body: compressed, ..Message::default() };
        let position =
            self.writer.stage(staging_queue(self.epoch), message, self.staging.take_unneeded()).await?;
        self.staging.on_stored(position, progress);
        self.newest = Some((position, progress.clone(), items));
        Ok(())
    }

    /// Applies the next batch of a complete cut. Returns `false` if there is none.
    pub(super) async fn apply_next(&mut self) -> Result<bool, String> {
        let Some(position) = self.staging.next() else { return Ok(false) };
        let (progress, items) = self.read(position).await?;
        let shards = u32::try_from(progress.cursors.len().saturating_sub(1)).unwrap_or(u32::MAX);
        if self.standby.broker.catalogue().read().shard_count() < shards {
            self.standby
                .broker
                .change_pairing(self.epoch, Change::Grow(shards))
                .await
                .map_err(|error| error.text)?;
        }
        let mut groups = self.number(items, progress.first_item, |item| !item.is_late);
        self.write_catalogue(groups.remove(&0).unwrap_or_default()).await?;
        self.write(groups, Outcome::Undecided).await?;
        self.staging.on_applied(position);
        Ok(true)
    }

    /// Proposes the items in commands of a moderate size, because a large entry would stall the metadata group.
    async fn write_catalogue(&self, items: Vec<Item>) -> Result<(), String> {
        let applied = self.standby.broker.pairing().applied;
        let mut pending = items.into_iter().filter(|item| item.number > applied).peekable();
        while pending.peek().is_some() {
            let (mut items, mut bytes) = (Vec::new(), 0);
            while let Some(item) = pending.next_if(|_| bytes < COMMAND_BYTES) {
                bytes += item.payload.len();
                items.push(item);
            }
            self.standby
                .broker
                .change_pairing(self.epoch, Change::Apply(Items { items }))
                .await
                .map_err(|error| error.text)?;
        }
        Ok(())
    }

    /// Returns the items between the two samples of the last cut.
    pub(super) async fn late_items(&mut self) -> Result<Vec<Item>, String> {
        let Some(position) = self.staging.last_complete() else { return Ok(Vec::new()) };
        Ok(self.read(position).await?.1.into_iter().filter(|item| item.is_late).collect())
    }

    /// Numbers the items from `first`, and returns the wanted ones by group.
    pub(super) fn number(
        &self,
        items: Vec<Item>,
        first: u64,
        is_wanted: fn(&Item) -> bool,
    ) -> BTreeMap<u32, Vec<Item>> {
        let mut groups: BTreeMap<u32, Vec<Item>> = BTreeMap::new();
        for (item, counter) in items.into_iter().zip(first..).filter(|(item, _)| is_wanted(item)) {
            groups
                .entry(item.group)
                .or_default()
                .push(Item { number: items::number(self.epoch, counter), ..item });
        }
        groups
    }

    /// Sends each shard its items, and returns their responses in order.
    pub(super) async fn write(
        &self,
        shards: BTreeMap<u32, Vec<Item>>,
        close: Outcome,
    ) -> Result<Vec<Written>, String> {
        let write = async |(shard, items): (u32, Vec<Item>)| {
            let request = Kind::Write(Write { epoch: self.epoch, shard, items, close: close.into() });
            let deadline = Instant::now() + RETRY_TIMEOUT;
            loop {
                match calls::call_leader::<Written>(
                    &self.standby,
                    GroupId(shard),
                    request.clone(),
                    WRITE_TIMEOUT,
                )
                .await
                {
                    Ok(written) => return Ok(written),
                    Err(error) if Instant::now() >= deadline => {
                        return Err(format!("failed to write to the standby's shard {shard}: {error}"));
                    }
                    Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        };
        join_all(shards.into_iter().map(write)).await.into_iter().collect()
    }

    async fn read(&mut self, position: Position) -> Result<(Progress, Vec<Item>), String> {
        if let Some((_, progress, items)) = self.newest.take_if(|(newest, ..)| *newest == position) {
            return Ok((progress, items));
        }
        let stored = self.load(Position(position.0.saturating_sub(1)), 1).await?.pop();
        let stored =
            stored.filter(|stored| stored.position == position).ok_or("a stored batch is missing")?;
        let Message { properties, body, .. } = stored.message;
        let items = blocking(move || items::decompress(&body)).await.map_err(|error| error.to_string())??;
        Ok((Progress::decode(properties).map_err(|error| error.to_string())?, items))
    }

    async fn load(&self, after: Position, count: usize) -> Result<Vec<StoredMessage>, String> {
        let (replica, queue) = (self.writer.replica().clone(), staging_queue(self.epoch));
        let loaded = blocking(move || replica.load(queue, after, count, SCAN_BYTES)).await;
        Ok(loaded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?.0)
    }
}
