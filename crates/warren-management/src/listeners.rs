//! The listeners of this node, registered when they are opened: the overview shows them to tools, and probes
//! ask whether one is open.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value, json};
use warren_gateway::tls::ServerTls;

/// A socket that is listened on.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    /// RabbitMQ's word for what is spoken there.
    pub(crate) protocol: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) tls: Option<ServerTls>,
}

impl Listener {
    pub(crate) fn shape(&self, node: &str) -> Value {
        json!({
            "node": node,
            "protocol": self.protocol,
            "ip_address": self.address.ip().to_string(),
            "port": self.address.port(),
            "socket_opts": {},
        })
    }

    /// The listener as one of RabbitMQ's web contexts; `None` for protocols other than HTTP.
    pub(crate) fn context(&self, node: &str) -> Option<Value> {
        let (description, protocol) = match self.protocol {
            "http" => ("RabbitMQ Management", "http"),
            "https" => ("RabbitMQ Management", "https"),
            "http/prometheus" => ("RabbitMQ Prometheus", "http/prometheus"),
            _ => return None,
        };
        Some(json!({
            "node": node,
            "description": description,
            "path": "/",
            "ip": self.address.ip().to_string(),
            // RabbitMQ writes this one as a string.
            "port": self.address.port().to_string(),
            "protocol": protocol,
            "cowboy_opts": "[]",
            "ssl_opts": [],
        }))
    }
}

/// All listeners, in the order in which they were opened; bounded by the configuration.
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

/// RabbitMQ's word for a protocol that a probe calls otherwise.
pub(crate) fn protocol_named(name: &str) -> String {
    let name = name.to_lowercase();
    match name.as_str() {
        "amqp091" | "amqp0.9.1" | "amqp0-9-1" | "amqp0_9_1" | "amqp10" | "amqp1.0" | "amqp1-0"
        | "amqp1_0" => "amqp",
        "amqps" => "amqp/ssl",
        "mqtts" | "mqtt+tls" | "mqtt+ssl" => "mqtt/ssl",
        "stomps" | "stomp+tls" | "stomp+ssl" => "stomp/ssl",
        "web-mqtt" | "web_mqtt" => "http/web-mqtt",
        "web-stomp" | "web_stomp" => "http/web-stomp",
        "http1" | "http1.1" | "http_api" | "management" | "management_ui" | "ui" => "http",
        "cli" | "distribution" => "clustering",
        "prometheus" => "http/prometheus",
        other => other,
    }
    .to_owned()
}
