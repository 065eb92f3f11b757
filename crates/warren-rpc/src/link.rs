//! Keeps one peer connected: dials it, performs the handshake, sends heartbeats, detects failures and reconnects.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use warren_types::NodeId;

use crate::bulk::BODIES_PATH;
use crate::dial::{BULK_KEEPALIVE_TIMEOUT, KEEPALIVE_TIMEOUT, client, dial};
use crate::generated::Beat;
use crate::lateness::Lateness;
use crate::relay::Route;
use crate::response_time::ResponseTime;
use crate::shared::{Client, Connection, Link, Shared};
use crate::suspicion::SuspicionDetector;
use crate::tls::CloseGuard;
use crate::{Hello, HelloError, PROTOCOL, PeerState, release};

/// Interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// The gap between two heartbeat ticks at which this process is considered to have stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(350);
/// Time without a response after which a peer is suspect. It allows for four lost heartbeats and some
/// scheduling delay.
const SUSPECT_AFTER: Duration = Duration::from_millis(1200);
/// Time without a response after which the connection is closed, so that its streams end.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the handshake.
const HELLO_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time without a response after which a relay is tried. By then, the other nodes know whether the peer
/// itself is down.
const RELAY_AFTER: Duration = Duration::from_secs(2);
/// Interval between attempts to find a better route to the peer.
const REROUTE_INTERVAL: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Performs the handshake, and checks the peer's protocol version, cluster and release.
pub(crate) async fn handshake(
    client: &mut Client,
    shared: &Shared,
    address: &str,
) -> Result<Hello, HelloError> {
    let ours = shared.hello();
    let unreachable = |reason: String| HelloError::Unreachable { address: address.to_owned(), reason };
    let response = tokio::time::timeout(HELLO_TIMEOUT, client.hello(ours.to_wire())).await;
    let greeting = match response {
        Ok(Ok(greeting)) => greeting.into_inner(),
        Ok(Err(status)) => return Err(handshake_error(&status, shared, address)),
        Err(_) => return Err(unreachable("handshake timed out".to_owned())),
    };
    if greeting.protocol != PROTOCOL {
        let found = greeting.protocol;
        return Err(HelloError::Protocol { address: address.to_owned(), found, known: PROTOCOL });
    }
    let log_format = greeting.log_format;
    let theirs = Hello::from_wire(greeting);
    shared.contacts.lock().on_handshake(&ours, &theirs, address, Instant::now());
    shared.trust(&theirs);
    match (theirs.cluster, ours.cluster) {
        (Some(found), Some(ours)) if found != ours => {
            Err(HelloError::OtherCluster { address: address.to_owned(), found, ours })
        }
        (Some(_) | None, Some(_) | None) => {
            let probe = Box::pin(release::probe(client, shared));
            release::check(shared, &theirs.name, log_format, probe)
                .await
                .map_err(HelloError::OlderRelease)?;
            Ok(theirs)
        }
    }
}

/// Checks that an address may be dialed.
///
/// # Errors
/// Returns [`HelloError::Unreachable`] if the address is avoided.
fn check_not_avoided(shared: &Shared, address: &str) -> Result<(), HelloError> {
    if !shared.avoids(address) {
        return Ok(());
    }
    let reason = "this node's address and seeds have changed, so that address may belong to the cluster that it was \
                  cloned from; if it is the same cluster, add the address to `seeds`";
    Err(HelloError::Unreachable { address: address.to_owned(), reason: reason.to_owned() })
}

/// Classifies a failed handshake.
fn handshake_error(status: &Status, shared: &Shared, address: &str) -> HelloError {
    // A handshake is denied only when the two nodes belong to different clusters.
    if status.code() == Code::PermissionDenied {
        shared.contacts.lock().on_foreign(address, Instant::now());
    }
    let address = address.to_owned();
    match status.code() {
        Code::PermissionDenied | Code::AlreadyExists => {
            HelloError::Refused { address, reason: status.message().to_owned() }
        }
        Code::FailedPrecondition | Code::Unauthenticated => {
            HelloError::Unreachable { address, reason: status.message().to_owned() }
        }
        _ if shared.security.requires_authentication() => {
            HelloError::Unreachable { address, reason: status.message().to_owned() }
        }
        // A node that has a secret closes connections from nodes that have none.
        _ => HelloError::Unauthenticated {
            address,
            reason: format!(
                "{}; the peer may require a cluster secret, which this node does not have (if the cluster \
                 has generated its own, `warren nodes secret` prints it on a member)",
                status.message()
            ),
        },
    }
}

