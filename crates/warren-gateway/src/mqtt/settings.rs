//! The MQTT settings.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tracing::info;
use warren_broker::BrokerConfig;
use warren_config::{GatewayConfig, MqttConfig, SessionQueues};
use warren_mqtt::stored::retained::Limits;
use warren_mqtt::topic::Sparkplug;
use warren_mqtt::{Reason, connection};
use warren_rpc::Throttle;
use warren_types::ShortStr;

use super::wills::Stores;

/// The settings and stores that all MQTT connections of a gateway share.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(super) config: MqttConfig,
    pub(super) machine: Arc<connection::Settings>,
    pub(super) login_from: warren_config::CertificateNameSource,
    pub(super) has_anonymous: bool,
    pub(super) stores: Arc<Stores>,
    /// Rate-limits the log lines about rejected clients, because any client can trigger them.
    rejection_log: Throttle,
}

impl Settings {
    pub(crate) fn new(config: &GatewayConfig, broker: &BrokerConfig) -> Self {
        let mqtt = config.mqtt.clone();
        let sparkplug = if mqtt.sparkplug { Sparkplug::On } else { Sparkplug::Off };
        let limits = Limits { topics: mqtt.retained_max, bytes: mqtt.retained_max_bytes };
        let machine = connection::Settings {
            exchange: ShortStr::try_from(mqtt.exchange.as_str()).unwrap_or_default(),
            sparkplug,
            session_expiry_max_s: mqtt.session_expiry_max_s,
            prefetch: mqtt.prefetch,
            quorum_queues: mqtt.session_queues == SessionQueues::Quorum,
            connect_max_bytes: mqtt.packet_max_bytes_before_login,
            packet_max_bytes: mqtt.packet_max_bytes,
            topic_alias_max: mqtt.topic_alias_max,
            subscriptions_max: mqtt.subscriptions_max,
            disconnects_unauthorized: mqtt.disconnects_unauthorized,
            login_timeout: Duration::from_millis(mqtt.login_timeout_ms),
        };
        Self {
            machine: Arc::new(machine),
            login_from: config.login_from,
            has_anonymous: mqtt.allow_anonymous && broker.anonymous_login.is_some(),
            stores: Arc::new(Stores::new(sparkplug, limits)),
            config: mqtt,
            rejection_log: Throttle::default(),
        }
    }

    /// Logs that the server rejected a client or closed its connection.
    pub(super) fn log_rejection(&self, client: &dyn Display, reason: Reason, text: &str) {
        if let Some(held_back) = self.rejection_log.pass() {
            info!(%client, reason = reason.code(), held_back, "MQTT client refused: {text}");
        }
    }
}
