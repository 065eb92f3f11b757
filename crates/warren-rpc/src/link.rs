//! Keeps one peer connected: dials, greets, sends heartbeats, notices silence and closed connections, and
//! tries again.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use warren_types::NodeId;

use crate::answer_time::AnswerTime;
use crate::dial::{client, dial};
use crate::generated::Beat;
use crate::latency::extra_timeout;
use crate::lateness::Lateness;
use crate::relay::Way;
use crate::shared::{Client, Connection, Link, Shared};
use crate::stuck::Stuck;
use crate::tls::Hangup;
use crate::{Hello, HelloError, PROTOCOL, PeerState};

/// Time between two heartbeats.
const BEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two looks at the heartbeats that shows that this process did not run.
const HELD_UP: Duration = Duration::from_millis(350);
/// Silence after which a peer is suspect: four lost heartbeats and some scheduling delay.
const SUSPECT_AFTER: Duration = Duration::from_millis(1200);
/// Silence after which the connection is closed, so that its streams end.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// How long a greeting may take.
const HELLO_TIMEOUT: Duration = Duration::from_millis(1500);
/// Silence after which another way to the peer is tried. By then other nodes have noticed if the peer itself
/// does not answer.
const DETOUR_AFTER: Duration = Duration::from_secs(2);
/// Time between two attempts to find a better way to the peer.
const ATTEMPTS: Duration = Duration::from_secs(5);
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// Greets over a connection and checks that the other side may talk to us.
pub(crate) async fn greet(client: &mut Client, shared: &Shared, address: &str) -> Result<Hello, HelloError> {
    let ours = shared.hello();
    let unreachable = |reason: String| HelloError::Unreachable { address: address.to_owned(), reason };
    let answer = tokio::time::timeout(HELLO_TIMEOUT, client.hello(ours.to_wire())).await;
    let greeting = match answer {
        Ok(Ok(greeting)) => greeting.into_inner(),
        Ok(Err(status)) => return Err(not_greeted(&status, shared, address)),
        Err(_) => return Err(unreachable("no greeting in time".to_owned())),
    };
    if greeting.protocol != PROTOCOL {
        let found = greeting.protocol;
        return Err(HelloError::Protocol { address: address.to_owned(), found, known: PROTOCOL });
    }
    let theirs = Hello::from_wire(greeting);
    shared.contacts.lock().on_greeting(&ours, &theirs, address, Instant::now());
    match (theirs.cluster, ours.cluster) {
        (Some(found), Some(ours)) if found != ours => {
            Err(HelloError::OtherCluster { address: address.to_owned(), found, ours })
        }
        (Some(_) | None, Some(_) | None) => Ok(theirs),
    }
}

/// Why a greeting failed: the peer's own error, or that it closed the connection.
fn not_greeted(status: &Status, shared: &Shared, address: &str) -> HelloError {
    // A greeting is denied for one reason only: the two nodes belong to different clusters.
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
        _ if shared.security.is_proved() => {
            HelloError::Unreachable { address, reason: status.message().to_owned() }
        }
        // A node with a secret closes a connection without one.
        _ => HelloError::Unproven {
            address,
            reason: format!("{}: has it a cluster secret, and this node none?", status.message()),
        },
    }
}

