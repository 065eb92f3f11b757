//! The way back: all messages of a queue here go to the queue there, behind what that has.

use std::time::Duration;

use serde_json::Map;
use tokio::time::Instant;
use warren_message::with_header;
use warren_types::table::AMQPValue;
use warren_types::{Message, ShortStr};

use super::Moving;
use crate::client::{ClientError, Consume, Delivery, Login};
use crate::cluster::{Cluster, Identity};
use crate::headers::passed_on;
use crate::link::{Attempt, Ended, again};
use crate::pump::{self, AckMode, Around, End, Ending, Goes, Rules, Side};
use crate::status::Status;
use crate::uri::AmqpUri;

const DELAY: Duration = Duration::from_secs(2);
const PREFETCH: u16 = 500;
/// This cluster.
const HERE: &str = "amqp://";

pub(super) async fn run(
    moving: &Moving,
    uri: &AmqpUri,
    cluster: &Cluster,
    status: &Status,
    mut around: Around,
) {
    let identity = Identity { owner: String::new(), name: moving.name(), vhost: moving.vhost.clone() };
    let mut attempt = Attempt::new(DELAY);
    loop {
        match once(moving, uri, &identity, cluster, status, &mut around).await {
            Ended::Stopped | Ended::Finished => return,
            Ended::Broke { ran, reason } => {
                status.fails(&reason);
                attempt.note(ran, &identity, &reason);
            }
        }
        if !again(&mut attempt, &around.stop).await {
            return;
        }
    }
}

async fn once(
    moving: &Moving,
    uri: &AmqpUri,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    around: &mut Around,
) -> Ended {
    status.starts();
    let opened = match around.stop.run_until_cancelled(open(moving, uri, identity, cluster)).await {
        None => return Ended::Stopped,
        Some(Err((side, error))) => return Ended::broke(None, side, &error),
        Some(Ok(opened)) => opened,
    };
    let (mut source, mut destination) = opened;
    status.runs(Map::new());
    let mut rules = Back { queue: ShortStr::try_from(moving.queue.as_str()).unwrap_or_default() };
    let since = Instant::now();
    let ending =
        pump::run((&mut source, &mut destination), AckMode::OnConfirm, &mut rules, status, around).await;
    if !around.lease.is_valid() {
        return Ended::Stopped;
    }
    tokio::join!(source.connection.close(), destination.connection.close());
    match ending {
        Ending::Finished => Ended::Finished,
        Ending::Stopped => Ended::Stopped,
        Ending::Broke(side, error) => Ended::broke(Some(since), side, &error),
    }
}

async fn open(
    moving: &Moving,
    uri: &AmqpUri,
    identity: &Identity,
    cluster: &Cluster,
) -> Result<(End, End), (Side, ClientError)> {
    let at = |side: Side| move |error: ClientError| (side, error);
    let login = Login::of(uri, &moving.vhost, &identity.name);
    let mut there = cluster.dial(uri, &login).await.map_err(at(Side::Destination))?;
    let channel = there.open_channel().await.map_err(at(Side::Destination))?;
    there.select_confirms(channel).await.map_err(at(Side::Destination))?;
    let destination = End { connection: there, channel };
    let mut source = own_connection(cluster, identity).await.map_err(at(Side::Source))?;
    let (connection, channel) = (&mut source.connection, source.channel);
    connection.consume(channel, &moving.queue, Consume::default()).await.map_err(at(Side::Source))?;
    Ok((source, destination))
}

/// A connection to this cluster, with its channel.
pub(super) async fn own_connection(cluster: &Cluster, identity: &Identity) -> Result<End, ClientError> {
    let here = [AmqpUri::parse(HERE).map_err(|error| ClientError::Protocol(error.to_string()))?];
    let (mut connection, _) = cluster.connect(&here, identity).await?;
    let channel = connection.open_channel().await?;
    connection.prefetch(channel, PREFETCH).await?;
    Ok(End { connection, channel })
}

/// Messages go straight to the queue; where they were published first is in their headers.
struct Back {
    queue: ShortStr,
}

impl Rules for Back {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let Message { exchange, routing_key, properties, body } = &delivery.message;
        let mut properties = passed_on(properties);
        if !exchange.is_empty() {
            for (key, value) in [("x-original-exchange", exchange), ("x-original-routing-key", routing_key)] {
                let value = AMQPValue::LongString(value.to_text().as_ref().into());
                properties = with_header(&properties, key, Some(&value));
            }
        }
        let routing_key = self.queue.clone();
        Some(Message { exchange: ShortStr::default(), routing_key, properties, body: body.clone() })
    }

    async fn tend(&mut self, _: &mut End, _: bool) -> Result<Goes, ClientError> {
        Ok(Goes::On)
    }
}
