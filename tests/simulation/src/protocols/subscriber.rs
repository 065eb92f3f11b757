//! A subscriber with a persistent session. It subscribes once, and relies on the session from then on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::Consumer;
use super::mqtt::{
    Client, Connect, PUBACK, PUBCOMP, PUBREC, PUBREL, Packet, Publish, RECEIVE_MAXIMUM, SUBACK,
};
use super::{MqttWorkload, invalid, pause};
use crate::rng::Rng;

struct Subscriber {
    workload: MqttWorkload,
    number: u32,
    rng: Rng,
    is_subscribed: bool,
    /// The QoS 2 messages that wait for PUBREL.
    unreleased: BTreeMap<u16, Publish>,
}

pub(super) async fn run(workload: MqttWorkload, number: u32, mut rng: Rng) {
    let id = format!("subscriber{number}");
    let mut subscriber = Subscriber {
        workload: workload.clone(),
        number,
        rng: rng.fork(),
        is_subscribed: false,
        unreleased: BTreeMap::new(),
    };
    let mut _abandoned = None;
    loop {
        let connect = Connect::persistent(&id, rng.chance_permille(500));
        let Some((mut client, connack)) = workload.connect(&connect, &mut rng).await else { continue };
        workload.ledger().check_session(&id, subscriber.is_subscribed, connack.session_present);
        let result = subscriber.receive(&mut client, connect.is_v5).await;
        _abandoned = workload.end_randomly(&id, client, result, &mut rng).await;
        let max_ms = rng.of([2, 600]);
        pause(&mut rng, max_ms).await;
    }
}

impl Subscriber {
    /// Whether this subscriber passes a QoS 2 message to the application at PUBREL, as Paho does. MQTT.js and
    /// the Java client do so at PUBLISH.
    fn delivers_at_pubrel(&self) -> bool {
        self.number.is_multiple_of(2)
    }

    async fn receive(&mut self, client: &mut Client, is_v5: bool) -> io::Result<()> {
        if !self.is_subscribed {
            client.subscribe(&[("data/#", 2), ("status/+", 1)]).await?;
        }
        let (latency_ms, mut remaining) = (self.rng.of([0, 0, 20]), self.rng.range(10, 400));
        // The responses that are not sent yet, and the deliveries that count against the Receive Maximum.
        let (mut responses, mut in_flight) = (VecDeque::<(Instant, u8, u16)>::new(), BTreeSet::new());
        while remaining > 0 || self.workload.is_finishing() {
            while let Some((_, kind, id)) = responses.pop_front_if(|(due, ..)| *due <= Instant::now()) {
                if kind != PUBREC {
                    in_flight.remove(&id);
                }
                client.ack(kind, id).await?;
            }
            let deadline =
                responses.front().map_or(Instant::now() + Duration::from_secs(2), |(due, ..)| *due);
            let Some(packet) = client.next(deadline).await? else { continue };
            remaining = remaining.saturating_sub(1);
            if let Packet::Publish(publish) = &packet
                && publish.qos > 0
                && in_flight.insert(publish.id)
                && is_v5
                && in_flight.len() > RECEIVE_MAXIMUM.into()
            {
                return Err(invalid("the Receive Maximum is exceeded"));
            }
            let due = Instant::now() + Duration::from_millis(latency_ms);
            responses.extend(self.on_packet(packet)?.map(|(kind, id)| (due, kind, id)));
        }
        Ok(())
    }

    /// Handles a packet, and returns the type and packet ID of the response to send, if any.
    fn on_packet(&mut self, packet: Packet) -> io::Result<Option<(u8, u16)>> {
        let (consumer, mut ledger) = (Consumer::Subscriber(self.number), self.workload.ledger());
        Ok(match packet {
            Packet::Publish(publish) if publish.qos < 2 => {
                ledger.delivered(consumer, &publish.payload, publish.dup);
                (publish.qos == 1).then_some((PUBACK, publish.id))
            }
            Packet::Publish(publish) => {
                let id = publish.id;
                if !self.delivers_at_pubrel() && !self.unreleased.contains_key(&id) {
                    ledger.delivered(consumer, &publish.payload, publish.dup);
                }
                self.unreleased.insert(id, publish);
                Some((PUBREC, id))
            }
            Packet::Ack { kind: PUBREL, id, .. } => {
                if let Some(publish) = self.unreleased.remove(&id).filter(|_| self.delivers_at_pubrel()) {
                    ledger.delivered(consumer, &publish.payload, publish.dup);
                }
                Some((PUBCOMP, id))
            }
            Packet::Ack { kind: SUBACK, reason, .. } => {
                if reason < 0x80 {
                    self.is_subscribed = true;
                    ledger.subscribed(consumer);
                }
                None
            }
            Packet::Ack { .. } => return Err(invalid(format!("unexpected {packet:?}"))),
        })
    }
}
