//! Disconnects clients that have stopped reading. The bytes waiting for one client are bounded, but there may
//! be thousands of clients, and a host with too many bytes in flight stops all deliveries
//! ([`warren_queue::LeaderConfig::transit_bytes_all`]). So when much data is waiting on this node, clients
//! that have read almost nothing for a while are disconnected, and their messages go to others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use warren_rpc::Throttle;
use warren_types::ConnectionId;

use crate::client::registry::ClientEntry;
use crate::context::Broker;

/// Time between two looks.
const LOOK: Duration = Duration::from_secs(3);
/// Bytes waiting for stalled clients of this node at which these are disconnected.
const WAITING_MAX_BYTES: u64 = 64 << 20;
/// Bytes that must wait for a client for it to count as stalled.
const WAITING_MIN_BYTES: u64 = 256 << 10;
/// Successive checks at which a client has taken almost nothing, after which it counts as stalled.
const LOOKS: u32 = 10;
/// A client that takes fewer bytes than this between two checks has taken almost nothing.
const PROGRESS_BYTES: u64 = 16 << 10;

#[derive(Debug, Default)]
struct Seen {
    written: u64,
    looks: u32,
}

/// Checks for stalled clients until the node stops.
pub(crate) async fn watch(broker: Arc<Broker>, running: CancellationToken) {
    let mut seen: HashMap<ConnectionId, Seen> = HashMap::new();
    let told = Throttle::default();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            () = tokio::time::sleep(LOOK) => {}
        }
        let slow: Vec<(ConnectionId, Arc<ClientEntry>)> = broker.clients().slow();
        let stalled = look(&mut seen, &slow);
        if stalled.is_empty() {
            continue;
        }
        let waiting: u64 = stalled.iter().map(|(_, bytes)| bytes).sum();
        if waiting < WAITING_MAX_BYTES {
            continue;
        }
        if let Some(held_back) = told.pass() {
            warn!(waiting, held_back, "too much data is waiting for stalled clients; disconnecting them");
        }
        for (connection, bytes) in stalled {
            info!(
                connection = %connection.info.lock().name, bytes,
                "disconnected a client that stopped reading"
            );
            connection.cut.notify_one();
        }
    }
}

/// The clients that have read almost nothing for several checks, with the bytes waiting for each.
fn look(
    seen: &mut HashMap<ConnectionId, Seen>,
    slow: &[(ConnectionId, Arc<ClientEntry>)],
) -> Vec<(Arc<ClientEntry>, u64)> {
    let before = std::mem::take(seen);
    let mut stalled = Vec::new();
    for (id, connection) in slow {
        let written = connection.flow.written();
        let looks = match before.get(id) {
            Some(seen) if written < seen.written.saturating_add(PROGRESS_BYTES) => seen.looks + 1,
            Some(_) | None => 0,
        };
        seen.insert(*id, Seen { written, looks });
        if looks >= LOOKS {
            let waiting = connection.waiting_bytes();
            if waiting >= WAITING_MIN_BYTES {
                stalled.push((Arc::clone(connection), waiting));
            }
        }
    }
    stalled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::registry::unserved;

    #[test]
    fn only_who_takes_next_to_nothing_for_long_while_much_waits_for_it_is_stalled() {
        let clients: Vec<_> = (1..=3).map(|id| (ConnectionId(id), Arc::new(unserved()))).collect();
        let [(_, deaf), (_, slow), (_, small)] = &clients[..] else { panic!("three") };
        deaf.flow.note_unwritten(1 << 20);
        slow.flow.note_unwritten(1 << 20);
        small.flow.note_unwritten(1000);
        let mut seen = HashMap::new();
        for _ in 0..LOOKS {
            assert!(look(&mut seen, &clients).is_empty());
            deaf.flow.note_written(100);
            slow.flow.note_written(PROGRESS_BYTES as usize);
        }
        let stalled = look(&mut seen, &clients);
        assert_eq!(stalled.len(), 1);
        assert!(Arc::ptr_eq(&stalled[0].0, deaf));
        assert_eq!(stalled[0].1, 1 << 20);
        // A client that reads something is counted anew.
        deaf.flow.note_written(PROGRESS_BYTES as usize);
        assert!(look(&mut seen, &clients).is_empty());
    }
}
