//! Clients that read a stream from its start, from their last offset, or from the next message. At the end of a run
//! they read the whole stream again.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::consumer::{Consumer, acknowledge};
use super::{HEARTBEAT_INTERVAL, READ_TIMEOUT};
use crate::amqp::{Client, Event, Method, Value};
use crate::network::Host;
use crate::observations::{MessageId, StartOffset};

impl Consumer {
    /// Reads with `basic.consume`.
    pub(super) async fn read(&mut self, client: &mut Client, host: Host) -> io::Result<()> {
        let final_read = self.is_draining();
        let prefetch = self.rng.of(if final_read { [50, 100, 200] } else { [1, 10, 100] });
        let up_to = self.last_offsets.get(&self.queue);
        let from = match (self.rng.range(0, 10), up_to) {
            _ if final_read => StartOffset::First,
            (0, _) | (_, None) => StartOffset::First,
            (1 | 2, _) => StartOffset::Next,
            (_, Some(up_to)) => StartOffset::Offset(up_to + 1),
        };
        client.call(Method::new(60, 10).long(0).short(prefetch).octet(0), 60, 11).await?;
        let session = self.context.history.begin_session(self.queue, host, usize::from(prefetch));
        self.context.history.begin_stream_read(session, self.queue, from, final_read);
        self.context.trace.record(format_args!(
            "consumer {} reads q{} on {host} from {from:?} as {session}, prefetch {prefetch}",
            self.number, self.queue
        ));
        let offset = match from {
            StartOffset::First => Value::Text("first"),
            StartOffset::Next => Value::Text("next"),
            StartOffset::Offset(offset) => Value::Number(offset),
        };
        let consume = Method::new(60, 20).short(0).shortstr(&self.context.name(self.queue)).shortstr("c");
        client.send(1, consume.octet(0).arguments(&[("x-stream-offset", offset)])).await?;
        let ended = self.read_deliveries(client, session, usize::from(prefetch), final_read).await;
        self.context.history.session_ended(session);
        ended
    }

    async fn read_deliveries(
        &mut self,
        client: &mut Client,
        session: u64,
        prefetch: usize,
        final_read: bool,
    ) -> io::Result<()> {
        let slow_ms = if final_read { 0 } else { self.rng.of([0, 5, 50]) };
        let mut life = 5 + self.rng.range(0, 200);
        let mut open: BTreeMap<u64, MessageId> = BTreeMap::new();
        let mut silent = Duration::ZERO;
        let mut idle = 0;
        loop {
            let leaves = if self.is_draining() {
                !final_read || self.queue != self.assigned_queue()
            } else {
                life == 0 || idle > 30
            };
            if leaves {
                return Ok(());
            }
            let busy = !open.is_empty();
            let wait = if busy {
                Duration::from_millis(self.rng.range(0, slow_ms + 1))
            } else {
                HEARTBEAT_INTERVAL / 4
            };
            match timeout(wait, client.next()).await {
                Ok(event) => {
                    silent = Duration::ZERO;
                    let event = event?;
                    if let Event::Message { offset: Some(offset), .. } = &event {
                        self.last_offsets.insert(self.queue, *offset);
                    }
                    open.extend(self.take(event, session)?);
                    life = life.saturating_sub(1);
                    if open.len() < prefetch.div_ceil(2) {
                        continue;
                    }
                }
                Err(_) if busy => {}
                Err(_) => {
                    silent += wait;
                    idle += 1;
                    client.send_heartbeat().await?;
                    if silent > READ_TIMEOUT {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    continue;
                }
            }
            let answered = acknowledge(client, &mut open, !self.rng.chance_permille(100)).await?;
            answered.into_values().for_each(|id| self.context.history.acknowledged(session, id));
        }
    }
}
