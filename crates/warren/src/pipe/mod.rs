//! `warren publish` and `warren consume`. They use AMQP, because the HTTP API cannot acknowledge a message after the
//! client has written it. They are not in `warren-cli`, which must not depend on the AMQP client in `warren-links`.

mod consume;
mod input;
mod output;
mod progress;
mod publish;
mod session;

use std::process::ExitCode;

use clap::Subcommand;
use warren_cli::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Publish stdin as a message; succeeds only if it is routed and confirmed.
    Publish(publish::Arguments),
    /// Write a queue's messages to stdout, and acknowledge each one after it is written.
    Consume(consume::Arguments),
}

impl Command {
    /// Runs the command, and prints its error.
    pub(crate) fn run(&self) -> ExitCode {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return Failure::Failed(format!("failed to start the runtime: {error}")).report(),
        };
        let result = match self {
            Self::Publish(arguments) => runtime.block_on(publish::run(arguments)),
            Self::Consume(arguments) => runtime.block_on(consume::run(arguments)),
        };
        // After a failure, a thread may still be blocked on stdin or stdout.
        runtime.shutdown_background();
        result.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
    }
}
