//! A mutation fuzzer for every decoder of input from clients, peers and disks. Each target checks
//! that the decoder does not panic, that work and memory are proportional to the input, and that
//! decoded values survive a round trip.
//!
//! Runs are deterministic. A failure reports the target, seed and round that reproduce it.

pub mod amqp;
pub mod amqp10;
pub mod chunk;
pub mod cli;
pub mod config;
pub mod ldap;
pub mod links;
pub mod mqtt;
pub mod mutate;
pub mod oauth2;
pub mod pcre;
pub mod records;
pub mod rpc;
pub mod saved;
pub mod search;
pub mod standby;
pub mod stomp;
pub mod stream;

use amqp10::{connection, filters, frames, messages, scheduling, values};
use mutate::Rng;

/// A decoder and its checks.
#[derive(Clone, Copy)]
pub struct Target {
    /// The target's name on the command line.
    pub name: &'static str,
    /// Returns valid inputs to mutate.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Runs the decoder on an input, and panics if a check fails.
    pub run: fn(&[u8], &mut Rng),
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "amqp", seeds: amqp::seeds, run: amqp::run },
    Target { name: "amqp10", seeds: frames::stream_seeds, run: connection::stream },
    Target { name: "amqp10-frames", seeds: frames::script_seeds, run: connection::script },
    Target { name: "amqp10-value", seeds: values::value_seeds, run: values::value },
    Target { name: "amqp10-address", seeds: values::address_seeds, run: values::address },
    Target { name: "amqp10-message", seeds: messages::message_seeds, run: messages::message },
    Target { name: "amqp10-conversion", seeds: messages::conversion_seeds, run: messages::conversion },
    Target { name: "scheduling-headers", seeds: scheduling::seeds, run: scheduling::run },
    Target { name: "amqp10-sql", seeds: filters::sql_seeds, run: filters::sql },
    Target { name: "amqp10-property-filter", seeds: filters::property_seeds, run: filters::property },
    Target { name: "search", seeds: search::seeds, run: search::search },
    Target { name: "lines", seeds: search::seeds, run: search::lines },
    Target { name: "stomp", seeds: stomp::seeds, run: stomp::run },
    Target { name: "mqtt", seeds: mqtt::seeds, run: mqtt::run },
    Target { name: "stream", seeds: stream::seeds, run: stream::run },
    Target { name: "stream-chunk", seeds: stream::chunk_seeds, run: stream::chunk },
    Target { name: "stream-split", seeds: chunk::seeds, run: chunk::run },
    Target { name: "uri", seeds: links::uri_seeds, run: links::uri },
    Target { name: "host-rule", seeds: links::host_rule_seeds, run: links::host_rule },
    Target { name: "standby-arguments", seeds: cli::standby_seeds, run: cli::standby },
    Target { name: "rabbitmqadmin-conf", seeds: cli::admin_config_seeds, run: cli::admin_config },
    Target { name: "backup-stream", seeds: cli::backup_stream_seeds, run: cli::backup_stream },
    Target { name: "oauth2-token", seeds: oauth2::token_seeds, run: oauth2::token },
    Target { name: "oauth2-key", seeds: oauth2::key_seeds, run: oauth2::key },
    Target { name: "oauth2-claims", seeds: oauth2::claims_seeds, run: oauth2::claims },
    Target { name: "rabbitmq-conf", seeds: config::conf_seeds, run: config::conf },
    Target { name: "erlang-term", seeds: config::erlang_seeds, run: config::erlang },
    Target { name: "env-file", seeds: config::env_file_seeds, run: config::env_file },
    Target { name: "ldap-query", seeds: ldap::query_seeds, run: ldap::query },
    Target { name: "ldap-response", seeds: ldap::response_seeds, run: ldap::response },
    Target { name: "pcre", seeds: pcre::seeds, run: pcre::run },
    Target { name: "table", seeds: records::table_seeds, run: records::table },
    Target { name: "command", seeds: records::command_seeds, run: records::command },
    Target { name: "catalogue-snapshot", seeds: records::snapshot_seeds, run: records::snapshot },
    Target { name: "record", seeds: records::record_seeds, run: records::record },
    Target { name: "shard-log", seeds: records::log_seeds, run: records::log },
    Target { name: "shard-import", seeds: records::import_seeds, run: records::log },
    Target { name: "standby-response", seeds: standby::seeds, run: standby::response },
    Target { name: "saved-messages", seeds: saved::seeds, run: saved::run },
    Target { name: "live-set", seeds: records::live_set_seeds, run: records::live_set },
    Target { name: "key-record", seeds: records::key_record_seeds, run: records::key_record },
    Target { name: "side-lane-entry", seeds: records::side_entry_seeds, run: records::side_entry },
    Target { name: "history-page", seeds: records::history_seeds, run: records::history },
    Target { name: "home-frame", seeds: records::record_seeds, run: records::home_frame },
    Target { name: "leader-frame", seeds: records::record_seeds, run: records::leader_frame },
    Target { name: "rpc-frames", seeds: rpc::seeds, run: rpc::run },
];

/// Generates the input of one round. The same seed and round always give the same input.
#[must_use]
pub fn input(target: &Target, seeds: &[Vec<u8>], seed: u64, round: u64) -> (Vec<u8>, Rng) {
    let name = target.name.bytes().fold(0_u64, |sum, byte| sum.wrapping_mul(31) ^ u64::from(byte));
    let mut rng = Rng::new(seed ^ name.rotate_left(32) ^ round.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let bytes = mutate::generate_input(seeds, &mut rng);
    (bytes, rng)
}
