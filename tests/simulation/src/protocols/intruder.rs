//! A user who may log in and have a session, but has no permission on the topic exchange or on other sessions.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_broker::admin::{AdminError, Operator, Password, PermissionInfo};

use super::ledger::Payload;
use super::mqtt::{Client, Connect, PUBREL, Packet, Publish, Will};
use super::{MqttWorkload, pause, stomp};
use crate::rng::Rng;

const USER: &str = "intruder";

pub(crate) async fn create_user(admin: Arc<Operator>) -> Result<(), AdminError> {
    admin.put_user(USER, Password::Plain(USER.to_owned()), Vec::new()).await?;
    let own = format!("^mqtt-subscription-{USER}");
    let (user, vhost) = (USER.to_owned(), "/".to_owned());
    let permission = PermissionInfo { user, vhost, configure: own.clone(), write: own.clone(), read: own };
    admin.set_permissions(permission).await.map(drop)
}

pub(super) async fn run(workload: MqttWorkload, mut rng: Rng) {
    while !workload.is_finishing() {
        pause(&mut rng, 2000).await;
        if rng.chance_permille(150) {
            if stomp::send_once(&workload, USER, &mut rng).await.is_ok() {
                workload.ledger().violation(format_args!("unauthorized: a SEND has a receipt"));
            }
            continue;
        }
        let id = if rng.chance_permille(200) { "subscriber0" } else { USER };
        let (topic, payload) =
            (rng.of(["data/0", "value/0", "status/0"]).to_owned(), Payload::Forbidden.to_string());
        let will = Will { topic: topic.clone(), payload: payload.clone(), delay_s: rng.of([0, 1]) };
        let (is_v5, is_persistent) = (rng.chance_permille(500), rng.chance_permille(600));
        let connect = Connect { id, user: USER, is_v5, is_persistent, will: Some(will) };
        let Some((mut client, _)) = workload.connect(&connect, &mut rng).await else { continue };
        if id != USER {
            workload.ledger().violation(format_args!("unauthorized: the session of {id} is taken over"));
        }
        let (qos, retain) = (rng.of([0, 1, 2]), rng.chance_permille(700));
        let publish =
            rng.chance_permille(800).then_some(Publish { topic, payload, qos, id: 1, retain, dup: false });
        if let Ok(packet) = attempt(&mut client, publish).await {
            workload.ledger().violation(format_args!("unauthorized: the intruder gets {packet:?}"));
        }
    }
}

/// Publishes the given message, or subscribes if there is none. Returns the first packet that indicates
/// success.
async fn attempt(client: &mut Client, publish: Option<Publish>) -> io::Result<Packet> {
    match &publish {
        Some(publish) => client.publish(publish).await?,
        None => client.subscribe(&[("#", 1)]).await?,
    }
    if publish.is_some_and(|publish| publish.qos == 2) {
        client.ack(PUBREL, 1).await?;
    }
    let until = Instant::now() + Duration::from_secs(1);
    loop {
        match client.next(until).await?.ok_or(io::ErrorKind::TimedOut)? {
            Packet::Ack { reason: 0x80.., .. } => {}
            packet => return Ok(packet),
        }
    }
}
