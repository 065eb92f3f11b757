//! The variables through which `warren dev` directs the tools to its nodes.

use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;

use super::{CA_VARIABLE, DEFAULT_USER, NODE_VARIABLE, USER_VARIABLE};

/// The variable that describes the nodes of `warren dev`.
pub const DEV_VARIABLE: &str = "WARREN_DEV_JSON";

/// A node of `warren dev`.
#[derive(Debug, Deserialize)]
pub(crate) struct DevNode {
    pub(crate) name: String,
    pub(crate) http_url: String,
    pub(crate) data_dir: PathBuf,
}

#[derive(Deserialize)]
struct Description {
    nodes: Vec<DevNode>,
}

/// Makes the tools that `command` runs select the node of `warren dev` at `url`.
pub fn point_at_dev(command: &mut Command, url: &str) {
    // The host's CA file belongs to another node, and the commands fail if they cannot read it.
    command.env(NODE_VARIABLE, url).env(USER_VARIABLE, DEFAULT_USER).env_remove(CA_VARIABLE);
}

/// Returns the nodes in `json`, starting with the one at `url`. Returns none if no node has that URL.
pub(super) fn nodes(json: &str, url: &str) -> Vec<DevNode> {
    let mut nodes = serde_json::from_str::<Description>(json).map(|all| all.nodes).unwrap_or_default();
    match nodes.iter().position(|node| node.http_url == url.trim_end_matches('/')) {
        Some(selected) => nodes.rotate_left(selected),
        None => nodes.clear(),
    }
    nodes
}
