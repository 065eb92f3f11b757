//! A client that stores offsets under several names and queries them, and the check of the results.
//!
//! StoreOffset has no response. A write that was in flight on an abandoned connection may therefore take effect after
//! a later write on the next connection, but only once, and never after a later write on its own connection.

use std::collections::BTreeSet;
use std::io;

use super::ledger::Counter;
use super::wire::{Client, Request, code, key};
use super::{Phase, Stream, StreamWorkload, within};
use crate::rng::Rng;

/// The name under which the tracker appears among the producers.
pub(super) const TRACKER: u32 = u32::MAX;

/// The history of one name. Each write stores its own index, so a result identifies its write.
struct Reference {
    name: &'static str,
    /// The chance per step that the client stores an offset, in thousandths. A name that is rarely written must
    /// survive checkpoints and snapshots.
    store_permille: u64,
    /// The connection of each write.
    writes: Vec<u32>,
    /// The writes that are known to have been replaced.
    replaced: BTreeSet<usize>,
    last_result: Option<usize>,
}

pub(super) async fn run(workload: StreamWorkload, mut rng: Rng) {
    workload.ledger().producer_started(TRACKER);
    let mut references = [("busy", 900), ("slow", 150), ("once", 0)].map(|(name, store_permille)| {
        Reference { name, store_permille, writes: Vec::new(), replaced: BTreeSet::new(), last_result: None }
    });
    for connection in 0.. {
        let is_last = workload.phase() == Phase::Finishing;
        let mut client = workload.connect("tracker", None, &mut rng).await;
        let result = track(&workload, &mut client, connection, &mut references, &mut rng).await;
        if is_last && result.is_ok() {
            break;
        }
        workload.end("tracker", client, result, &mut rng).await;
    }
    workload.ledger().producer_finished(TRACKER);
}

async fn track(
    workload: &StreamWorkload,
    client: &mut Client,
    connection: u32,
    references: &mut [Reference],
    rng: &mut Rng,
) -> io::Result<()> {
    for _ in 0..rng.range(1, 8) {
        let is_finishing = workload.phase() == Phase::Finishing;
        for reference in references.iter_mut() {
            if reference.last_result.is_none()
                || (!is_finishing && rng.chance_permille(reference.store_permille))
            {
                reference.store(workload, client, connection).await?;
            }
            if is_finishing || reference.last_result.is_none() || rng.chance_permille(400) {
                reference.query(workload, client, connection).await?;
            }
        }
        if is_finishing {
            break;
        }
        if let Some(frame) = client.next(within(rng, 500)).await? {
            return Err(frame.unexpected());
        }
    }
    Ok(())
}

impl Reference {
    async fn store(
        &mut self,
        workload: &StreamWorkload,
        client: &mut Client,
        connection: u32,
    ) -> io::Result<()> {
        let value = self.writes.len() as u64;
        self.writes.push(connection);
        workload.record(format_args!("tracker: stores {value} as {}", self.name));
        client
            .send(Request::new(key::STORE_OFFSET).string(self.name).string(Stream::Events.name()).u64(value))
            .await
    }

    async fn query(
        &mut self,
        workload: &StreamWorkload,
        client: &mut Client,
        connection: u32,
    ) -> io::Result<()> {
        let query = Request::call(key::QUERY_OFFSET).string(self.name).string(Stream::Events.name());
        let (code, mut response) = client.call(query, &[code::OK, code::NO_OFFSET]).await?;
        let (result, before) = ((code == code::OK).then_some(response.number(8)? as usize), self.last_result);
        workload.record(format_args!("tracker: {} is {result:?}", self.name));
        workload.ledger().count(Counter::OffsetQueries, 1);
        if !self.accept(result, connection) {
            workload.context.history.violation(format_args!(
                "stored offset: node {} returns {result:?} for {}, after the result {before:?} and {} writes",
                client.host,
                self.name,
                self.writes.len()
            ));
        } else if result < before {
            workload.ledger().count(Counter::LateOffsets, 1);
        }
        Ok(())
    }

    /// Records the result of a query on `connection`, and returns whether it is possible.
    fn accept(&mut self, result: Option<usize>, connection: u32) -> bool {
        // A query follows the writes of its own connection.
        if self.writes.last() == Some(&connection) && !self.replaced.contains(&(self.writes.len() - 1)) {
            self.record_applied(self.writes.len() - 1);
        }
        let Some(write) = result else { return self.last_result.is_none() };
        let is_possible = write < self.writes.len() && !self.replaced.contains(&write);
        self.record_applied(write);
        is_possible
    }

    fn record_applied(&mut self, write: usize) {
        let earlier =
            (0..write.min(self.writes.len())).filter(|one| self.writes.get(*one) == self.writes.get(write));
        self.replaced.extend(earlier);
        self.replaced.extend(self.last_result.replace(write).filter(|last| *last != write));
    }
}