/// Runs until the peer is forgotten or `Peers` is gone.
pub(crate) async fn run(shared: Arc<Shared>, link: Arc<Link>) {
    let mut back_off = BACK_OFF_MIN;
    let mut last_heard = Instant::now();
    let mut last_error: Option<HelloError> = None;
    while shared.knows(&link) {
        let address = shared.address_of(link.node);
        match reach(&shared, link.node, &address).await {
            Ok(reached) => {
                back_off = BACK_OFF_MIN;
                last_error = None;
                last_heard = hold(&shared, &link, reached).await;
                // Dialling again at once shows whether the peer's process has ended.
                continue;
            }
            Err(error) => {
                let state = match &error {
                    HelloError::ConnectionRefused { .. } | HelloError::OtherNode { .. } => PeerState::Dead,
                    HelloError::Unreachable { .. }
                    | HelloError::Unproven { .. }
                    | HelloError::Protocol { .. }
                    | HelloError::Refused { .. }
                    | HelloError::OtherCluster { .. } => PeerState::Suspect { silent_since: last_heard },
                };
                shared.set_state(link.node, state);
                if last_error.as_ref() != Some(&error) {
                    tracing::warn!(node = %link.node, %error, "failed to connect to peer; retrying");
                    last_error = Some(error);
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(back_off) => {}
            () = link.poke.notified() => back_off = BACK_OFF_MIN,
        }
        back_off = (back_off * 2).min(BACK_OFF_MAX);
    }
    link.connection.send_replace(None);
}

/// A peer that has answered, with the connections to it.
struct Reached {
    connection: Connection,
    beats: Beats,
    hello: Hello,
    relay: Option<NodeId>,
    /// Dropped last: calls that wait on the connections end with them.
    _open: [Hangup; 2],
}

struct Beats {
    outbound: mpsc::Sender<Beat>,
    inbound: Streaming<Beat>,
}

/// Connects to a peer. If it does not answer at its address, tries to reach it through another one that is
/// connected to it.
async fn reach(shared: &Arc<Shared>, node: NodeId, address: &str) -> Result<Reached, HelloError> {
    let error = match connect(shared, node, address, Way::Direct(shared.security.clone())).await {
        Err(error @ HelloError::Unreachable { .. }) => error,
        reached => return reached,
    };
    match shared.relay_to(node) {
        Some(relay) => {
            let way = Way::through(shared, relay, node);
            connect(shared, node, address, way).await.map_err(|_| error)
        }
        None => Err(error),
    }
}

async fn connect(shared: &Arc<Shared>, node: NodeId, address: &str, way: Way) -> Result<Reached, HelloError> {
    let ours = shared.hello();
    let (channel, first) = dial(address, &way).await?;
    let mut urgent = client(channel);
    let hello = greet(&mut urgent, shared, address).await?;
    if hello.node != node {
        return Err(HelloError::OtherNode { address: address.to_owned(), found: hello.node, expected: node });
    }
    let (streams, second) = dial(address, &way).await?;
    let bulk = client(streams.clone());
    let (outbound, beats) = mpsc::channel(4);
    let mut request = Request::new(ReceiverStream::new(beats));
    ours.caller().write(request.metadata_mut());
    let unreachable = |reason: String| HelloError::Unreachable { address: address.to_owned(), reason };
    let opening = tokio::time::timeout(HELLO_TIMEOUT, urgent.liveness(request)).await;
    let inbound = match opening {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(unreachable(status.message().to_owned())),
        Err(_) => return Err(unreachable("no liveness stream in time".to_owned())),
    };
    let connection = Connection { urgent, bulk, streams };
    let beats = Beats { outbound, inbound };
    Ok(Reached { connection, beats, hello, relay: way.relay(), _open: [first, second] })
}

/// Keeps in contact with a peer, whichever way leads to it. Returns when it was last heard.
async fn hold(shared: &Arc<Shared>, link: &Link, mut reached: Reached) -> Instant {
    let mut former: Option<Reached> = None;
    loop {
        let (address, name) = (shared.address_of(link.node), &reached.hello.name);
        match reached.relay {
            None => tracing::info!(node = %link.node, %address, name, "peer connected"),
            Some(relay) => {
                tracing::warn!(
                    node = %link.node, %address, name, through = %relay,
                    "no direct link to peer; relaying through another node"
                );
            }
        }
        // The connection is published before the state, since others use it once they see the state.
        link.connection.send_replace(Some(reached.connection.clone()));
        shared.greeted(link.node, &reached.hello, reached.relay);
        // Calls that wait on the former connections end, and are repeated on the new ones.
        drop(former.take());
        match stay(shared, link, &mut reached).await {
            Outcome::Over(heard) => {
                // Unpublished before the calls on the connection end, since these are repeated.
                link.connection.send_replace(None);
                return heard;
            }
            Outcome::Instead(other) => former = Some(std::mem::replace(&mut reached, *other)),
        }
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

enum Outcome {
    /// The peer is gone, or must be dialled again; with the time when it was last heard.
    Over(Instant),
    /// The peer is reachable in a better way.
    Instead(Box<Reached>),
}

type Attempt<'a> = Pin<Box<dyn Future<Output = Result<Reached, HelloError>> + Send + 'a>>;

async fn attempted(attempt: Option<&mut Attempt<'_>>) -> Result<Reached, HelloError> {
    match attempt {
        Some(attempt) => attempt.await,
        None => std::future::pending().await,
    }
}

/// Another way to the peer that is worth a try now.
fn other_way(shared: &Arc<Shared>, node: NodeId, relay: Option<NodeId>, silent: Duration) -> Option<Way> {
    let direct = relay.is_some().then(|| Way::Direct(shared.security.clone()));
    if silent < DETOUR_AFTER {
        return direct;
    }
    let other = shared.relay_to(node).filter(|other| Some(*other) != relay);
    other.map(|other| Way::through(shared, other, node)).or(direct)
}

/// Sends heartbeats until the connection breaks, the peer has been silent for too long, was removed or has
/// moved, or there is a better way to it.
async fn stay(shared: &Arc<Shared>, link: &Link, reached: &mut Reached) -> Outcome {
    let (beats, relay) = (&mut reached.beats, reached.relay);
    let address = shared.address_of(link.node);
    let mut heard = Instant::now();
    let mut number = 0_u64;
    let mut interval = tokio::time::interval(BEAT_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut checked = Instant::now();
    let mut gossip = shared.gossip.subscribe();
    let mut attempt: Option<Attempt<'_>> = None;
    let mut attempt_due = relay.map_or(heard, |_| heard + ATTEMPTS);
    let (mut answers, mut lateness) = (AnswerTime::default(), Lateness::default());
    let mut stuck = Stuck::new(heard);
    loop {
        let probe = stuck.due();
        tokio::select! {
            // New gossip does not wait for the next heartbeat.
            Ok(()) = gossip.changed() => {
                number += 1;
                let beat = shared.next_beat(number);
                if let Err(mpsc::error::TrySendError::Closed(_)) = beats.outbound.try_send(beat) {
                    return Outcome::Over(heard);
                }
            }
            _ = interval.tick() => {
                let now = Instant::now();
                // When this process itself was not running, the peer's silence means nothing.
                if now.duration_since(checked) > SUSPECT_AFTER {
                    heard = now;
                }
                let passed = now.duration_since(checked);
                if passed >= HELD_UP {
                    answers.excuse();
                    stuck.excuse(now);
                }
                checked = now;
                link.latency.lock().tick();
                let baseline = shared.network_latency(Some(link.node));
                let extra = extra_timeout(shared.network_latency(None));
                stuck.set_baseline(baseline);
                shared.set_doubt(link.node, stuck.look(now));
                let is_late = passed <= SUSPECT_AFTER && answers.look(now, baseline);
                shared.set_late(link.node, lateness.look(passed, is_late));
                let silent = now.duration_since(heard);
                if silent > GIVE_UP_AFTER {
                    tracing::warn!(node = %link.node, ?silent, "peer timed out; closing the connection");
                    return Outcome::Over(heard);
                }
                if silent > SUSPECT_AFTER + extra {
                    shared.set_state(link.node, PeerState::Suspect { silent_since: heard });
                }
                if attempt.is_none()
                    && now >= attempt_due
                    && let Some(way) = other_way(shared, link.node, relay, silent.saturating_sub(extra))
                {
                    attempt_due = now + ATTEMPTS;
                    attempt = Some(Box::pin(connect(shared, link.node, &address, way)));
                }
                number += 1;
                answers.ask(number, now);
                stuck.ask(number, now);
                let beat = shared.next_beat(number);
                // The channel is full when the peer does not read, which its silence will show.
                if let Err(mpsc::error::TrySendError::Closed(_)) = beats.outbound.try_send(beat) {
                    return Outcome::Over(heard);
                }
            }
            beat = beats.inbound.message() => match beat {
                Ok(Some(beat)) => {
                    heard = Instant::now();
                    if heard.duration_since(checked) >= HELD_UP {
                        answers.excuse();
                        stuck.excuse(heard);
                    }
                    answers.hear(beat.number, heard);
                    if let Some(round_trip) = stuck.hear(beat.number, heard) {
                        link.latency.lock().record(round_trip);
                    }
                    shared.beat(link.node, beat);
                }
                Ok(None) | Err(_) => {
                    tracing::info!(node = %link.node, "peer closed the connection");
                    return Outcome::Over(heard);
                }
            },
            () = until(probe), if probe.is_some() => {
                let now = Instant::now();
                // If this process did not run, the next tick says so.
                if now.duration_since(checked) < HELD_UP {
                    shared.set_doubt(link.node, stuck.look(now));
                }
                number += 1;
                stuck.ask(number, now);
                // The channel is full when the peer does not read.
                let _full = beats.outbound.try_send(shared.next_beat(number));
            }
            found = attempted(attempt.as_mut()) => {
                attempt = None;
                // A peer that answers at its address again needs no relay.
                let is_better = |found: &Reached| found.relay.is_none() || heard.elapsed() >= DETOUR_AFTER;
                if let Ok(found) = found && is_better(&found) {
                    return Outcome::Instead(Box::new(found));
                }
            }
            () = link.poke.notified() => return Outcome::Over(heard),
        }
    }
}
