//! Reads the AMQP 1.0 settings.

use warren_gateway::Amqp10Config;

use super::reader::Reader;

/// Reads all AMQP 1.0 settings.
pub(super) fn read(reader: &mut Reader<'_>) -> Amqp10Config {
    let defaults = Amqp10Config::default();
    Amqp10Config {
        default_vhost: reader.name("default_vhost", &defaults.default_vhost),
        allows_address_v1: reader.boolean("amqp10_address_v1", defaults.allows_address_v1),
        sessions_max: reader.number("amqp10_sessions_max", 1..=65_535, defaults.sessions_max.into()),
        links_max: reader.number("amqp10_links_max", 1..=u32::MAX.into(), defaults.links_max.into()),
    }
}
