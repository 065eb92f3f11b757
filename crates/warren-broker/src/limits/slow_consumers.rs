//! Disconnects clients that have stopped reading. The data queued for one client is bounded, but there may be
//! thousands of clients, and a host with too many bytes in flight stops all deliveries
//! ([`warren_queue::LeaderConfig::host_window_bytes`]). When too much data is queued on this node, clients
//! that have read almost nothing for a while are therefore disconnected, and their messages go to other
//! consumers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use warren_rpc::Throttle;
use warren_types::ConnectionId;

use crate::connections::registry::{ClientEntry, ClientEvent, Clients};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Stalled clients are disconnected once the data queued for all of them reaches this many bytes.
const WAITING_MAX_BYTES: u64 = 64 << 20;
/// The minimum number of bytes that must be queued for a client to count as stalled.
const WAITING_MIN_BYTES: u64 = 256 << 10;
/// Number of consecutive checks without progress after which a client counts as stalled.
const STALLED_CHECKS: u32 = 10;
/// The number of bytes that a client must read between two checks to count as making progress.
const PROGRESS_BYTES: u64 = 16 << 10;

#[derive(Debug, Default)]
struct Progress {
    written: u64,
    stalled_checks: u32,
}

/// Checks for stalled clients until the node stops.
pub(crate) async fn watch(clients: Arc<Clients>, running: CancellationToken) {
    let mut seen: HashMap<ConnectionId, Progress> = HashMap::new();
    let throttle = Throttle::default();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let slow_clients: Vec<(ConnectionId, Arc<ClientEntry>)> = clients.slow_clients();
        let stalled = find_stalled(&mut seen, &slow_clients);
        if stalled.is_empty() {
            continue;
        }
        let waiting: u64 = stalled.iter().map(|(_, bytes)| bytes).sum();
        if waiting < WAITING_MAX_BYTES {
            continue;
        }
        if let Some(suppressed) = throttle.pass() {
            warn!(waiting, suppressed, "too much data is waiting for stalled clients; disconnecting them");
        }
        for (connection, bytes) in stalled {
            info!(
                connection = %connection.info.lock().name, bytes,
                "disconnected a client that stopped reading"
            );
            connection.mailbox.push_urgent(ClientEvent::Disconnect);
        }
    }
}

/// Returns the clients that have read almost nothing for several checks, each with the number of bytes queued
/// for it.
fn find_stalled(
    seen: &mut HashMap<ConnectionId, Progress>,
    slow_clients: &[(ConnectionId, Arc<ClientEntry>)],
) -> Vec<(Arc<ClientEntry>, u64)> {
    let before = std::mem::take(seen);
    let mut stalled = Vec::new();
    for (id, connection) in slow_clients {
        let written = connection.flow.written();
        let stalled_checks = match before.get(id) {
            Some(seen) if written < seen.written.saturating_add(PROGRESS_BYTES) => seen.stalled_checks + 1,
            Some(_) | None => 0,
        };
        seen.insert(*id, Progress { written, stalled_checks });
        if stalled_checks >= STALLED_CHECKS {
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
    use crate::connections::registry::test_entry;

    #[test]
    fn a_client_is_stalled_only_after_a_long_time_with_a_large_backlog() {
        let clients: Vec<_> = (1..=3).map(|id| (ConnectionId(id), Arc::new(test_entry()))).collect();
        let [(_, stuck), (_, slow_clients), (_, small)] = &clients[..] else { panic!("three") };
        stuck.flow.set_unwritten_bytes(1 << 20);
        slow_clients.flow.set_unwritten_bytes(1 << 20);
        small.flow.set_unwritten_bytes(1000);
        let mut seen = HashMap::new();
        for _ in 0..STALLED_CHECKS {
            assert!(find_stalled(&mut seen, &clients).is_empty());
            stuck.flow.record_written(100);
            slow_clients.flow.record_written(PROGRESS_BYTES as usize);
        }
        let stalled = find_stalled(&mut seen, &clients);
        assert_eq!(stalled.len(), 1);
        assert!(Arc::ptr_eq(&stalled[0].0, stuck));
        assert_eq!(stalled[0].1, 1 << 20);
        // A client that reads again resets its count.
        stuck.flow.record_written(PROGRESS_BYTES as usize);
        assert!(find_stalled(&mut seen, &clients).is_empty());
    }
}
