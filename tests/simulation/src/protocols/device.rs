//! Devices that report their status in retained messages and wills, and a dashboard that reads them.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::Payload;
use super::mqtt::{Client, Connect, PUBACK, Packet, Publish, SUBACK, Will};
use super::{CloseMode, MqttWorkload, invalid, pause};
use crate::clients::ClientContext;
use crate::network::{CLIENTS, Host, Port};
use crate::plain::must_stop;
use crate::rng::Rng;

/// Runs a device. On each connection, it announces that it is online and then publishes increasing values,
/// one at a time.
pub(super) async fn run(workload: MqttWorkload, device: u32, mut rng: Rng) {
    let (id, is_persistent) = (format!("device{device}"), rng.chance_permille(600));
    let delay_s = if is_persistent { rng.of([0, 2]) } else { 0 };
    // Some devices leave before the end of the run, and the others stay connected.
    let (leaves, mut value, mut _abandoned) = (rng.chance_permille(300), 0, None);
    for connection in 1.. {
        let (topic, payload) =
            (format!("status/{device}"), Payload::Offline { device, connection }.to_string());
        let will = Some(Will { topic, payload, delay_s });
        let is_v5 = delay_s > 0 || rng.chance_permille(500);
        let connect = Connect { is_persistent, will, ..Connect::persistent(&id, is_v5) };
        workload.ledger().device_connecting(device, connection, delay_s);
        let Some((mut client, connack)) = workload.connect(&connect, &mut rng).await else { continue };
        if !is_persistent && connack.session_present {
            workload.ledger().violation(format_args!("session: {id} has one after a clean start"));
        }
        workload.ledger().device_connected(device, connection);
        let is_last = leaves && workload.is_finishing();
        let until = Instant::now() + Duration::from_millis(rng.range(50, 6000));
        let result = async {
            retain(
                &workload,
                &mut client,
                format!("status/{device}"),
                Payload::Online { device, connection },
            )
            .await?;
            while !workload.is_finishing() && Instant::now() < until {
                value += 1;
                retain(&workload, &mut client, format!("value/{device}"), Payload::Value { device, value })
                    .await?;
                idle(&mut client, rng.range(1, 400)).await?;
            }
            while workload.is_finishing() && !leaves {
                idle(&mut client, 2000).await?;
            }
            Ok(())
        };
        let result: io::Result<()> = result.await;
        if is_last && result.is_ok() {
            return workload.ledger().device_left(device, connection);
        }
        let ending = CloseMode::random(&result, &mut rng);
        workload.ledger().device_disconnected(device, connection, ending == CloseMode::Disconnect);
        _abandoned = workload.end(&id, client, result, ending).await;
        let max_ms = rng.of([2, 300, 3000]);
        pause(&mut rng, max_ms).await;
    }
}

/// Stays connected to a healthy node, which closes the connection if another node publishes its will.
pub(crate) async fn keep_will(context: ClientContext, host: Host) -> io::Result<u64> {
    let id = format!("bystander{host}");
    let will = Some(Will { topic: id.clone(), payload: "offline".to_owned(), delay_s: 0 });
    let stream = context.net.connect(CLIENTS, host, Port::Mqtt).await?;
    let (mut client, _) = Client::open(stream, &Connect { will, ..Connect::persistent(&id, true) }).await?;
    while !must_stop(&context) {
        idle(&mut client, 300).await?;
    }
    client.disconnect().await;
    Ok(1)
}

/// Publishes a retained QoS 1 message, and waits for its PUBACK.
async fn retain(
    workload: &MqttWorkload,
    client: &mut Client,
    topic: String,
    payload: Payload,
) -> io::Result<()> {
    let sent_ms = workload.now_ms();
    let publish = Publish { topic, payload: payload.to_string(), qos: 1, id: 1, retain: true, dup: false };
    client.publish(&publish).await?;
    loop {
        match client.next(Instant::now() + Duration::from_secs(2)).await? {
            None => {}
            Some(Packet::Ack { kind: PUBACK, id: 1, reason: 0..0x80 }) => {
                workload.ledger().retained(payload, sent_ms);
                return Ok(());
            }
            Some(Packet::Ack { kind: PUBACK, id: 1, reason }) => {
                return Err(io::Error::other(format!("publish failed: {reason:#x}")));
            }
            Some(packet) => return Err(invalid(format!("unexpected {packet:?}"))),
        }
    }
}

async fn idle(client: &mut Client, ms: u64) -> io::Result<()> {
    match client.next(Instant::now() + Duration::from_millis(ms)).await? {
        Some(packet) => Err(invalid(format!("unexpected {packet:?}"))),
        None => Ok(()),
    }
}

/// Runs the dashboard. Each connection starts a new session, so the retained messages that it receives race
/// with live ones.
pub(super) async fn run_dashboard(workload: MqttWorkload, mut rng: Rng) {
    let mut _abandoned = None;
    loop {
        let connect =
            Connect { is_persistent: false, ..Connect::persistent("dashboard", rng.chance_permille(500)) };
        let Some((mut client, _)) = workload.connect(&connect, &mut rng).await else { continue };
        let (qos, stay_ms) = (rng.of([0, 1]), rng.range(300, 1500));
        let result = async {
            workload.ledger().dashboard_subscribing();
            client.subscribe(&[("value/#", qos), ("status/#", qos)]).await?;
            let (mut until, mut is_subscribed) = (Instant::now() + Duration::from_secs(15), false);
            while let Some(packet) = client.next(until).await? {
                match packet {
                    Packet::Publish(publish) => {
                        workload.ledger().dashboard_received(&publish.payload, publish.dup);
                        if publish.qos > 0 {
                            client.ack(PUBACK, publish.id).await?;
                        }
                    }
                    Packet::Ack { kind: SUBACK, .. } if !is_subscribed => {
                        (until, is_subscribed) = (Instant::now() + Duration::from_millis(stay_ms), true);
                    }
                    Packet::Ack { .. } => return Err(invalid(format!("unexpected {packet:?}"))),
                }
            }
            Ok(())
        };
        let result = result.await;
        _abandoned = workload.end_randomly("dashboard", client, result, &mut rng).await;
        pause(&mut rng, 500).await;
    }
}
