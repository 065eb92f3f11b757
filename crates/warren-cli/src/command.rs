//! The list of Warren's operator commands.

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};

use crate::operator::{self, Connection};

/// A parsed operator command. It wraps the list of commands so that their argument types stay private.
#[derive(Debug)]
pub struct Command(Operator);

#[derive(Debug, Subcommand)]
enum Operator {
    /// Show the cluster on one screen: nodes, shards, leaders, lag.
    Status(Connection),
    /// List the nodes; drain, remove and replace one.
    Nodes(operator::NodesArguments),
    /// List the queues: messages, consumers, leader.
    Queues(operator::QueuesArguments),
    /// List, add, change and delete users.
    #[command(subcommand)]
    Users(operator::Users),
    /// List, add, change and delete virtual hosts.
    #[command(subcommand)]
    Vhosts(operator::Vhosts),
    /// List, set and clear what users may do in virtual hosts.
    #[command(subcommand)]
    Permissions(operator::Permissions),
    /// List, set and clear which routing keys users may use with topic exchanges.
    #[command(subcommand)]
    TopicPermissions(operator::TopicPermissions),
    /// List, set and clear limits of virtual hosts and users.
    #[command(subcommand)]
    Limits(operator::Limits),
    /// List, set and clear parameters, of components and global ones.
    #[command(subcommand)]
    Parameters(operator::Parameters),
    /// List, set and delete policies, users' and operators'.
    #[command(subcommand)]
    Policies(operator::Policies),
    /// Export and import everything that is declared, in RabbitMQ's JSON.
    #[command(subcommand)]
    Definitions(operator::Definitions),
    /// Watch nodes, rates and the busiest queues on one screen; q ends it.
    Top(operator::TopArguments),
    /// Name what is wrong now, and what to do about it; the exit code is 1 if something is.
    Doctor(operator::DoctorArguments),
    /// Look at the messages of a queue without taking them.
    Browse(operator::BrowseArguments),
    /// Move messages from a queue to another, or back to where they came from.
    Move(operator::MoveArguments),
    /// Move here from another broker while its clients go on working.
    #[command(subcommand)]
    Migrate(operator::Migrate),
    /// Ask one question; the exit code is the answer: 0 yes, 1 no.
    Check(operator::CheckArguments),
    /// Copy the running cluster, with all messages, into a directory.
    Backup(operator::BackupArguments),
    /// Make such a copy the first node of a new cluster.
    Restore(operator::RestoreArguments),
}

impl Command {
    /// Runs the command, and prints its result or its error.
    pub fn run(self) -> ExitCode {
        operator::finish(match self.0 {
            Operator::Status(connection) => operator::status(&connection),
            Operator::Nodes(arguments) => operator::nodes(&arguments),
            Operator::Queues(arguments) => operator::queues(&arguments),
            Operator::Users(command) => operator::users(&command),
            Operator::Vhosts(command) => operator::vhosts(&command),
            Operator::Permissions(command) => operator::permissions(&command),
            Operator::TopicPermissions(command) => operator::topic_permissions(&command),
            Operator::Limits(command) => operator::limits(&command),
            Operator::Parameters(command) => operator::parameters(&command),
            Operator::Policies(command) => operator::policies(&command),
            Operator::Definitions(command) => operator::definitions(&command),
            Operator::Top(arguments) => operator::top(&arguments),
            Operator::Doctor(arguments) => operator::doctor(&arguments),
            Operator::Browse(arguments) => operator::browse(&arguments),
            Operator::Move(arguments) => operator::move_messages(&arguments),
            Operator::Migrate(command) => operator::migrate(&command),
            Operator::Check(arguments) => operator::check(&arguments),
            Operator::Backup(arguments) => operator::backup(&arguments),
            Operator::Restore(arguments) => operator::restore(&arguments),
        })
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
