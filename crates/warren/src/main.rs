//! The `warren` binary: `server` is the broker, everything else asks a running node through its HTTP API.

mod admin_socket;
mod definitions;
mod detach;
mod discovery;
mod files;
mod kubernetes;
mod logging;
mod plugin_listeners;
mod server;
mod spare_workers;
mod supervisor;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use warren_cli::{Tool, manual};

// RocksDB, frames and bodies make many allocations of all sizes in many threads: glibc's allocator would keep
// the peaks.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A clustered message broker that replaces RabbitMQ without changes to its clients.
#[derive(Debug, Parser)]
#[command(name = "warren", version, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM. Without flags, it forms a single-node cluster.
    Server(server::Arguments),
    #[command(flatten)]
    Operator(warren_cli::Command),
    /// Benchmark the throughput and latency of an AMQP 0-9-1 broker.
    Bench(warren_bench::Arguments),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Run a job of the Helm chart.
    #[command(hide = true, subcommand)]
    Kubernetes(kubernetes::Job),
    /// Write a man page for each command.
    #[command(hide = true)]
    ManualPages {
        /// The directory to write to.
        directory: std::path::PathBuf,
    },
}

/// RabbitMQ's program that is meant, with its arguments: by the name of this one, which a link may change, or
/// by the first argument.
fn rabbits(mut given: impl Iterator<Item = String>) -> Option<(Tool, Vec<String>)> {
    let own = given.next()?;
    let name = Path::new(&own).file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let tool = Tool::named(name).or_else(|| Tool::named(&given.next()?))?;
    Some((tool, given.collect()))
}

/// Container files made for RabbitMQ start its server: as `rabbitmq-server` this program is `warren server`.
fn as_server(given: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut given: Vec<OsString> = given.collect();
    let is_server = |part: &OsString| Path::new(part).file_name() == Some("rabbitmq-server".as_ref());
    if let Some(place) = given.iter().take(2).position(is_server) {
        given.splice(..=place, ["warren".into(), "server".into()]);
        for part in given.iter_mut().filter(|part| *part == "-detached") {
            *part = "--detached".into();
        }
    }
    given
}

fn main() -> ExitCode {
    let given = std::env::args_os().map(|part| part.to_string_lossy().into_owned());
    if let Some((tool, given)) = rabbits(given) {
        return warren_cli::run_rabbitmq_tool(tool, &given);
    }
    match Cli::parse_from(as_server(std::env::args_os())).command {
        Command::Server(arguments) => server::run(&arguments),
        Command::Operator(command) => command.run(),
        Command::Bench(arguments) => warren_bench::bench(arguments),
        Command::Completions { shell } => manual::completions(Cli::command(), shell),
        Command::Kubernetes(job) => job.run(),
        Command::ManualPages { directory } => manual::pages(Cli::command(), &directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rabbitmqs_server_is_warrens() {
        for (line, means) in [
            ("/usr/bin/rabbitmq-server --expect 3", "warren server --expect 3"),
            ("/usr/bin/warren rabbitmq-server", "warren server"),
            ("rabbitmq-server -detached", "warren server --detached"),
            ("/usr/bin/warren server", "/usr/bin/warren server"),
            ("warren status x rabbitmq-server", "warren status x rabbitmq-server"),
        ] {
            let given = as_server(line.split(' ').map(OsString::from));
            assert_eq!(given, means.split(' ').map(OsString::from).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_link_or_the_first_argument_names_rabbitmqs_program() {
        let of = |line: &str| {
            let found = rabbits(line.split(' ').map(str::to_owned));
            found.map(|(tool, given)| (tool.name(), given.join(" ")))
        };
        let status = |name| Some((name, "-q status".to_owned()));
        assert_eq!(of("/usr/bin/rabbitmqctl -q status"), status("rabbitmqctl"));
        assert_eq!(of("warren rabbitmq-diagnostics -q status"), status("rabbitmq-diagnostics"));
        assert_eq!(
            (of("warren status"), of("warren"), of("./warren server rabbitmqctl")),
            (None, None, None)
        );
    }
}
