//! Reads the MQTT settings.

use warren_tls::server::SanType;

use super::reader::Reader;
use crate::{CertificateNameSource, MqttConfig, SessionQueues};

/// The session expiry interval that means "never expires" in MQTT 5.
const NEVER_EXPIRES: u64 = u32::MAX as u64;

/// Reads all MQTT settings.
pub(super) fn read(reader: &mut Reader<'_>) -> MqttConfig {
    let expiry_max_s: u32 = reader.number("mqtt_session_expiry_max_s", 0..=NEVER_EXPIRES);
    MqttConfig {
        vhost: reader.text("mqtt_vhost"),
        exchange: reader.text("mqtt_exchange"),
        allow_anonymous: reader.boolean("mqtt_allow_anonymous"),
        certificate_login: reader.boolean("mqtt_certificate_login"),
        client_id_from: client_id_from(reader),
        session_expiry_max_s: Some(expiry_max_s).filter(|max_s| *max_s != u32::MAX),
        prefetch: reader.number("mqtt_prefetch", 1..=65_535),
        session_queues: reader.choice(
            "mqtt_session_queues",
            &[("classic", SessionQueues::Classic), ("quorum", SessionQueues::Quorum)],
            SessionQueues::Classic,
        ),
        packet_max_bytes_before_login: reader.number("mqtt_packet_max_bytes_before_login", 256..=1 << 20),
        packet_max_bytes: reader.number("mqtt_packet_max_bytes", 1024..=268_435_456),
        topic_alias_max: reader.number("mqtt_topic_alias_max", 0..=65_535),
        disconnects_unauthorized: reader.boolean("mqtt_disconnect_on_unauthorized"),
        login_timeout_ms: reader.number("mqtt_login_timeout_ms", 100..=3_600_000),
        sparkplug: reader.boolean("mqtt_sparkplug"),
        subscriptions_max: reader.number("mqtt_subscriptions_max", 1..=10_000_000),
        retained_max: reader.number("mqtt_retained_max", 0..=10_000_000),
        retained_max_bytes: reader.number("mqtt_retained_max_bytes", 0..=1 << 36),
    }
}

fn client_id_from(reader: &mut Reader<'_>) -> Option<CertificateNameSource> {
    let alternative = CertificateNameSource::AlternativeName(
        reader.choice("mqtt_client_id_san_type", &super::access::SAN_TYPES, SanType::Dns),
        reader.number("mqtt_client_id_san_index", 0..=65_535),
    );
    let names = [
        ("none", None),
        ("distinguished_name", Some(CertificateNameSource::DistinguishedName)),
        ("subject_alternative_name", Some(alternative)),
        ("subject_alt_name", Some(alternative)),
    ];
    reader.choice("mqtt_client_id_from", &names, None)
}
