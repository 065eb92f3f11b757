//! The audit trail: logins, refusals and changes by operators, as lines of the log with the target
//! `warren::audit` and the same fields for every protocol, and counters of logins. Refusals can be provoked
//! at will, so that what is kept and written of them is bounded.

mod attempts;
mod throttle;

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tracing::info;
use warren_proto::operate::Attempt;

use self::attempts::Attempts;
use self::throttle::{Throttle, Verdict};

/// Maximum size of one field. The name of an unknown user may be as long as a request header.
const FIELD_MAX_BYTES: usize = 512;

/// The protocol of a client or operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// AMQP 0-9-1.
    Amqp,
    /// MQTT, in all of its versions.
    Mqtt,
    /// STOMP, in all of its versions.
    Stomp,
    /// The HTTP API and the metrics.
    Http,
}

impl Protocol {
    /// The protocol's name in RabbitMQ.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Amqp => "amqp091",
            Self::Mqtt => "mqtt",
            Self::Stomp => "stomp",
            Self::Http => "http",
        }
    }
}

/// The client or operator that asks for something.
#[derive(Clone, Copy, Debug)]
pub struct Asker<'a> {
    /// The protocol of the request.
    pub protocol: Protocol,
    /// The client's address; `None` for the process itself, which an operator has started.
    pub from: Option<IpAddr>,
    /// The user name that the client gives; empty where it gives none.
    pub user: &'a str,
    /// The name of the client's AMQP connection.
    pub connection: Option<&'a str>,
}

impl Asker<'_> {
    /// An IPv4 client of a dual-stack socket comes as `::ffff:127.0.0.1`.
    fn address(&self) -> Option<IpAddr> {
        self.from.map(|from| from.to_canonical())
    }
}

/// The audit trail of a node. A cheap handle.
#[derive(Clone, Debug, Default)]
pub struct Audit(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    attempts: Mutex<Attempts>,
    throttle: Mutex<Throttle>,
}

impl Audit {
    /// Counts a login.
    pub fn tried(&self, asker: &Asker<'_>, succeeded: bool) {
        let address = asker.address().map(|address| address.to_string()).unwrap_or_default();
        self.0.attempts.lock().add(asker.protocol, &address, cut(asker.user), succeeded);
    }

    /// Writes that a request was refused, with the code that the client got.
    pub fn refused(&self, asker: &Asker<'_>, request: &str, code: u16, reason: &dyn Display) {
        let verdict = self.0.throttle.lock().pass(Instant::now(), asker.from);
        match verdict {
            Verdict::Write => {}
            Verdict::LeaveOut => return,
            Verdict::LeaveOutFirst(patience) => {
                let audit = self.clone();
                // Without a runtime the node serves no clients, so that nothing need be summed up.
                if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                    runtime.spawn(async move {
                        tokio::time::sleep(patience).await;
                        audit.sum_up();
                    });
                }
                return;
            }
        }
        let (reason, request) = (reason.to_string(), cut(request));
        info!(
            target: "warren::audit",
            protocol = asker.protocol.as_str(),
            from = asker.address().map(tracing::field::display),
            user = cut(asker.user),
            connection = asker.connection,
            request,
            code,
            reason = cut(&reason),
            "refused"
        );
    }

    /// Logs a change by an operator, with its details if the request alone does not show them.
    pub fn changed(&self, asker: &Asker<'_>, request: &str, what: Option<&str>) {
        info!(
            target: "warren::audit",
            protocol = asker.protocol.as_str(),
            from = asker.address().map(tracing::field::display),
            user = cut(asker.user),
            request = cut(request),
            what = what.map(cut),
            "changed"
        );
    }

    fn sum_up(&self) {
        let left_out = self.0.throttle.lock().sum_up();
        if left_out > 0 {
            info!(target: "warren::audit", left_out, "more were refused than are written");
        }
    }

    /// The number of logins, by protocol or by source.
    #[must_use]
    pub fn attempts(&self, by_source: bool) -> Vec<Attempt> {
        self.0.attempts.lock().told(by_source)
    }

    /// Resets the counters of logins.
    pub fn forget_attempts(&self) {
        *self.0.attempts.lock() = Attempts::default();
    }
}

fn cut(text: &str) -> &str {
    text.get(..text.floor_char_boundary(FIELD_MAX_BYTES)).unwrap_or(text)
}
