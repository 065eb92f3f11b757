//! The registry of this node's open listeners, which the overview and the health checks report.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use warren_api::{Table, WebContext};
use warren_broker::admin::Operator;
use warren_tls::server::{Expiries, ServerTls};
use warren_types::dates::{LATEST_MS, format_time, unix_ms};

/// A listening socket.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    /// RabbitMQ's name for the protocol.
    pub(crate) protocol: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<ServerTls>,
}

impl Listener {
    pub(crate) fn describe(&self, node: &str) -> warren_api::Listener {
        warren_api::Listener {
            node: node.into(),
            protocol: self.protocol.into(),
            ip_address: self.address.ip().to_string(),
            port: self.address.port(),
            tls: self.tls.is_some(),
            socket_opts: Table::new().into(),
        }
    }

    /// Returns the expiry times of the listener's certificates, if it has any.
    pub(crate) fn expiries(&self, admin: &Operator) -> Option<Expiries> {
        match self.protocol {
            "clustering" => admin.cluster_certificates(),
            _ => self.tls.as_ref().map(ServerTls::expiries),
        }
    }

    /// Describes the listener as a RabbitMQ web context. Returns `None` for protocols other than HTTP.
    pub(crate) fn context(&self, node: &str) -> Option<WebContext> {
        let (description, protocol) = match self.protocol {
            "http" => ("RabbitMQ Management", "http"),
            "https" => ("RabbitMQ Management", "https"),
            "http/prometheus" => ("RabbitMQ Prometheus", "http/prometheus"),
            _ => return None,
        };
        Some(WebContext {
            node: node.into(),
            description: description.into(),
            path: "/".into(),
            ip: self.address.ip().to_string(),
            port: self.address.port().to_string(),
            protocol: protocol.into(),
            cowboy_opts: "[]".into(),
            ssl_opts: serde_json::Value::Array(Vec::new()),
        })
    }
}

/// All listeners, in the order in which they were opened.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listeners(Arc<Mutex<Vec<Listener>>>);

impl Listeners {
    pub(crate) fn add(&self, listener: Listener) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(listener);
    }

    pub(crate) fn remove(&self, protocol: &str) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|listener| listener.protocol != protocol);
    }

    pub(crate) fn all(&self) -> Vec<Listener> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Resolves an alias in a health check to RabbitMQ's name for the protocol.
pub(crate) fn canonical_protocol(name: &str) -> String {
    let name = name.to_lowercase();
    match name.as_str() {
        "amqp091" | "amqp0.9.1" | "amqp0-9-1" | "amqp0_9_1" | "amqp10" | "amqp1.0" | "amqp1-0"
        | "amqp1_0" => "amqp",
        "amqps" => "amqp/ssl",
        "mqtts" | "mqtt+tls" | "mqtt+ssl" => "mqtt/ssl",
        "stomps" | "stomp+tls" | "stomp+ssl" => "stomp/ssl",
        "streams" => "stream",
        "stream+tls" | "stream+ssl" | "streams+tls" | "streams+ssl" | "streams/ssl" => "stream/ssl",
        "web-mqtt" | "web_mqtt" => "http/web-mqtt",
        "web-stomp" | "web_stomp" => "http/web-stomp",
        "http1" | "http1.1" | "http_api" | "management" | "management_ui" | "ui" => "http",
        "cli" | "distribution" => "clustering",
        "prometheus" => "http/prometheus",
        other => other,
    }
    .to_owned()
}

/// Returns the time `days` days after `now`, formatted like a certificate expiry time and capped at the year
/// 9999.
pub(crate) fn deadline(now: SystemTime, days: u64) -> String {
    format_time(unix_ms(now).saturating_add(days.saturating_mul(86_400_000)).min(LATEST_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_has_the_format_of_certificate_times() {
        for (days, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (11_016, "2000-02-29T00:00:00Z"),
            (u64::MAX, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(deadline(SystemTime::UNIX_EPOCH, days), text, "{days}");
        }
    }
}
