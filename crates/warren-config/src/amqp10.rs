//! Reads the AMQP 1.0 settings.

use super::reader::Reader;
use crate::Amqp10Config;

/// Reads all AMQP 1.0 settings.
pub(super) fn read(reader: &mut Reader<'_>) -> Amqp10Config {
    Amqp10Config {
        default_vhost: reader.name("default_vhost"),
        allows_address_v1: reader.boolean("amqp10_address_v1"),
        sessions_max: reader.number("amqp10_sessions_max", 1..=65_535),
        links_max: reader.number("amqp10_links_max", 1..=u32::MAX.into()),
    }
}
