//! The `warren` binary. `server` runs the broker; most other commands call a running node's HTTP API.

mod admin_socket;
mod allocator;
mod arguments;
mod check_config;
mod data_owner;
mod definitions;
mod detach;
mod dev;
mod discovery;
mod file_budget;
mod kubernetes;
mod logging;
mod pipe;
mod plugin_listeners;
mod runtime;
mod server;
mod spare_workers;
mod supervisor;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use warren_cli::{Tool, admin, manual};

/// The version, followed by the commit if it was known at build time.
const VERSION: &str = env!("WARREN_VERSION");

/// A clustered message broker that replaces RabbitMQ without changes to its clients.
#[derive(Debug, Parser)]
#[command(name = "warren", version = VERSION, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM. Without flags, it forms a single-node cluster.
    Server(arguments::Arguments),
    /// Run a throwaway broker on free loopback ports, for tests.
    Dev(dev::Arguments),
    #[command(flatten)]
    Pipe(pipe::Command),
    #[command(flatten)]
    Operator(warren_cli::Command),
    /// Benchmark the throughput and latency of an AMQP 0-9-1 or AMQP 1.0 broker.
    Bench(warren_bench::Arguments),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Run one of the Helm chart's Jobs.
    #[command(hide = true, subcommand)]
    Kubernetes(kubernetes::Job),
    /// Write a man page for each command.
    #[command(hide = true)]
    ManualPages {
        /// The directory to write to.
        directory: std::path::PathBuf,
    },
}

/// Returns the RabbitMQ tool to run, with its arguments. The program's name (a symbolic link) or the first
/// argument selects it.
fn rabbitmq_tool<T>(
    mut arguments: impl Iterator<Item = String>,
    named: fn(&str) -> Option<T>,
) -> Option<(T, Vec<String>)> {
    let program = arguments.next()?;
    let name = Path::new(&program).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let tool = named(name).or_else(|| named(&arguments.next()?))?;
    Some((tool, arguments.collect()))
}

/// Rewrites `rabbitmq-server` to `warren server`, so that container definitions for RabbitMQ work unchanged.
fn rewrite_rabbitmq_server(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.collect();
    let is_server = |part: &OsString| Path::new(part).file_name() == Some("rabbitmq-server".as_ref());
    if let Some(index) = arguments.iter().take(2).position(is_server) {
        arguments.splice(..=index, ["warren".into(), "server".into()]);
        for part in arguments.iter_mut().filter(|part| *part == "-detached") {
            *part = "--detached".into();
        }
    }
    arguments
}

fn main() -> ExitCode {
    let arguments = || std::env::args_os().map(|part| part.to_string_lossy().into_owned());
    if let Some(((), arguments)) = rabbitmq_tool(arguments(), |name| (name == admin::NAME).then_some(())) {
        return admin::run(&arguments);
    }
    if let Some((tool, arguments)) = rabbitmq_tool(arguments(), Tool::named) {
        return warren_cli::run_rabbitmq_tool(tool, &arguments);
    }
    // clap would suggest commands with a similar spelling, such as `upgrade` for `purge`.
    if let Some(verb @ ("declare" | "bind" | "unbind" | "purge" | "delete")) = arguments().nth(1).as_deref() {
        let text = format!("name the kind of object first, as in `warren queues {verb}`");
        return warren_cli::Failure::Usage(text).report();
    }
    match Cli::parse_from(rewrite_rabbitmq_server(std::env::args_os())).command {
        Command::Server(arguments) => server::run(&arguments),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Operator(command) => command.run(warren_cli::StoreFunctions {
            from_backup: warren_broker::restore,
            from_stream: warren_broker::restore_from_stream,
            from_nodes: warren_broker::restore_from_nodes,
        }),
        Command::Pipe(command) => command.run(),
        Command::Bench(arguments) => arguments
            .or_uri(warren_cli::bench_uri)
            .map_or_else(warren_cli::Failure::report, warren_bench::bench),
        Command::Completions { shell } => manual::completions(Cli::command(), shell),
        Command::Kubernetes(job) => job.run(),
        Command::ManualPages { directory } => manual::pages(Cli::command(), &directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rabbitmq_server_runs_warren_server() {
        for (line, expected) in [
            ("/usr/bin/rabbitmq-server --expect 3", "warren server --expect 3"),
            ("/usr/bin/warren rabbitmq-server", "warren server"),
            ("rabbitmq-server -detached", "warren server --detached"),
            ("/usr/bin/warren server", "/usr/bin/warren server"),
            ("warren status x rabbitmq-server", "warren status x rabbitmq-server"),
        ] {
            let arguments = rewrite_rabbitmq_server(line.split(' ').map(OsString::from));
            assert_eq!(arguments, expected.split(' ').map(OsString::from).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_program_name_or_the_first_argument_selects_a_rabbitmq_tool() {
        let tool_of = |line: &str| {
            let found = rabbitmq_tool(line.split(' ').map(str::to_owned), Tool::named);
            found.map(|(tool, arguments)| (tool.name(), arguments.join(" ")))
        };
        let status = |name| Some((name, "-q status".to_owned()));
        assert_eq!(tool_of("/usr/bin/rabbitmqctl -q status"), status("rabbitmqctl"));
        assert_eq!(tool_of("warren rabbitmq-diagnostics -q status"), status("rabbitmq-diagnostics"));
        assert_eq!(
            (tool_of("warren status"), tool_of("warren"), tool_of("./warren server rabbitmqctl")),
            (None, None, None)
        );
    }
}
