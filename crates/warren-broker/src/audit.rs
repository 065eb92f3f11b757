//! The audit log, which records logins, refused requests, reads and changes by operators, and changes to queues and
//! exchanges. Entries are log lines with the target `warren::audit` and have the same fields for every protocol. Any
//! client can cause refused requests, so their log lines are rate-limited and their counters are bounded.

mod actor;
mod attempts;
mod client_errors;
mod logins;
mod throttle;
pub(crate) mod timeline;
mod topology;

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::info;
use warren_api::calls::Attempt;

pub use self::actor::Actor;
pub(crate) use self::client_errors::ClientErrors;
pub(crate) use self::topology::{TopologyChange, log_purge};

use self::attempts::Attempts;
use self::logins::Logins;
use self::throttle::Throttle;

/// Maximum size of one field. The name of an unknown user may be as long as a request header.
const FIELD_MAX_BYTES: usize = 512;
/// The period to which the limits on log lines apply.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of refusals that are logged per window, from one source and in total.
const REFUSALS_PER_SOURCE: u32 = 5;
const REFUSALS_TOTAL: u32 = 50;

/// The protocol of a client or operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// AMQP 0-9-1.
    Amqp,
    /// AMQP 1.0.
    Amqp10,
    /// MQTT, any version.
    Mqtt,
    /// STOMP, any version.
    Stomp,
    /// RabbitMQ's stream protocol.
    Stream,
    /// The HTTP API and the metrics endpoint.
    Http,
}

impl Protocol {
    /// The protocol's name in RabbitMQ.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Amqp => "amqp091",
            Self::Amqp10 => "amqp10",
            Self::Mqtt => "mqtt",
            Self::Stomp => "stomp",
            Self::Stream => "stream",
            Self::Http => "http",
        }
    }
}

/// The client or operator that makes a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The protocol of the request.
    pub protocol: Protocol,
    /// The client's address, or `None` for an action of the process itself.
    pub from: Option<IpAddr>,
    /// The Unix user ID of a client of the admin socket.
    pub uid: Option<u32>,
    /// The user name that the client supplied, if any.
    pub user: &'a str,
    /// The name of the client's AMQP connection.
    pub connection: Option<&'a str>,
}

impl Requester<'_> {
    /// Returns the client's address in canonical form. A dual-stack socket reports an IPv4 client as
    /// `::ffff:127.0.0.1`.
    fn address(&self) -> Option<IpAddr> {
        self.from.map(|from| from.to_canonical())
    }
}

/// A cheap handle to a node's audit log.
#[derive(Clone, Debug, Default)]
pub struct Audit(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    attempts: Mutex<Attempts>,
    logins: Logins,
    refusals: Throttle<RefusalScope>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RefusalScope {
    All,
    Source(Option<IpAddr>),
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            attempts: Mutex::default(),
            logins: Logins::default(),
            refusals: Throttle::new(WINDOW, |_, left_out| {
                info!(target: "warren::audit", left_out, "suppressed further refusals");
            }),
        }
    }
}

impl Audit {
    /// Records a login attempt.
    pub fn record_login(&self, requester: &Requester<'_>, succeeded: bool) {
        let address = requester.address().map(|address| address.to_string()).unwrap_or_default();
        self.0.attempts.lock().add(requester.protocol, &address, truncate(requester.user), succeeded);
    }

    /// Logs the login of a connection or a UI session, with the virtual host that it has opened.
    pub fn logged_in(&self, requester: &Requester<'_>, vhost: Option<&str>) {
        self.0.logins.log_session(requester, vhost);
    }

    /// Logs the login of a single HTTP request, unless the client has made another one recently.
    pub fn request_authenticated(&self, requester: &Requester<'_>) {
        self.0.logins.log_request(requester);
    }

    /// Logs a refused request, with the code that the client received.
    pub fn refused(&self, requester: &Requester<'_>, request: &str, code: u16, reason: &dyn Display) {
        let source = RefusalScope::Source(requester.from);
        if !self.0.refusals.admits(&[(RefusalScope::All, REFUSALS_TOTAL), (source, REFUSALS_PER_SOURCE)]) {
            return;
        }
        let user = loggable_name(requester.user);
        let (mut reason, request) = (reason.to_string(), truncate(request));
        if user != requester.user {
            reason = reason.replace(requester.user, user);
        }
        info!(
            target: "warren::audit",
            protocol = requester.protocol.as_str(),
            from = requester.address().map(tracing::field::display),
            uid = requester.uid,
            user = truncate(user),
            connection = requester.connection,
            request,
            code,
            reason = truncate(&reason),
            "refused"
        );
    }

    /// Logs a change made by an operator. `what` gives details that are not evident from the request.
    pub fn changed(&self, requester: &Requester<'_>, request: &str, what: Option<&str>) {
        info!(
            target: "warren::audit",
            protocol = requester.protocol.as_str(),
            from = requester.address().map(tracing::field::display),
            uid = requester.uid,
            user = truncate(requester.user),
            request = truncate(request),
            what = what.map(truncate),
            "changed"
        );
    }

    /// Logs that an operator has read messages or credentials.
    pub fn read(&self, requester: &Requester<'_>, request: &str, what: Option<&str>) {
        info!(
            target: "warren::audit",
            protocol = requester.protocol.as_str(),
            from = requester.address().map(tracing::field::display),
            uid = requester.uid,
            user = truncate(requester.user),
            request = truncate(request),
            what = what.map(truncate),
            "read"
        );
    }

    /// Returns the number of login attempts, grouped by protocol or by source.
    #[must_use]
    pub fn attempts(&self, by_source: bool) -> Vec<Attempt> {
        self.0.attempts.lock().list(by_source)
    }

    /// Resets the login attempt counters.
    pub fn reset_attempts(&self) {
        *self.0.attempts.lock() = Attempts::default();
    }

    /// Lets the next refusals be logged, however many preceded them. Tests use this to check every refusal's line.
    pub fn reset_refusal_limit(&self) {
        self.0.refusals.reset();
    }
}

/// Logs that the current [`Actor`] is about to change the log level.
pub fn log_level_change(level: &str) {
    if let Some(actor) = Actor::current() {
        info!(
            target: "warren::audit",
            protocol = actor.protocol.as_str(),
            from = actor.from.map(tracing::field::display),
            uid = actor.uid,
            user = actor.user.as_str(),
            what = level,
            "changing the log level"
        );
    }
}

/// Hides a token that a client has sent as its user name.
pub(crate) fn loggable_name(user: &str) -> &str {
    if is_token(user.as_bytes()) { "(a token)" } else { user }
}

/// Returns whether a text looks like a JWT, which starts with `{"` in base64.
pub(crate) fn is_token(text: &[u8]) -> bool {
    text.starts_with(b"eyJ") && text.contains(&b'.')
}

fn truncate(text: &str) -> &str {
    text.get(..text.floor_char_boundary(FIELD_MAX_BYTES)).unwrap_or(text)
}
