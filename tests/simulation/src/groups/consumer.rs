//! A client that subscribes or polls. It holds each delivery for a random time, and then acks, requeues or rejects it.

use std::collections::BTreeMap;
use std::io;

use tokio::time::{Duration, Instant, sleep_until};

use super::ledger::Release;
use super::{GroupWorkload, Settings, unexpected, within};
use crate::amqp::{Connection, Event, Method};
use crate::network::Host;
use crate::rng::Rng;

/// How long an idle consumer waits before it checks whether the run's phase has changed.
const IDLE_WAIT: Duration = Duration::from_millis(250);

pub(super) struct Consumer {
    workload: GroupWorkload,
    settings: Settings,
    preferred_host: Option<Host>,
    rng: Rng,
    /// The unacked deliveries by tag, each with its number in the ledger and the time at which it is released.
    unacked: BTreeMap<u64, (usize, Instant)>,
}

impl Consumer {
    pub(super) fn new(workload: GroupWorkload, settings: Settings, host: Option<Host>, rng: Rng) -> Self {
        Self { workload, settings, preferred_host: host, rng, unacked: BTreeMap::new() }
    }

    pub(super) async fn run(mut self) {
        loop {
            let mut connection = self.workload.connect(self.preferred_host, &mut self.rng).await;
            let prefetch = self.choose_prefetch();
            let session =
                self.workload.ledger().begin_session(self.settings.queue, connection.host, prefetch);
            let result = self.consume(&mut connection, session, prefetch).await;
            for (delivery, _) in std::mem::take(&mut self.unacked).into_values() {
                self.workload.ledger().released(delivery, Release::Disconnect);
            }
            match result {
                Ok(()) if self.rng.chance_permille(500) => {
                    // The response can take long, and does not matter.
                    drop(tokio::spawn(connection.client.close()));
                }
                Ok(()) => drop(connection),
                Err(error) => {
                    drop(connection);
                    self.workload.ledger().session_failed(session);
                    self.workload.record_error(&format!("session {session}"), &error);
                }
            }
            sleep_until(within(&mut self.rng, 150)).await;
        }
    }

    /// Returns a prefetch count, or `None` for a client that uses `basic.get`.
    fn choose_prefetch(&mut self) -> Option<u16> {
        let Settings { group_rate, delivery_rate, backlog, .. } = self.settings;
        if self.workload.is_draining() {
            Some(if backlog > 0 { 300 } else { 10 })
        } else if self.rng.chance_permille(100) {
            None
        } else if group_rate.or(delivery_rate).is_some() {
            // Unused credit hides when a delivery was sent, which weakens the rate check.
            Some(self.rng.of([1, 2, 4]))
        } else {
            Some(self.rng.of([1, 3, 10]))
        }
    }

    async fn consume(
        &mut self,
        connection: &mut Connection,
        session: usize,
        prefetch: Option<u16>,
    ) -> io::Result<()> {
        let name = self.settings.name();
        if let Some(prefetch) = prefetch {
            connection.client.send(1, Method::new(60, 10).long(0).short(prefetch).octet(0)).await?;
            let consume = Method::new(60, 20).short(0).shortstr(&name).shortstr("c").octet(0).table();
            connection.client.send(1, consume).await?;
        }
        // A backlog has to last until the faults end.
        let max_hold_ms = if self.settings.backlog > 0 { 500 } else { self.rng.of([5, 60, 200, 500]) };
        let leave_at = within(&mut self.rng, 6000);
        let mut get_at = prefetch.is_none().then(Instant::now);
        loop {
            // A subscriber stays connected at the end, because reconnecting could hide a stalled subscription.
            let is_draining = self.workload.is_draining();
            let must_leave = if is_draining { prefetch.is_none() } else { Instant::now() >= leave_at };
            if must_leave {
                return Ok(());
            }
            if get_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.workload.ledger().get_sent(session);
                connection.client.send(1, Method::new(60, 70).short(0).shortstr(&name).octet(0)).await?;
            }
            let timers = self.unacked.values().map(|(_, at)| *at).chain(get_at);
            match connection.next(timers.fold(Instant::now() + IDLE_WAIT, Instant::min)).await? {
                Some(Event::Message { tag, redelivered, properties, body, .. }) => {
                    let delivery = self.workload.ledger().delivered(session, redelivered, &properties, &body);
                    let at = within(&mut self.rng, if is_draining { 0 } else { max_hold_ms });
                    self.unacked.extend(delivery.map(|delivery| (tag, (delivery, at))));
                    get_at = prefetch.is_none().then(|| within(&mut self.rng, 200));
                }
                Some(Event::Method { class: 60, method: 72, .. }) => {
                    get_at = Some(within(&mut self.rng, 300))
                }
                Some(Event::Method { class: 60, method: 11 | 21, .. }) => {}
                Some(event) => return Err(unexpected(&event)),
                None if is_draining => self.ack_all(connection).await?,
                None => self.release_due(connection).await?,
            }
        }
    }

    async fn ack_all(&mut self, connection: &mut Connection) -> io::Result<()> {
        let Some(&last) = self.unacked.keys().next_back() else { return Ok(()) };
        for (delivery, _) in std::mem::take(&mut self.unacked).into_values() {
            self.workload.ledger().released(delivery, Release::Ack);
        }
        connection.client.send(1, Method::new(60, 80).longlong(last).octet(1)).await
    }

    async fn release_due(&mut self, connection: &mut Connection) -> io::Result<()> {
        let now = Instant::now();
        let due: Vec<_> = self.unacked.extract_if(.., |_, (_, at)| *at <= now).collect();
        for (tag, (delivery, _)) in due {
            // Only a requeue reveals whether a message was wrongly removed while it was held.
            let is_targeted = self.workload.ledger().was_targeted(delivery);
            let (release, method) = match self.rng.range(0, if is_targeted { 20 } else { 100 }) {
                0..7 => (Release::Requeue, Method::new(60, 90).longlong(tag).octet(1)),
                7..14 => (Release::Requeue, Method::new(60, 120).longlong(tag).octet(2)),
                20..28 => (Release::Reject, Method::new(60, 90).longlong(tag).octet(0)),
                _ => (Release::Ack, Method::new(60, 80).longlong(tag).octet(0)),
            };
            self.workload.ledger().released(delivery, release);
            connection.client.send(1, method).await?;
        }
        Ok(())
    }
}
