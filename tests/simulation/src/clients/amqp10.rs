//! Publishers and consumers that speak AMQP 1.0. They use the server's codec, but keep their own account of credit
//! and session windows.

mod connection;
mod consumer;
mod link;
mod message;
mod publisher;

use std::time::Duration;

use tokio::time::{sleep, timeout};

use self::connection::Connection;
pub(crate) use self::consumer::Amqp10Consumer;
pub(crate) use self::publisher::Amqp10Publisher;
use super::ClientContext;
use crate::network::{CLIENTS, Port};
use crate::rng::Rng;

/// These runs are short, so a client soon tries another node.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Connects to a random node and begins a session, retrying until it succeeds.
async fn connect(context: &ClientContext, rng: &mut Rng, incoming_window: u32) -> Connection {
    loop {
        let host = context.controls.pick_host(rng);
        let opening = async {
            let stream = context.net.connect(CLIENTS, host, Port::Amqp).await?;
            Connection::open(stream, host, context, rng, incoming_window).await
        };
        if let Ok(Ok(connection)) = timeout(CONNECT_TIMEOUT, opening).await {
            return connection;
        }
        sleep(Duration::from_millis(rng.range(20, 200))).await;
    }
}

/// Picks the start of a sequence of serial numbers, often so that it soon wraps around.
fn first_serial(rng: &mut Rng) -> u32 {
    if rng.chance_permille(500) { u32::MAX - rng.range(0, 40) as u32 } else { 0 }
}

/// Returns how far a serial number is from its limit, or 0 if it has passed the limit.
fn remaining(limit: u32, next: u32) -> u32 {
    limit.wrapping_sub(next).cast_signed().max(0).cast_unsigned()
}
