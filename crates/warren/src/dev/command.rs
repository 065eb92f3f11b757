//! Starts the user's command, with the broker's addresses in its environment.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::process::Command;

use warren_cli::{DEV_VARIABLE, Tool, admin, point_at_dev};

use super::nodes::{self, Node};
use super::processes::PARENT_VARIABLE;

/// The search path of a process without `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Prepares the command. Inside it, `warren` and RabbitMQ's tools are this program, and connect to the first node.
pub(super) fn prepare(
    program: &OsStr,
    arguments: &[OsString],
    nodes: &[Node],
    directory: &Path,
) -> io::Result<Command> {
    let bin = directory.join("bin");
    std::fs::create_dir(&bin)?;
    for name in Tool::ALL.map(Tool::name).into_iter().chain([admin::NAME, "warren"]) {
        std::os::unix::fs::symlink(std::env::current_exe()?, bin.join(name))?;
    }
    let mut path = bin.into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into()));

    let mut command = Command::new(program);
    command.args(arguments).env("PATH", path).env_remove(PARENT_VARIABLE);
    admin::remove_broker_variables(&mut command);
    for (listener, url) in nodes.iter().take(1).flat_map(Node::urls) {
        if let Some(variable) = listener.variable {
            command.env(variable, url);
        } else if listener.name == "http" {
            point_at_dev(&mut command, &url);
        }
    }
    let amqp = nodes.iter().flat_map(Node::urls).filter(|(listener, _)| listener.name == "amqp");
    command.env("AMQP_URLS", amqp.map(|(_, url)| url).collect::<Vec<_>>().join(","));
    command.env(DEV_VARIABLE, nodes::to_json(nodes).to_string());
    Ok(command)
}
