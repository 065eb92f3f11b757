//! The commands of RabbitMQ's tools, grouped by subject.

mod checks;
mod clients;
mod cluster;
mod definitions;
mod links;
mod lists;
mod parameters;
mod permissions;
mod plugin_file;
mod plugin_listeners;
mod plugins;
mod policies;
mod queues;
mod replicas;
pub(crate) mod startup;
mod status;
mod stream_clients;
mod streams;
mod super_streams;
mod suspension;
mod unsupported;
mod upgrades;
mod users;
mod vhosts;

use super::command::Command;

/// All commands, in the order of the help.
pub(crate) const COMMANDS: &[&[Command]] = &[
    startup::COMMANDS,
    suspension::COMMANDS,
    cluster::COMMANDS,
    users::COMMANDS,
    permissions::COMMANDS,
    vhosts::COMMANDS,
    policies::COMMANDS,
    parameters::COMMANDS,
    lists::COMMANDS,
    clients::COMMANDS,
    definitions::COMMANDS,
    status::COMMANDS,
    checks::COMMANDS,
    queues::COMMANDS,
    streams::COMMANDS,
    super_streams::COMMANDS,
    stream_clients::COMMANDS,
    links::COMMANDS,
    plugins::COMMANDS,
    upgrades::COMMANDS,
    unsupported::COMMANDS,
];
