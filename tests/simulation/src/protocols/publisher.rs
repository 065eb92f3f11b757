//! A publisher with a persistent session. Like paho, it resends its unfinished handshakes in order after each
//! reconnect.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::{MessageId, Payload};
use super::mqtt::{Client, Connect, PUBACK, PUBCOMP, PUBREC, PUBREL, Packet, Publish};
use super::{MqttWorkload, invalid, pause};
use crate::rng::Rng;

struct InFlight {
    message: MessageId,
    publish: Publish,
    has_pubrec: bool,
}

struct Publisher {
    workload: MqttWorkload,
    rng: Rng,
    last: MessageId,
    /// Whether the client uses the lowest free packet identifier, instead of counting up.
    reuses_ids: bool,
    in_flight: Vec<InFlight>,
    /// Whether the broker has stored a QoS 2 message for the session.
    has_session: bool,
}

pub(super) async fn run(workload: MqttWorkload, number: u32, mut rng: Rng) {
    let (id, reuses_ids) = (format!("publisher{number}"), rng.chance_permille(500));
    let mut publisher = Publisher {
        workload: workload.clone(),
        rng: rng.fork(),
        last: MessageId { publisher: number, number: 0 },
        reuses_ids,
        in_flight: Vec::new(),
        has_session: false,
    };
    let mut _abandoned = None;
    while !publisher.is_done() {
        let connect = Connect::persistent(&id, rng.chance_permille(500));
        let Some((mut client, connack)) = workload.connect(&connect, &mut rng).await else { continue };
        workload.ledger().check_session(&id, publisher.has_session, connack.session_present);
        let result = publisher.publish(&mut client).await;
        _abandoned = workload.end_randomly(&id, client, result, &mut rng).await;
        let max_ms = rng.of([2, 300]);
        pause(&mut rng, max_ms).await;
    }
    workload.ledger().publisher_finished();
}

impl Publisher {
    fn is_done(&self) -> bool {
        self.workload.is_finishing() && self.in_flight.is_empty()
    }

    async fn publish(&mut self, client: &mut Client) -> io::Result<()> {
        for InFlight { publish, has_pubrec, .. } in &self.in_flight {
            match has_pubrec {
                true => client.ack(PUBREL, publish.id).await?,
                false => client.publish(&Publish { dup: true, ..publish.clone() }).await?,
            }
        }
        let (window, mut remaining) = (self.rng.of([1, 4, 8]), self.rng.range(5, 80));
        let mut due = Instant::now();
        while !self.is_done() {
            if Instant::now() >= due {
                let burst = self.rng.range(1, 5);
                due = Instant::now() + Duration::from_millis(self.rng.range(1, 300));
                for _ in 0..burst {
                    if self.in_flight.len() < window && !self.workload.is_finishing() {
                        remaining = remaining.saturating_sub(1);
                        client.publish(&self.next_message()).await?;
                    }
                }
            }
            if let Some(packet) = client.next(due).await? {
                self.on_packet(packet, client).await?;
                // The connection ends in the middle of its handshakes.
                if remaining == 0 && !self.workload.is_finishing() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn next_message(&mut self) -> Publish {
        self.last.number += 1;
        let (message, qos) = (self.last, self.rng.of([1, 2, 2]));
        let first = if self.reuses_ids { 1 } else { message.number as u16 };
        let is_free = |id: &u16| self.in_flight.iter().all(|sent| sent.publish.id != *id);
        let publish = Publish {
            topic: format!("data/{}", message.publisher),
            payload: Payload::Data(message).to_string(),
            qos,
            id: (first..).find(is_free).unwrap_or(first),
            ..Publish::default()
        };
        self.workload.ledger().published(message, qos);
        self.in_flight.push(InFlight { message, publish: publish.clone(), has_pubrec: false });
        publish
    }

    async fn on_packet(&mut self, packet: Packet, client: &mut Client) -> io::Result<()> {
        let unexpected = || invalid(format!("unexpected {packet:?}"));
        let Packet::Ack { kind, id, reason } = packet else { return Err(unexpected()) };
        let sent = self.in_flight.iter_mut().find(|sent| sent.publish.id == id).ok_or_else(unexpected)?;
        match (kind, sent.publish.qos, sent.has_pubrec) {
            (PUBACK, 1, _) | (PUBREC, 2, false) => self.workload.ledger().acknowledged(sent.message, reason),
            (PUBCOMP, 2, true) => {}
            _ => return Err(unexpected()),
        }
        if kind == PUBREC && reason < 0x80 {
            (sent.has_pubrec, self.has_session) = (true, true);
            return client.ack(PUBREL, id).await;
        }
        self.in_flight.retain(|sent| sent.publish.id != id);
        Ok(())
    }
}
