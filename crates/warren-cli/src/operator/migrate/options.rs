//! The options that `plan`, `start` and `sync` share.

use std::path::PathBuf;

use clap::Args;

use super::retained::RetainedArguments;
use super::streams::StreamArguments;

/// Options that control what is imported.
#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Continue although a limit, a TTL or retention will remove messages that the old broker still has.
    #[arg(long)]
    pub(super) accept_drops: bool,
    /// Continue although some queues would convert AMQP 1.0 messages to AMQP 0-9-1.
    #[arg(long)]
    pub(super) accept_conversion: bool,
    /// Continue although a hash exchange may route keys to other queues than on the old broker.
    #[arg(long)]
    pub(super) accept_key_moves: bool,
    /// Also import the users that exist here, which replaces their passwords and tags, and `guest` with its default
    /// password.
    #[arg(long)]
    pub(super) force: bool,
    /// File with the output of `rabbitmq-diagnostics consistent_hash_exchange_ring_state --formatter json` for each
    /// consistent hash exchange.
    #[arg(long, value_name = "FILE")]
    pub(super) hash_rings: Option<PathBuf>,
    #[command(flatten)]
    pub(super) streams: StreamArguments,
    #[command(flatten)]
    pub(super) retained: RetainedArguments,
}
