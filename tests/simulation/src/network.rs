//! The simulated network: connections with latency, links that are cut in one or both directions, and machines that
//! fail with or without closing their connections.
//!
//! As in TCP, lost data is retransmitted. Packet loss, duplication and reordering therefore appear as delay, and a
//! permanent cut as silence.

mod bottleneck;
mod endpoint;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Waker;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use warren_rpc::network::{Network, Wire};

use self::bottleneck::Bottlenecks;
pub(crate) use self::bottleneck::retransmission_timeout_ms;
use self::endpoint::Endpoint;
use crate::rng::Rng;
use crate::trace::Trace;

/// Identifies a machine. All clients share one.
pub(crate) type Host = usize;
/// The host of all clients.
pub(crate) const CLIENTS: Host = 1000;

/// The maximum number of unread bytes on a connection.
const WINDOW_BYTES: usize = 512 << 10;
/// Time after which a lost SYN is sent again.
const SYN_RETRY_MS: u64 = 500;

/// A port that a machine listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Cluster,
    Amqp,
    Mqtt,
    Stomp,
    Stream,
}

/// The network of all machines. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Net(Arc<Mutex<State>>);

/// The range of extra delay on each link, in milliseconds.
type Delays = BTreeMap<(Host, Host), RangeInclusive<u64>>;

struct State {
    machines: BTreeMap<Host, Machine>,
    connections: BTreeMap<u64, Connection>,
    dials: Vec<Dial>,
    next: u64,
    /// Links that are cut, as (from, to).
    cut: BTreeSet<(Host, Host)>,
    /// Links on which a firewall refuses connections, as (from, to).
    rejected: BTreeSet<(Host, Host)>,
    slow: Delays,
    /// The cut links that [`Net::heal`] does not restore.
    severed: BTreeSet<(Host, Host)>,
    /// The delays that [`Net::heal`] does not remove.
    distances: Delays,
    /// Limits the bandwidth between nodes, if set.
    bottlenecks: Option<Bottlenecks>,
    rng: Rng,
    trace: Trace,
}

#[derive(Default)]
struct Machine {
    /// Incremented whenever the machine's process starts or stops.
    generation: u64,
    has_process: bool,
    has_power: bool,
    listeners: BTreeMap<Port, mpsc::Sender<Box<dyn Wire>>>,
}

struct Connection {
    hosts: [Host; 2],
    generations: [u64; 2],
    /// One pipe per direction. `pipes[i]` is read by `hosts[i]`.
    pipes: [Pipe; 2],
    /// Whether each endpoint has been dropped.
    closed: [bool; 2],
    /// Whether data has to pass a bottleneck.
    is_limited: bool,
}

#[derive(Default)]
struct Pipe {
    /// The sender's socket buffer: data that has not entered the bottleneck yet.
    unsent: VecDeque<Segment>,
    in_flight: VecDeque<(u64, Segment)>,
    last_due: u64,
    arrived: VecDeque<Vec<u8>>,
    bytes: usize,
    end: Option<End>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

enum Segment {
    Bytes(Vec<u8>),
    End(End),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Closed,
    Reset,
}

struct Dial {
    due: u64,
    from: Host,
    generation: u64,
    to: Host,
    port: Port,
    reply: oneshot::Sender<io::Result<Box<dyn Wire>>>,
}

impl Net {
    pub(crate) fn new(rng: Rng, trace: Trace) -> Self {
        let clients =
            Machine { generation: 1, has_process: true, has_power: true, listeners: BTreeMap::new() };
        Self(Arc::new(Mutex::new(State {
            machines: BTreeMap::from([(CLIENTS, clients)]),
            connections: BTreeMap::new(),
            dials: Vec::new(),
            next: 0,
            cut: BTreeSet::new(),
            rejected: BTreeSet::new(),
            slow: BTreeMap::new(),
            severed: BTreeSet::new(),
            distances: BTreeMap::new(),
            bottlenecks: None,
            rng,
            trace,
        })))
    }

    /// Registers the listeners of a process that has started.
    pub(crate) fn start(
        &self,
        host: Host,
        nodes: mpsc::Sender<Box<dyn Wire>>,
        clients: mpsc::Sender<Box<dyn Wire>>,
    ) {
        let mut state = self.0.lock();
        let machine = state.machines.entry(host).or_default();
        machine.generation += 1;
        machine.has_process = true;
        machine.has_power = true;
        machine.listeners = BTreeMap::from([(Port::Cluster, nodes), (Port::Amqp, clients)]);
    }

