//! Closes the connections that a peer has opened to this node once that peer has gone silent.
//!
//! HTTP/2's keepalive cannot do this alone. On a saturated link its ping queues behind bulk data, so a short timeout
//! would close a working connection and make both sides resend everything. But the sessions of a failed node must end
//! soon, because their unacknowledged messages are requeued only then.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use warren_types::NodeId;

use crate::tls::{ConnectionControl, Wire};
use crate::{PeerStatus, PeerTable};

/// How long a connection from a suspected peer may stay silent. It exceeds the keepalive interval, so a working
/// connection always receives something in this time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(6);
/// Interval between checks of a connection on which no member has opened a stream. The connection is closed
/// after two consecutive silent intervals.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// Closes an accepted connection that goes silent before a member has opened a bulk stream on it. No ping can be
/// queued behind bulk data there, so it does not need the long keepalive timeout.
pub(crate) fn close_if_abandoned(wire: Wire) -> Wire {
    let control = Arc::new(ConnectionControl::default());
    let weak = Arc::downgrade(&control);
    tokio::spawn(async move {
        let mut was_silent = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(control) = weak.upgrade().filter(|control| !control.is_watched()) else { return };
            let is_silent = !control.take_activity();
            if is_silent && was_silent {
                return control.close();
            }
            was_silent = is_silent;
        }
    });
    wire.with_control(control)
}

/// Closes the connection if it stays silent while `peer` is not connected. Runs until the connection is
/// closed for any reason.
pub(crate) async fn watch(
    peer: NodeId,
    mut peers: watch::Receiver<PeerTable>,
    control: Weak<ConnectionControl>,
) {
    let is_connected = |table: &PeerTable| table.get(&peer).is_some_and(PeerStatus::is_connected);
    while peers.wait_for(|table| !is_connected(table) || control.strong_count() == 0).await.is_ok() {
        let Some(control) = control.upgrade() else { return };
        control.take_activity();
        tokio::time::sleep(SILENCE_TIMEOUT).await;
        if !control.take_activity() && !is_connected(&peers.borrow()) {
            tracing::debug!("closing a silent connection from an unresponsive peer");
            return control.close();
        }
    }
}

/// Starts [`watch`] for a connection, unless it is running already.
pub(crate) fn start(peer: NodeId, peers: &watch::Sender<PeerTable>, control: &Arc<ConnectionControl>) {
    if control.start_watching() {
        tokio::spawn(watch(peer, peers.subscribe(), Arc::downgrade(control)));
    }
}
