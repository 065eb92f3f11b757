//! The state of a link that runs on this node, as operators see it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use warren_broker::Tally;
use warren_types::dates::DateFormat;

use crate::events::LinkEvents;

/// The duration after which a pending request to a broker is reported as the cause of a stall.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_secs(5);

/// The kind of a link, which decides the format of its report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A dynamic shovel.
    Shovel,
    /// A link of a federated exchange or queue.
    Federation,
    /// The link of a queue or stream that is being migrated.
    Migration,
    /// The link that returns replies to migrated requests.
    Replies,
    /// The link that copies a virtual host's retained MQTT messages.
    Retained,
}

/// Identifies one end of a link in status and error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Destination,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Destination => "destination",
        }
    }
}

/// The flow state of a connected link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// Messages are flowing, or there are none to move.
    Running,
    /// The destination is slower than the source.
    Waiting,
    /// The link is connected but cannot make progress.
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Running,
    Terminated,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    since: SystemTime,
    reason: Option<String>,
    flow: Flow,
    pending: usize,
    remaining: Option<u64>,
    /// The side (source or destination) that a pending request was sent to, and the time at which it was
    /// sent.
    request: Option<(Side, Instant)>,
    /// Fields that are known once both ends are connected.
    ends: Map<String, Value>,
    /// The latest counts of a migrated queue.
    tally: Option<Tally>,
}

/// A link's status. The link updates it, and status reports are built from it.
#[derive(Debug)]
pub(crate) struct Status {
    kind: Kind,
    /// The report fields that never change: names, and the definitions of both ends.
    static_fields: Map<String, Value>,
    messages: AtomicU64,
    bytes: AtomicU64,
    unroutable: AtomicU64,
    state: Mutex<State>,
    events: Option<LinkEvents>,
}

impl Status {
    /// Creates the status of a link that is starting. `static_fields` are the constant fields of its report.
    pub(crate) fn new(kind: Kind, static_fields: Map<String, Value>) -> Self {
        let state = State {
            phase: Phase::Starting,
            since: SystemTime::now(),
            reason: None,
            flow: Flow::Running,
            pending: 0,
            remaining: None,
            request: None,
            ends: Map::new(),
            tally: None,
        };
        let (messages, bytes, unroutable) = Default::default();
        Self { kind, static_fields, messages, bytes, unroutable, state: Mutex::new(state), events: None }
    }

    /// Publishes the link's transitions to the event exchange.
    pub(crate) fn with_events(self, events: LinkEvents) -> Self {
        Self { events: Some(events), ..self }
    }

    /// Marks the link as one that a restore has held.
    pub(crate) fn held(mut self) -> Self {
        self.static_fields.insert("held".to_owned(), true.into());
        self
    }

    /// Reports that the link has ended on this node.
    pub(crate) fn set_removed(&self) {
        self.publish(LinkEvents::publish_removal);
    }

    fn publish(&self, publish: fn(&LinkEvents, &Map<String, Value>)) {
        if let Some(events) =
            self.events.as_ref().filter(|events| events.broker.events().has_event_bindings())
        {
            publish(events, &self.report(""));
        }
    }

    fn transition(&self, phase: Phase, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        state.phase = phase;
        state.since = SystemTime::now();
        state.flow = Flow::Running;
        state.request = None;
        change(&mut state);
        drop(state);
        self.publish(LinkEvents::publish_status);
    }

    /// Reports that the link is connecting. The cause of the last failure stays visible, because an attempt can
    /// take much longer than the pause between two attempts.
    pub(crate) fn set_starting(&self) {
        self.transition(Phase::Starting, |_| {});
    }

    /// Reports that both ends are connected. `ends` has further fields for the report.
    pub(crate) fn set_running(&self, ends: Map<String, Value>) {
        self.transition(Phase::Running, |state| (state.reason, state.ends) = (None, ends));
    }

    /// Reports that the destination is connected again.
    pub(crate) fn set_reconnected(&self) {
        self.transition(Phase::Running, |state| state.reason = None);
    }

    /// Changes one of the fields that [`Self::set_running`] has set.
    pub(crate) fn set_end(&self, key: &str, value: Value) {
        self.state.lock().ends.insert(key.to_owned(), value);
    }

    /// Reports that the link has failed.
    pub(crate) fn set_failed(&self, reason: &str) {
        self.transition(Phase::Terminated, |state| state.reason = Some(reason.to_owned()));
    }

    /// Awaits a request to one end of the link. If the request is slow, status reports name that end as the
    /// cause of the stall.
    pub(crate) async fn track_request<T>(&self, side: Side, request: impl Future<Output = T>) -> T {
        self.state.lock().request = Some((side, Instant::now()));
        let response = request.await;
        self.state.lock().request = None;
        response
    }