/// Keeps the peer connected until it is removed or `Peers` is dropped.
pub(crate) async fn run(shared: Arc<Shared>, link: Arc<Link>) {
    let mut backoff = BACKOFF_MIN;
    let mut last_response = Instant::now();
    let mut last_error: Option<HelloError> = None;
    while shared.is_current_link(&link) {
        let address = shared.address_of(link.node);
        match connect_or_relay(&shared, link.node, &address, last_response).await {
            Ok(established) => {
                backoff = BACKOFF_MIN;
                last_error = None;
                last_response = maintain(&shared, &link, established).await;
                // Redialing immediately shows whether the peer refuses connections.
                continue;
            }
            Err(error) => {
                let state = match &error {
                    HelloError::ConnectionRefused { .. } | HelloError::OtherNode { .. } => {
                        PeerState::Refusing { silent_since: last_response }
                    }
                    HelloError::Unreachable { .. }
                    | HelloError::Unauthenticated { .. }
                    | HelloError::Protocol { .. }
                    | HelloError::OlderRelease(_)
                    | HelloError::Refused { .. }
                    | HelloError::OtherCluster { .. } => PeerState::Suspect { silent_since: last_response },
                };
                shared.set_state(link.node, state);
                if last_error.as_ref() != Some(&error) {
                    let is_down = matches!(
                        error,
                        HelloError::ConnectionRefused { .. } | HelloError::Unreachable { .. }
                    );
                    if is_down && shared.stopping.lock().contains(&link.node) {
                        tracing::info!(node = %shared.name_of(link.node), %error, "peer has stopped; waiting for it to return");
                    } else {
                        tracing::warn!(node = %shared.name_of(link.node), %error, "failed to connect to peer; retrying");
                    }
                    last_error = Some(error);
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(backoff) => {}
            () = link.wake.notified() => backoff = BACKOFF_MIN,
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    link.connection.send_replace(None);
}

/// The connections to a peer that has completed the handshake.
struct PeerConnection {
    connection: Connection,
    heartbeats: HeartbeatStream,
    hello: Hello,
    relay: Option<NodeId>,
    /// Notified when a call finds that one of the two connections has broken.
    broken: Arc<Notify>,
    /// Guards that close the two connections and fail their pending calls. They are dropped last.
    _open: [CloseGuard; 2],
}

struct HeartbeatStream {
    outbound: mpsc::Sender<Beat>,
    inbound: Streaming<Beat>,
}

/// Connects to a peer. If it is unreachable or refuses, tries a relay through a node that is connected to it.
async fn connect_or_relay(
    shared: &Arc<Shared>,
    node: NodeId,
    address: &str,
    silent_since: Instant,
) -> Result<PeerConnection, HelloError> {
    let error = match connect(shared, node, address, Route::Direct(shared.security.clone())).await {
        Err(error @ HelloError::Unreachable { .. }) => error,
        Err(error @ HelloError::ConnectionRefused { .. }) => {
            // After a crash, the elections must not wait for the relay to fail.
            shared.set_state(node, PeerState::Refusing { silent_since });
            error
        }
        established => return established,
    };
    match shared.relay_to(node) {
        Some(relay) => {
            let route = Route::through(shared, relay, node);
            connect(shared, node, address, route).await.map_err(|_| error)
        }
        None => Err(error),
    }
}

async fn connect(
    shared: &Arc<Shared>,
    node: NodeId,
    address: &str,
    route: Route,
) -> Result<PeerConnection, HelloError> {
    // A relay ignores the address, and reaches only the nodes that it is connected to itself.
    if route.relay().is_none() {
        check_not_avoided(shared, address)?;
    }
    let ours = shared.hello();
    let is_plain = route.relay().is_none() && !shared.security.requires_authentication();
    let broken = Arc::new(Notify::new());
    let (channel, first) = dial(address, &route, KEEPALIVE_TIMEOUT, Arc::clone(&broken)).await?;
    let mut urgent = client(channel);
    let hello = handshake(&mut urgent, shared, address).await?;
    if hello.node != node {
        return Err(HelloError::OtherNode { address: address.to_owned(), found: hello.node, expected: node });
    }
    let (streams, second) = dial(address, &route, BULK_KEEPALIVE_TIMEOUT, Arc::clone(&broken)).await?;
    let bulk = client(streams.clone());
    let (outbound, heartbeats) = mpsc::channel(4);
    let mut request = Request::new(ReceiverStream::new(heartbeats));
    ours.caller().write(request.metadata_mut());
    let unreachable = |reason: String| HelloError::Unreachable { address: address.to_owned(), reason };
    let opening = tokio::time::timeout(HELLO_TIMEOUT, urgent.liveness(request)).await;
    let inbound = match opening {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(unreachable(status.message().to_owned())),
        Err(_) => return Err(unreachable("timed out opening the heartbeat stream".to_owned())),
    };
    let connection = Connection { urgent, bulk, streams, is_plain };
    let heartbeats = HeartbeatStream { outbound, inbound };
    Ok(PeerConnection { connection, heartbeats, hello, relay: route.relay(), broken, _open: [first, second] })
}

/// Maintains the connection to a peer until it closes, switching routes as needed. Returns the time of the
/// peer's last response.
async fn maintain(shared: &Arc<Shared>, link: &Link, mut established: PeerConnection) -> Instant {
    let mut previous: Option<PeerConnection> = None;
    loop {
        let (address, name) = (shared.address_of(link.node), &established.hello.name);
        match established.relay {
            None => tracing::info!(node = %name, %address, "peer connected"),
            Some(relay) => {
                tracing::warn!(
                    node = %name, %address, through = %shared.name_of(relay),
                    "no direct link to peer; relaying through another node"
                );
            }
        }
        // Publish the connection before the state, because callers use it as soon as they see the state.
        link.connection.send_replace(Some(established.connection.clone()));
        shared.on_connected(link.node, &established.hello, established.relay);
        // Calls that are pending on the old connections fail, and are retried on the new ones.
        drop(previous.take());
        // Dropping the set ends the task together with the connection.
        let mut tasks = JoinSet::new();
        tasks.spawn(send_bodies(Arc::clone(shared), link.node));
        match exchange_heartbeats(shared, link, &mut established).await {
            Outcome::Closed(last_response) => {
                // Unpublish the connection before its pending calls fail, so that their retries do not use
                // it.
                link.connection.send_replace(None);
                return last_response;
            }
            Outcome::Rerouted(other) => previous = Some(std::mem::replace(&mut established, *other)),
        }
    }
}

/// Keeps a stream for shared bodies open. The peer refuses it while this node is not a member yet.
async fn send_bodies(shared: Arc<Shared>, node: NodeId) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let open = |stream: u64, frames| shared.open_stream(node, BODIES_PATH, stream.to_string(), frames);
        Arc::clone(&shared.bodies).send((node, shared.hello().incarnation), open).await;
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(REROUTE_INTERVAL);
    }
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

enum Outcome {
    /// The connection is closed. Holds the time of the peer's last response.
    Closed(Instant),
    /// A better route to the peer is available.
    Rerouted(Box<PeerConnection>),
}

type Attempt<'a> = Pin<Box<dyn Future<Output = Result<PeerConnection, HelloError>> + Send + 'a>>;

async fn poll_attempt(attempt: Option<&mut Attempt<'_>>) -> Result<PeerConnection, HelloError> {
    match attempt {
        Some(attempt) => attempt.await,
        None => std::future::pending().await,
    }
}

/// Returns an alternative route to the peer, if one is worth trying now.
fn alternative_route(
    shared: &Arc<Shared>,
    node: NodeId,
    relay: Option<NodeId>,
    connection: &Connection,
    silent: Duration,
) -> Option<Route> {
    // The peer will close a connection without authentication once the cluster enforces its generated secret.
    let is_outdated = connection.is_plain && shared.security.requires_authentication();
    let direct = (relay.is_some() || is_outdated).then(|| Route::Direct(shared.security.clone()));
    if silent < RELAY_AFTER {
        return direct;
    }
    let other = shared.relay_to(node).filter(|other| Some(*other) != relay);
    other.map(|other| Route::through(shared, other, node)).or(direct)
}

/// Sends heartbeats until the connection breaks, the peer times out, moves or is removed, or a better route is found.
async fn exchange_heartbeats(shared: &Arc<Shared>, link: &Link, established: &mut PeerConnection) -> Outcome {
    let (heartbeats, relay) = (&mut established.heartbeats, established.relay);
    let address = shared.address_of(link.node);
    let mut last_response = Instant::now();
    let mut number = 0_u64;
    let mut interval = tokio::time::interval(HEARTBEAT_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut checked = Instant::now();
    let mut gossip = shared.gossip.subscribe();
    let mut attempt: Option<Attempt<'_>> = None;
    let mut attempt_due = relay.map_or(last_response, |_| last_response + REROUTE_INTERVAL);
    let (mut response_time, mut lateness) = (ResponseTime::default(), Lateness::default());
    let mut detector = SuspicionDetector::new(last_response);
    loop {
        let probe = detector.due();
        tokio::select! {
            // Send changed gossip immediately instead of waiting for the next heartbeat.
            Ok(()) = gossip.changed() => {
                number += 1;
                let beat = shared.next_heartbeat(number);
                if let Err(mpsc::error::TrySendError::Closed(_)) = heartbeats.outbound.try_send(beat) {
                    return Outcome::Closed(last_response);
                }
            }
            _ = interval.tick() => {
                let now = Instant::now();
                // If this process was stalled, the gap in responses is not evidence that the peer has failed.
                if now.duration_since(checked) > SUSPECT_AFTER {
                    last_response = now;
                }
                let elapsed = now.duration_since(checked);
                if elapsed >= STALL_THRESHOLD {
                    response_time.discard_pending();
                    detector.discard_pending(now);
                }
                checked = now;
                shared.tick_latency(link, now);
                let queueing = shared.congestion.lock().delay(now);
                let baseline = shared.network_latency(Some(link.node)).max(queueing);
                let extra = shared.extra_timeout();
                detector.set_baseline(baseline);
                shared.set_suspicion(link.node, detector.update(now));
                let is_late = elapsed <= SUSPECT_AFTER && response_time.is_late(now, baseline);
                shared.set_late(link.node, lateness.sample(elapsed, is_late));
                let silent = now.duration_since(last_response);
                if silent > SILENCE_TIMEOUT {
                    tracing::warn!(node = %established.hello.name, ?silent, "peer timed out; closing the connection");
                    return Outcome::Closed(last_response);
                }
                if silent > SUSPECT_AFTER + extra {
                    shared.set_state(link.node, PeerState::Suspect { silent_since: last_response });
                }
                if attempt.is_none()
                    && now >= attempt_due
                    && let Some(route) =
                        alternative_route(shared, link.node, relay, &established.connection, silent.saturating_sub(extra))
                {
                    attempt_due = now + REROUTE_INTERVAL;
                    attempt = Some(Box::pin(connect(shared, link.node, &address, route)));
                }
                number += 1;
                response_time.on_sent(number, now);
                detector.on_sent(number, now);
                let beat = shared.next_heartbeat(number);
                // The channel is full when the peer stops reading, which the timeout detects.
                if let Err(mpsc::error::TrySendError::Closed(_)) = heartbeats.outbound.try_send(beat) {
                    return Outcome::Closed(last_response);
                }
            }
            beat = heartbeats.inbound.message() => match beat {
                Ok(Some(beat)) => {
                    last_response = Instant::now();
                    if last_response.duration_since(checked) >= STALL_THRESHOLD {
                        response_time.discard_pending();
                        detector.discard_pending(last_response);
                    }
                    response_time.on_response(beat.number, last_response);
                    if let Some(round_trip) = detector.on_response(beat.number, last_response) {
                        link.latency.lock().record(round_trip);
                    }
                    shared.on_heartbeat_response(link.node, beat);
                }
                Ok(None) | Err(_) => {
                    tracing::info!(node = %established.hello.name, "peer closed the connection");
                    return Outcome::Closed(last_response);
                }
            },
            () = sleep_until_some(probe), if probe.is_some() => {
                let now = Instant::now();
                // A stall of this process is handled by the next tick.
                if now.duration_since(checked) < STALL_THRESHOLD {
                    shared.set_suspicion(link.node, detector.update(now));
                }
                number += 1;
                detector.on_sent(number, now);
                // The channel is full when the peer does not read.
                let _full = heartbeats.outbound.try_send(shared.next_heartbeat(number));
            }
            found = poll_attempt(attempt.as_mut()) => {
                attempt = None;
                // A peer that is directly reachable again needs no relay.
                let is_better = |found: &PeerConnection| found.relay.is_none() || last_response.elapsed() >= RELAY_AFTER;
                if let Ok(found) = found && is_better(&found) {
                    return Outcome::Rerouted(Box::new(found));
                }
            }
            () = link.wake.notified() => return Outcome::Closed(last_response),
            () = established.broken.notified() => return Outcome::Closed(last_response),
        }
    }
}
