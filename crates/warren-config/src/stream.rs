//! Reads the settings of the stream protocol.

use super::reader::Reader;
use super::stream_limits::{FRAME_MAX_BYTES, INITIAL_FRAME_MAX_BYTES, LIMIT_MAX};
use crate::StreamConfig;

/// Reads all stream protocol settings.
pub(super) fn read(reader: &mut Reader<'_>) -> StreamConfig {
    StreamConfig {
        advertised_host: host(reader, "stream_advertised_host"),
        advertised_port: port(reader, "stream_advertised_port"),
        advertised_tls_host: host(reader, "stream_advertised_tls_host"),
        advertised_tls_port: port(reader, "stream_advertised_tls_port"),
        frame_max: reader.number("stream_frame_max", 1024..=FRAME_MAX_BYTES),
        initial_frame_max: reader.number("stream_initial_frame_max", 1024..=INITIAL_FRAME_MAX_BYTES),
        heartbeat_s: reader.number("stream_heartbeat", 0..=65_535),
        max_unconfirmed: reader.number("stream_max_unconfirmed", 1..=LIMIT_MAX),
        max_super_stream_partitions: reader.number("stream_max_super_stream_partitions", 0..=LIMIT_MAX),
        max_batch_bytes: reader.number("stream_max_batch_bytes", 0..=LIMIT_MAX),
    }
}

fn host(reader: &mut Reader<'_>, key: &'static str) -> Option<String> {
    let host = reader.validated_text(key, "", |text| {
        // Only an IPv6 address contains colons, and it has at least two.
        let has_port = text.matches(':').count() == 1 || text.contains("]:");
        if has_port || text.len() > 255 || text.contains(|c: char| c.is_whitespace() || c == '/') {
            return Err(format!("{text:?} is not a host name or an IP address without a port"));
        }
        Ok(text.to_owned())
    });
    Some(host).filter(|host| !host.is_empty())
}

fn port(reader: &mut Reader<'_>, key: &'static str) -> Option<u16> {
    Some(reader.number_or(key, 0..=65_535, 0)).filter(|port| *port != 0)
}