    /// Reports the counts of a migrated queue.
    pub(crate) fn set_tally(&self, tally: Option<Tally>) {
        self.state.lock().tally = tally;
    }

    /// Counts a published message.
    pub(crate) fn count_forwarded(&self, bytes: usize) {
        self.count_forwarded_batch(1, bytes);
    }

    /// Counts published messages of this total size.
    pub(crate) fn count_forwarded_batch(&self, messages: u64, bytes: usize) {
        self.messages.fetch_add(messages, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a published message that was dropped or parked because no queue received it.
    pub(crate) fn count_unroutable(&self) {
        self.unroutable.fetch_add(1, Ordering::Relaxed);
    }

    /// Reports the progress of a connected link.
    pub(crate) fn set_flow(&self, flow: Flow, pending: usize, remaining: Option<u64>, reason: Option<&str>) {
        let mut state = self.state.lock();
        state.flow = flow;
        state.pending = pending;
        state.remaining = remaining;
        if state.reason.as_deref() != reason {
            state.reason = reason.map(str::to_owned);
        }
    }

    /// Builds the status report in the format of RabbitMQ's HTTP API. The `component` field holds the link's
    /// kind.
    pub(crate) fn report(&self, node: &str) -> Map<String, Value> {
        let state = self.state.lock();
        let is_running = state.phase == Phase::Running;
        let (flow, reason) =
            match state.request.filter(|(_, since)| since.elapsed() >= SLOW_REQUEST_THRESHOLD) {
                Some((side, since)) => (
                    if is_running { Flow::Blocked } else { state.flow },
                    Some(format!("{}: no response for {} s", side.name(), since.elapsed().as_secs())),
                ),
                None => (state.flow, state.reason.clone()),
            };
        let phase = match state.phase {
            Phase::Starting => "starting",
            Phase::Running => "running",
            Phase::Terminated => "terminated",
        };
        let blocked_status = match flow {
            Flow::Running => "running",
            Flow::Waiting => "flow",
            Flow::Blocked => "blocked",
        };
        let mut report = self.static_fields.clone();
        let mut put = |key: &str, value: Value| drop(report.insert(key.to_owned(), value));
        put("node", node.into());
        put("timestamp", DateFormat::LinkStatus.format(state.since).into());
        match self.kind {
            Kind::Shovel => {
                put("component", "shovel".into());
                put("state", phase.into());
                put("pending", state.pending.into());
                let remaining = state.remaining.map_or(json!("unlimited"), Value::from);
                put("remaining", remaining.clone());
                put("remaining_unacked", remaining);
                put("blocked_status", blocked_status.into());
                if let Some(reason) = reason {
                    put("reason", reason.into());
                }
            }
            Kind::Migration => {
                put("component", "migration".into());
                put("state", phase.into());
                put("pending", state.pending.into());
                put("left", state.remaining.into());
                if let Some(Tally { taken, stored, dropped }) = state.tally {
                    put("counts", json!({ "taken": taken.messages, "stored": stored, "dropped": dropped }));
                }
                put("reason", reason.into());
            }
            Kind::Retained => {
                put("component", "migration-retained".into());
                put("failure", reason.into());
            }
            Kind::Replies => put("component", "migration-answers".into()),
            Kind::Federation => {
                put("component", "federation".into());
                // RabbitMQ's tools read only `status` for federation, so a stall has to show there.
                let is_down = state.phase == Phase::Terminated || flow == Flow::Blocked;
                put("status", if is_down { "error".into() } else { phase.into() });
                if let Some(reason) = reason {
                    put("error", reason.into());
                }
            }
        }
        let unroutable = self.unroutable.load(Ordering::Relaxed);
        put("forwarded", self.messages.load(Ordering::Relaxed).saturating_sub(unroutable).into());
        put("octets", self.bytes.load(Ordering::Relaxed).into());
        put("unroutable", unroutable.into());
        if is_running {
            report.extend(state.ends.clone());
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reconnecting_link_reports_last_failure_then_unresponsive_side() {
        let status = Status::new(Kind::Federation, Map::new());
        let shown = || ["status", "error"].map(|key| status.report("n")[key].as_str().unwrap().to_owned());
        status.set_failed("refused");
        status.set_starting();
        assert_eq!(shown(), ["starting", "refused"]);
        let hanging = async {
            tokio::time::sleep(Duration::from_secs(7)).await;
            shown()
        };
        assert_eq!(
            status.track_request(Side::Source, hanging).await,
            ["starting", "source: no response for 7 s"]
        );
        status.set_running(Map::new());
        status.set_flow(Flow::Blocked, 1, None, Some("full"));
        assert_eq!(shown(), ["error", "full"]);
    }
}