    /// Opens another port of the machine's process, and returns its incoming connections.
    pub(crate) fn listen(&self, host: Host, port: Port) -> mpsc::Receiver<Box<dyn Wire>> {
        let (sender, connections) = mpsc::channel(256);
        self.0.lock().machines.entry(host).or_default().listeners.insert(port, sender);
        connections
    }

    /// Records that the process has ended. If the machine still has power, its open connections are reset.
    pub(crate) fn stop(&self, host: Host, has_power: bool) {
        let mut state = self.0.lock();
        let State { machines, connections, rng, slow, trace, .. } = &mut *state;
        let Some(machine) = machines.get_mut(&host) else { return };
        let generation = machine.generation;
        machine.generation += 1;
        machine.has_process = false;
        machine.has_power = has_power;
        machine.listeners.clear();
        let now = trace.now_ms();
        for connection in connections.values_mut() {
            for side in 0..2 {
                let own = connection.hosts.get(side) == Some(&host)
                    && connection.generations.get(side) == Some(&generation);
                if own && has_power {
                    connection.send(side, Segment::End(End::Reset), now, rng, slow);
                }
            }
        }
    }

    /// Connects from a machine's current process.
    pub(crate) fn connect(
        &self,
        from: Host,
        to: Host,
        port: Port,
    ) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        let (reply, answered) = oneshot::channel();
        let mut state = self.0.lock();
        let due = state.trace.now_ms() + 1 + state.delay(from, to);
        let generation = state.machines.get(&from).map_or(0, |machine| machine.generation);
        state.dials.push(Dial { due, from, generation, to, port, reply });
        Box::pin(async move { answered.await.unwrap_or(Err(io::ErrorKind::TimedOut.into())) })
    }

    pub(crate) fn cut(&self, from: Host, to: Host) {
        self.0.lock().cut.insert((from, to));
    }

    /// Resets the connections that `from` has opened to `to`, and refuses new ones.
    pub(crate) fn reject(&self, from: Host, to: Host) {
        let mut state = self.0.lock();
        let State { connections, rejected, rng, slow, trace, .. } = &mut *state;
        rejected.insert((from, to));
        for connection in connections.values_mut().filter(|connection| connection.hosts == [from, to]) {
            for side in 0..2 {
                connection.send(side, Segment::End(End::Reset), trace.now_ms(), rng, slow);
            }
        }
    }

    pub(crate) fn slow(&self, from: Host, to: Host, delay_ms: RangeInclusive<u64>) {
        self.0.lock().slow.insert((from, to), delay_ms);
    }

    /// Adds a permanent delay to a link.
    pub(crate) fn set_distance(&self, from: Host, to: Host, delay_ms: u64) {
        let mut state = self.0.lock();
        state.distances.insert((from, to), delay_ms..=delay_ms);
        state.slow.insert((from, to), delay_ms..=delay_ms);
    }

    /// Cuts exactly these links until the next call, however often the network is healed.
    pub(crate) fn set_severed(&self, links: BTreeSet<(Host, Host)>) {
        let mut state = self.0.lock();
        let State { cut, severed, .. } = &mut *state;
        cut.retain(|link| !severed.contains(link));
        cut.extend(&links);
        *severed = links;
    }

    /// Returns the host that has most recently been sent data on a connection that one of `diallers` opened, other than
    /// the diallers themselves.
    pub(crate) fn last_server_of(&self, diallers: &RangeInclusive<Host>) -> Option<Host> {
        let state = self.0.lock();
        let outgoing = state.connections.values().filter_map(|connection| {
            let ([from, to], [_, requests]) = (connection.hosts, &connection.pipes);
            (diallers.contains(&from) && !diallers.contains(&to)).then_some((requests.last_due, to))
        });
        outgoing.max().map(|(_, host)| host)
    }

    /// Limits the bandwidth from each node to the other nodes. Client connections are not limited.
    pub(crate) fn limit_bandwidth(&self, bits_per_s: u64, queue_ms: u64, has_cross_traffic: bool) {
        let mut state = self.0.lock();
        state.bottlenecks = Some(Bottlenecks::new(bits_per_s, queue_ms, has_cross_traffic));
        for connection in state.connections.values_mut() {
            connection.is_limited = !connection.hosts.contains(&CLIENTS);
        }
    }

