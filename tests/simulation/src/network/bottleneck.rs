//! A link of limited bandwidth out of each node, with a FIFO queue that all of the node's connections share.
//!
//! Like TCP, bulk senders keep the queue full, so a heartbeat waits behind it. A full queue also drops packets, which
//! stalls their connection for a retransmission timeout.

use std::collections::BTreeMap;

use super::{Connection, Host, Pipe, Segment};
use crate::rng::Rng;

/// Maximum payload of one packet, in bytes.
const MSS: usize = 1448;
/// Total size of the Ethernet, IP and TCP headers of one packet.
const HEADER_BYTES: usize = 66;
/// Number of packets per thousand that a full queue drops.
const LOSS_PERMILLE: u64 = 30;
/// Linux's minimum retransmission timeout, which is added to the round trip.
const RTO_MIN_MS: u64 = 200;

/// How long a dropped packet stalls its connection, with a queue of `queue_ms` in each direction.
pub(crate) fn retransmission_timeout_ms(queue_ms: u64) -> u64 {
    RTO_MIN_MS + 2 * queue_ms
}

pub(super) struct Bottlenecks {
    bits_per_s: u64,
    queue_ms: u64,
    /// Whether other traffic keeps every queue nearly full, even when its node sends little.
    has_cross_traffic: bool,
    /// When each node's queue will be empty, in microseconds.
    empty_at_us: BTreeMap<Host, u64>,
    /// Number of packets sent so far, used as the clock for round-robin scheduling.
    packets: u64,
    /// The value of `packets` when each direction of each connection last sent a packet.
    last_turn: BTreeMap<(u64, usize), u64>,
    saturated_ms: u64,
}

impl Bottlenecks {
    pub(super) fn new(bits_per_s: u64, queue_ms: u64, has_cross_traffic: bool) -> Self {
        let (empty_at_us, last_turn) = (BTreeMap::new(), BTreeMap::new());
        Self { bits_per_s, queue_ms, has_cross_traffic, empty_at_us, packets: 0, last_turn, saturated_ms: 0 }
    }

    pub(super) fn saturated_ms(&self) -> u64 {
        self.saturated_ms
    }

    /// Moves packets from the socket buffers into the queues in round-robin order, until the queues are full.
    /// Called every millisecond.
    pub(super) fn transmit(&mut self, connections: &mut BTreeMap<u64, Connection>, now: u64, rng: &mut Rng) {
        let mut senders: Vec<((u64, usize), Host, &mut Pipe)> = Vec::new();
        for (number, connection) in connections {
            // Each pipe is written by the host at the other end.
            let pipes = connection.pipes.iter_mut().zip(connection.hosts.into_iter().rev()).enumerate();
            let waiting = pipes.filter(|(_, (pipe, _))| !pipe.unsent.is_empty());
            senders.extend(waiting.map(|(side, (pipe, host))| ((*number, side), host, pipe)));
        }
        senders.sort_by_key(|(key, ..)| self.last_turn.get(key).copied());
        let mut is_saturated = false;
        while !senders.is_empty() {
            senders.retain_mut(|(key, host, pipe)| {
                let empty_at_us = self.empty_at_us.entry(*host).or_default();
                if self.has_cross_traffic {
                    *empty_at_us = (*empty_at_us).max(now * 1000 + self.queue_ms * 750);
                }
                let queued_ms = (*empty_at_us / 1000).saturating_sub(now);
                if queued_ms >= self.queue_ms {
                    is_saturated = true;
                    return false;
                }
                let Some((packet, length)) = next_packet(pipe) else { return false };
                let bits = 8 * (length + HEADER_BYTES) as u64;
                *empty_at_us = (*empty_at_us).max(now * 1000) + bits * 1_000_000 / self.bits_per_s;
                let is_dropped = queued_ms * 10 >= self.queue_ms * 9 && rng.chance_permille(LOSS_PERMILLE);
                let retransmission = if is_dropped { retransmission_timeout_ms(self.queue_ms) } else { 0 };
                pipe.last_due = pipe.last_due.max(*empty_at_us / 1000 + 1 + retransmission);
                pipe.in_flight.push_back((pipe.last_due, packet));
                self.packets += 1;
                self.last_turn.insert(*key, self.packets);
                true
            });
        }
        self.saturated_ms += u64::from(is_saturated);
    }
}

/// Takes one packet from the socket buffer, coalescing small writes. Returns it with its length.
fn next_packet(pipe: &mut Pipe) -> Option<(Segment, usize)> {
    let mut packet = Vec::new();
    while packet.len() < MSS
        && let Some(Segment::Bytes(bytes)) = pipe.unsent.front_mut()
    {
        packet.extend(bytes.drain(..bytes.len().min(MSS - packet.len())));
        if bytes.is_empty() {
            pipe.unsent.pop_front();
        }
    }
    match packet.len() {
        0 => pipe.unsent.pop_front().map(|end| (end, 0)),
        length => Some((Segment::Bytes(packet), length)),
    }
}
