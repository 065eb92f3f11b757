//! Connects the MQTT state machine in `warren-mqtt` to the driver and the broker.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `session`, `login` | carry out the machine's actions |
//! | `retained` | the task that reads and writes a virtual host's retained messages |
//! | `import` | copies another broker's retained messages |
//! | `upgrade` | removes the former default expiry from stored sessions |
//! | `wills` | wills that survive their node, delayed wills, and changed session expiry intervals |

mod changes;
mod import;
mod login;
mod retained;
mod session;
mod settings;
mod shared_subscriptions;
mod upgrade;
mod wills;

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};
use warren_broker::Broker;
use warren_mqtt::connection::{self, Action, Connection, Event};

pub(crate) use self::import::RetainedImport;
use self::session::MqttSession;
pub(crate) use self::settings::Settings;
use crate::driver::{self, Machine, Now, Step};
use crate::socket::Socket;

/// Starts the tasks that look after the wills and sessions of disconnected clients. They also run on nodes without an
/// MQTT listener, since such a node may lead their queues.
pub(crate) fn start(settings: &Arc<Settings>, broker: &Arc<Broker>) {
    let (stores, broker) = (Arc::clone(&settings.stores), Arc::clone(broker));
    let machine = Arc::clone(&settings.machine);
    tokio::spawn(async move {
        loop {
            let period = broker.wait_until_serving().await;
            period.spawn(wills::timers::run(Arc::clone(&stores), Arc::clone(&broker)));
            period.spawn(shared_subscriptions::run(Arc::clone(&broker)));
            period.spawn(upgrade::run(Arc::clone(&broker), Arc::clone(&machine)));
            period.spawn(Arc::clone(&broker).end_offline_mqtt_sessions(machine.session_expiry_max_s));
            period.ended().await;
        }
    });
}

/// Serves one client until it disconnects.
pub(crate) async fn serve<S>(settings: Arc<Settings>, broker: Arc<Broker>, stream: S, socket: Socket)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let token = match getrandom::u64() {
        Ok(token) => token,
        Err(error) => {
            return tracing::warn!(%error, "failed to generate a random number for an MQTT connection");
        }
    };
    let mut machine = Connection::new(Arc::clone(&settings.machine), token);
    driver::run(&mut machine, &mut MqttSession::new(settings, broker, socket), Box::new(stream)).await;
}

fn time((elapsed, wall): Now) -> connection::Now {
    connection::Now { elapsed, wall }
}

impl Machine for Connection {
    type Command = Action;
    type Event = Event;

    fn poll(
        &mut self,
        now: Now,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step<Action>> {
        Some(match Self::poll(self, time(now), input, out, has_capacity)? {
            Action::Sent { delivery, bytes, end } => Step::Sent { delivery, bytes, end },
            close @ Action::CloseSocket(_) => Step::CloseSocket(close),
            Action::Finish => Step::Finish,
            action => Step::Command(action),
        })
    }

    fn handle_event(&mut self, now: Now, event: Event, out: &mut BytesMut) {
        Self::handle_event(self, time(now), event, out);
    }

    fn handle_timeout(&mut self, now: Now, out: &mut BytesMut) {
        Self::handle_timeout(self, time(now), out);
    }

    fn handle_read(&mut self, now: Now) {
        Self::handle_read(self, time(now));
    }

    fn handle_write(&mut self, _: Now) {
        Self::handle_write(self);
    }

    fn handle_end_of_input(&mut self, _: Now) {
        Self::handle_end_of_input(self);
    }

    fn deadline(&self) -> Option<Duration> {
        Self::deadline(self)
    }

    fn wants_input(&self) -> bool {
        Self::wants_input(self)
    }

    fn is_closing(&self) -> bool {
        Self::is_closing(self)
    }

    fn linger(&self) -> Duration {
        if self.is_losing_publishes() { driver::WRITE_ONLY_LINGER } else { driver::DEFAULT_LINGER }
    }

    fn buffered_bytes(&self) -> usize {
        Self::buffered_bytes(self)
    }
}