    /// Returns the total time during which at least one node's send queue was full.
    pub(crate) fn saturated_ms(&self) -> u64 {
        self.0.lock().bottlenecks.as_ref().map_or(0, Bottlenecks::saturated_ms)
    }

    /// Ends all link faults.
    pub(crate) fn heal(&self) {
        let mut state = self.0.lock();
        state.cut = state.severed.clone();
        state.rejected.clear();
        state.slow = state.distances.clone();
        let State { connections, bottlenecks, rng, slow, trace, .. } = &mut *state;
        if bottlenecks.take().is_some() {
            for connection in connections.values_mut() {
                connection.is_limited = false;
                for side in 0..2 {
                    let unsent =
                        connection.pipes.get_mut(1 - side).map(|pipe| std::mem::take(&mut pipe.unsent));
                    for segment in unsent.into_iter().flatten() {
                        connection.send(side, segment, trace.now_ms(), rng, slow);
                    }
                }
            }
        }
    }

    /// Resets some of a machine's connections, as a router does after losing its state.
    pub(crate) fn reset_some(&self, host: Host) {
        let mut state = self.0.lock();
        let State { connections, rng, slow, trace, .. } = &mut *state;
        let now = trace.now_ms();
        for connection in connections.values_mut() {
            if connection.hosts.contains(&host) && rng.chance_permille(400) {
                connection.send(0, Segment::End(End::Reset), now, rng, slow);
                connection.send(1, Segment::End(End::Reset), now, rng, slow);
            }
        }
    }

    /// Delivers all data and connection attempts that are due.
    pub(crate) fn deliver(&self) {
        let mut wakers = Vec::new();
        let mut answers = Vec::new();
        {
            let mut state = self.0.lock();
            state.complete_dials(&self.0, &mut answers);
            state.deliver_segments(&mut wakers);
        }
        for (reply, connected) in answers {
            // If the caller has stopped waiting, this drops the connection.
            drop(reply.send(connected));
        }
        wakers.into_iter().for_each(Waker::wake);
    }
}

type DialReply = (oneshot::Sender<io::Result<Box<dyn Wire>>>, io::Result<Box<dyn Wire>>);

impl State {
    fn delay(&mut self, from: Host, to: Host) -> u64 {
        delay(&mut self.rng, &self.slow, from, to)
    }

    fn is_running(&self, host: Host, generation: u64) -> bool {
        self.machines
            .get(&host)
            .is_some_and(|machine| machine.generation == generation && machine.has_process)
    }

    fn complete_dials(&mut self, shared: &Arc<Mutex<Self>>, answers: &mut Vec<DialReply>) {
        let now = self.trace.now_ms();
        for mut dial in std::mem::take(&mut self.dials) {
            if !self.is_running(dial.from, dial.generation) || dial.reply.is_closed() {
                continue;
            }
            if dial.due > now {
                self.dials.push(dial);
                continue;
            }
            let cut = self.cut.contains(&(dial.from, dial.to)) || self.cut.contains(&(dial.to, dial.from));
            let Some(machine) = self.machines.get(&dial.to).filter(|machine| machine.has_power && !cut)
            else {
                dial.due += SYN_RETRY_MS;
                self.dials.push(dial);
                continue;
            };
            let (generation, listener) = (machine.generation, machine.listeners.get(&dial.port).cloned());
            let Some(listener) = listener.filter(|_| !self.rejected.contains(&(dial.from, dial.to))) else {
                answers.push((dial.reply, Err(io::ErrorKind::ConnectionRefused.into())));
                continue;
            };
            self.next += 1;
            let connection = self.next;
            let end = |side| Box::new(Endpoint::new(Arc::clone(shared), connection, side));
            self.connections.insert(
                connection,
                Connection {
                    hosts: [dial.from, dial.to],
                    generations: [dial.generation, generation],
                    pipes: [Pipe::default(), Pipe::default()],
                    closed: [false, false],
                    is_limited: self.bottlenecks.is_some() && dial.from != CLIENTS,
                },
            );
            let (ours, theirs) = (end(0), end(1));
            match listener.try_send(theirs) {
                Ok(()) => answers.push((dial.reply, Ok(ours))),
                Err(refused) => {
                    self.connections.remove(&connection);
                    answers.push((dial.reply, Err(io::ErrorKind::ConnectionRefused.into())));
                    // Dropping an endpoint takes this lock, so the caller drops them later.
                    for end in [ours as Box<dyn Wire>, refused.into_inner()] {
                        answers.push((oneshot::channel().0, Ok(end)));
                    }
                }
            }
        }
    }

