//! Reads the STOMP settings.

use super::reader::Reader;
use crate::StompConfig;

/// Reads all STOMP settings.
pub(super) fn read(reader: &mut Reader<'_>) -> StompConfig {
    let password = reader.optional_text("stomp_default_password").unwrap_or_default();
    StompConfig {
        default_login: reader.optional_text("stomp_default_user").map(|user| (user, password)),
        default_vhost: reader.name("stomp_default_vhost"),
        topic_exchange: reader.name("stomp_topic_exchange"),
        nack_requeues: reader.boolean("stomp_nack_requeue"),
        implicit_connect: reader.boolean("stomp_implicit_connect"),
        certificate_login: reader.boolean("stomp_cert_login"),
        hides_server: reader.boolean("stomp_hide_server_info"),
        frame_max_bytes: reader.number("stomp_frame_max_bytes", 4096..=536_870_912),
        frame_max_before_login_bytes: reader.number("stomp_frame_max_before_login_bytes", 1024..=16_777_216),
        login_timeout_ms: reader.number("stomp_login_timeout_ms", 100..=3_600_000),
    }
}
