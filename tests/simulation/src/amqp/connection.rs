//! Adds heartbeats and a read timeout to the AMQP 0-9-1 client.

use std::io;

use tokio::time::{Duration, Instant, timeout_at};

use super::{Client, Event, HEARTBEAT_S};
use crate::network::Host;

/// How often a connection sends a heartbeat.
pub(crate) const SEND_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(2 * HEARTBEAT_S as u64);

/// A connection that sends and expects heartbeats.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) host: Host,
    last_read: Instant,
    last_heartbeat: Instant,
}

impl Connection {
    pub(crate) fn new(client: Client, host: Host) -> Self {
        Self { client, host, last_read: Instant::now(), last_heartbeat: Instant::now() }
    }

    /// Returns the next event, or `None` after a heartbeat or at `deadline`.
    pub(crate) async fn next(&mut self, deadline: Instant) -> io::Result<Option<Event>> {
        if self.last_heartbeat.elapsed() >= SEND_INTERVAL {
            self.last_heartbeat = Instant::now();
            self.client.send_heartbeat().await?;
        }
        let Ok(event) = timeout_at(deadline, self.client.next()).await else {
            let is_silent = self.last_read.elapsed() >= READ_TIMEOUT;
            return if is_silent { Err(io::ErrorKind::TimedOut.into()) } else { Ok(None) };
        };
        self.last_read = Instant::now();
        match event? {
            Event::Heartbeat => Ok(None),
            Event::Method { class: 10, method: 50, mut arguments } => {
                Err(io::Error::other(format!("closed: {} {}", arguments.short(), arguments.shortstr())))
            }
            event => Ok(Some(event)),
        }
    }
}