    fn deliver_segments(&mut self, wakers: &mut Vec<Waker>) {
        let now = self.trace.now_ms();
        let Self { machines, connections, cut, rng, slow, bottlenecks, trace, .. } = self;
        if let Some(bottlenecks) = bottlenecks {
            bottlenecks.transmit(connections, now, rng);
        }
        let alive = |host: Host, generation: u64| {
            machines.get(&host).is_some_and(|machine| machine.generation == generation && machine.has_process)
        };
        let powered = |host: Host| machines.get(&host).is_some_and(|machine| machine.has_power);
        connections.retain(|number, connection| {
            for side in 0..2 {
                let (Some(&host), Some(&other)) =
                    (connection.hosts.get(side), connection.hosts.get(1 - side))
                else {
                    continue;
                };
                let generation = connection.generations.get(side).copied().unwrap_or_default();
                let is_closed = connection.closed.get(side) == Some(&true);
                let mut answer_with_reset = false;
                let mut has_ended = false;
                if let Some(pipe) = connection.pipes.get_mut(side) {
                    while pipe.in_flight.front().is_some_and(|(due, _)| *due <= now) {
                        if cut.contains(&(other, host)) || !powered(host) {
                            // Retransmit later.
                            let again = now + rng.range(50, 400);
                            pipe.last_due = pipe.last_due.max(again);
                            pipe.in_flight.iter_mut().for_each(|(due, _)| *due = (*due).max(again));
                            break;
                        }
                        let Some((_, segment)) = pipe.in_flight.pop_front() else { break };
                        match segment {
                            Segment::Bytes(bytes) if alive(host, generation) && !is_closed => {
                                trace.bytes(*number * 2 + side as u64, &bytes);
                                pipe.arrived.push_back(bytes);
                            }
                            // The connection does not exist at the receiver any more.
                            Segment::Bytes(_) => answer_with_reset = true,
                            Segment::End(end) => pipe.end = Some(end),
                        }
                        wakers.extend(pipe.reader.take());
                        has_ended |= pipe.end.is_some();
                    }
                }
                if has_ended && let Some(own) = connection.pipes.get_mut(1 - side) {
                    wakers.extend(own.writer.take());
                }
                if answer_with_reset {
                    connection.send(side, Segment::End(End::Reset), now, rng, slow);
                }
            }
            let gone = |side: usize| {
                let at = |list: &[u64; 2]| list.get(side).copied().unwrap_or_default();
                let host = connection.hosts.get(side).copied().unwrap_or_default();
                connection.closed.get(side) == Some(&true) || !alive(host, at(&connection.generations))
            };
            !(gone(0) && gone(1))
        });
    }
}

fn delay(rng: &mut Rng, slow: &Delays, from: Host, to: Host) -> u64 {
    // One packet in 200 is lost and retransmitted.
    let lost = if rng.chance_permille(5) { rng.range(20, 250) } else { 0 };
    let added = slow.get(&(from, to)).map_or(0, |added| rng.range(*added.start(), added.end() + 1));
    rng.range(1, 4) + lost + added
}

impl Connection {
    /// Sends data or an end of stream from `side`.
    fn send(&mut self, side: usize, segment: Segment, now: u64, rng: &mut Rng, slow: &Delays) {
        let (Some(&from), Some(&to)) = (self.hosts.get(side), self.hosts.get(1 - side)) else { return };
        let Some(pipe) = self.pipes.get_mut(1 - side) else { return };
        if self.is_limited {
            pipe.unsent.push_back(segment);
        } else {
            pipe.last_due = pipe.last_due.max(now + delay(rng, slow, from, to));
            pipe.in_flight.push_back((pipe.last_due, segment));
        }
    }
}

/// A node's view of the network, in which `nN:25672` is machine `N`.
pub(crate) struct NodeNet {
    pub(crate) net: Net,
    pub(crate) host: Host,
}

impl Network for NodeNet {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        let host =
            address.strip_prefix('n').and_then(|rest| rest.split(':').next()).and_then(|n| n.parse().ok());
        match host {
            Some(host) => self.net.connect(self.host, host, Port::Cluster),
            None => Box::pin(async { Err(io::ErrorKind::AddrNotAvailable.into()) }),
        }
    }
}
