//! Shows what a change would do to queues, and explains a queue's settings.

pub use warren_catalogue::preview::{
    Action, ChangedQueues, FederationEnd, Loss, PolicyChange, Preview, Risk, SettingChange, UnappliedPolicy,
};
pub use warren_catalogue::{Explanation, SettingSource, SettingValue, SkipCause, SourcedValue};
pub use warren_proto::catalogue::Command;
use warren_proto::catalogue::DeclareQueue;
use warren_types::{FieldTable, NodeId};

use super::{AdminError, BindingInfo, ExchangeInfo};

/// What a list of commands would do to queues and their data.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The changes of settings and policies.
    pub preview: Preview,
    /// The messages and history entries that would be removed.
    pub losses: Vec<Loss>,
}

/// Builds the command that declares a queue, for [`Operator::preview`](super::Operator::preview).
#[must_use]
pub fn queue_command(
    vhost: &str,
    name: &str,
    durable: bool,
    auto_delete: bool,
    arguments: FieldTable,
) -> Command {
    Command::DeclareQueue(DeclareQueue {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        durable,
        exclusive: None,
        auto_delete,
        arguments,
        home: NodeId(0),
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    })
}

/// Builds the command that declares an exchange, for [`Operator::preview`](super::Operator::preview).
///
/// # Errors
/// Returns an error if the type is unknown.
pub fn exchange_command(exchange: ExchangeInfo) -> Result<Command, AdminError> {
    Ok(Command::DeclareExchange { vhost: exchange.vhost.clone(), exchange: exchange.into_record()? })
}

/// Builds the command that adds a binding, for [`Operator::preview`](super::Operator::preview).
///
/// # Errors
/// Returns an error if either end is the default exchange.
pub fn binding_command(binding: BindingInfo) -> Result<Command, AdminError> {
    Ok(Command::Bind(binding.into_record()?))
}

/// Builds the command that removes a binding, for [`Operator::preview`](super::Operator::preview).
///
/// # Errors
/// Returns an error if either end is the default exchange.
pub fn unbinding_command(binding: BindingInfo) -> Result<Command, AdminError> {
    Ok(Command::Unbind(binding.into_record()?))
}
