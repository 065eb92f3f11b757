//! The list of Warren's operator commands.

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};

use crate::operator::{self, Connection};

/// A parsed operator command. It wraps the list of commands so that their argument types stay private.
#[derive(Debug)]
pub struct Command(Operator);

#[derive(Debug, Subcommand)]
enum Operator {
    /// Show the cluster's nodes, shards, leaders and replication lag.
    Status(Connection),
    /// List, drain, remove or replace nodes.
    Nodes(operator::NodesArguments),
    /// List shards, or add shards to the running cluster.
    Shards(operator::ShardsArguments),
    /// Hold or finalize an upgrade, and show whether a downgrade is possible.
    #[command(subcommand)]
    Upgrade(operator::Upgrade),
    /// List, declare, bind, pause, resume, purge, delete and undelete queues.
    #[command(alias = "queue")]
    Queues(operator::QueuesArguments),
    /// List, declare, bind and delete exchanges.
    #[command(subcommand, alias = "exchange")]
    Exchanges(operator::Exchanges),
    /// List, pause, resume, purge and limit a queue's message groups.
    #[command(subcommand)]
    Groups(operator::Groups),
    /// List a queue's scheduled messages, and delete one or deliver it now.
    #[command(subcommand)]
    Scheduled(operator::Scheduled),
    /// List, add, change and delete users.
    #[command(subcommand)]
    Users(operator::Users),
    /// List, add, change and delete virtual hosts.
    #[command(subcommand)]
    Vhosts(operator::Vhosts),
    /// List, set and clear users' permissions in virtual hosts.
    #[command(subcommand)]
    Permissions(operator::Permissions),
    /// List, set and clear users' topic permissions.
    #[command(subcommand)]
    TopicPermissions(operator::TopicPermissions),
    /// Explain which backend accepts or refuses a user, and by which rule; exits with 1 if access is refused.
    ExplainAccess(operator::ExplainAccessArguments),
    /// List, set and clear limits of virtual hosts and users.
    #[command(subcommand)]
    Limits(operator::Limits),
    /// List, set and clear component and global parameters.
    #[command(subcommand)]
    Parameters(operator::Parameters),
    /// List, set and delete policies and operator policies.
    #[command(subcommand)]
    Policies(operator::Policies),
    /// Export, import, compare and apply definitions in RabbitMQ's JSON format.
    #[command(subcommand)]
    Definitions(operator::Definitions),
    /// Watch nodes, rates and the busiest queues in a live view; press q to quit.
    Top(operator::TopArguments),
    /// Diagnose problems and suggest remedies; exits with 1 if it finds any.
    Doctor(operator::DoctorArguments),
    /// List what happened on all nodes: problems, restarts, leader changes, and users' changes.
    Timeline(operator::TimelineArguments),
    /// Find a message in all queues and histories of a virtual host, and show its path.
    Find(operator::FindArguments),
    /// Show a queue's messages without consuming them.
    Browse(operator::BrowseArguments),
    /// Move messages to another queue, or return dead letters to their original queue.
    Move(operator::MoveArguments),
    /// List, replay and erase the messages that have left a queue.
    #[command(subcommand)]
    History(operator::History),
    /// List, return and erase the messages that could not be delivered or forwarded.
    #[command(subcommand)]
    Parked(operator::Parked),
    /// Remove deleted messages, erased history and deleted virtual hosts from all disks now.
    Compact(operator::CompactArguments),
    /// Migrate from another broker without downtime.
    #[command(subcommand)]
    Migrate(operator::Migrate),
    /// Run a health check; exits with 0 only if it passes.
    Check(operator::check::CheckArguments),
    /// Back up the running cluster, including all messages, to a directory or stdout, or verify a backup.
    Backup(operator::BackupArguments),
    /// Create the first node of a new cluster from a backup, or from stopped nodes' data directories.
    Restore(operator::RestoreArguments),
    /// Release a held cluster, so that it serves clients and expires messages, and start the links that a restore has held.
    Release(Connection),
    /// Replicate to a standby cluster in another region, promote it, and fail back.
    #[command(subcommand)]
    Standby(operator::Standby),
}

impl Command {
    /// Runs the command, and prints its result or its error. Only `backup` and `restore` use `store`.
    pub fn run(self, store: operator::StoreFunctions) -> ExitCode {
        // The errors of a migration may be about the old broker, which the connection options do not apply to.
        let shows_hints = !matches!(self.0, Operator::Migrate(_));
        let result = match self.0 {
            Operator::Status(connection) => operator::status(&connection),
            Operator::Nodes(arguments) => operator::nodes(&arguments),
            Operator::Upgrade(command) => operator::upgrade(&command),
            Operator::Shards(arguments) => operator::shards(&arguments),
            Operator::Queues(arguments) => operator::queues(&arguments),
            Operator::Exchanges(command) => operator::exchanges(&command),
            Operator::Groups(command) => operator::groups(&command),
            Operator::Scheduled(command) => operator::scheduled(&command),
            Operator::Users(command) => operator::users(&command),
            Operator::Vhosts(command) => operator::vhosts(&command),
            Operator::Permissions(command) => operator::permissions(&command),
            Operator::TopicPermissions(command) => operator::topic_permissions(&command),
            Operator::ExplainAccess(arguments) => operator::explain_access(&arguments),
            Operator::Limits(command) => operator::limits(&command),
            Operator::Parameters(command) => operator::parameters(&command),
            Operator::Policies(command) => operator::policies(&command),
            Operator::Definitions(command) => operator::definitions(&command),
            Operator::Top(arguments) => operator::top(&arguments),
            Operator::Timeline(arguments) => operator::timeline(&arguments),
            Operator::Doctor(arguments) => match operator::doctor(&arguments) {
                Ok(code) => return code,
                Err(failure) => Err(failure),
            },
            Operator::Find(arguments) => operator::find(&arguments),
            Operator::Browse(arguments) => operator::browse(&arguments),
            Operator::Move(arguments) => operator::move_messages(&arguments),
            Operator::History(command) => operator::history(&command),
            Operator::Parked(command) => operator::parked(&command),
            Operator::Compact(arguments) => operator::compact(&arguments),
            Operator::Migrate(command) => operator::migrate(&command),
            Operator::Check(arguments) => operator::check::check(&arguments),
            Operator::Backup(arguments) => operator::backup(&arguments),
            Operator::Restore(arguments) => operator::restore(&arguments, store),
            Operator::Release(connection) => operator::release(&connection),
            Operator::Standby(command) => operator::standby(&command),
        };
        let Err(failure) = result else { return ExitCode::SUCCESS };
        if shows_hints { failure.report() } else { failure.without_hint().report() }
    }
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Operator::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Subcommand for Command {
    fn augment_subcommands(parent: clap::Command) -> clap::Command {
        Operator::augment_subcommands(parent)
    }

    fn augment_subcommands_for_update(parent: clap::Command) -> clap::Command {
        Operator::augment_subcommands_for_update(parent)
    }

    fn has_subcommand(name: &str) -> bool {
        Operator::has_subcommand(name)
    }
}
