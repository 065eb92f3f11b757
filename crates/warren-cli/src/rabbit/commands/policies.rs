//! Commands for policies and operator policies.

use serde_json::Value;
use warren_api::{Policy, PolicyRequest};

use super::parameters::{delete_parameter, parse, table_with_json_column};
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command};
use crate::rabbit::command_line::{CommandLine, Flag, Kind, flag};
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

const SET_FLAGS: &[Flag] = &[flag("priority", Kind::Integer), flag("apply-to", Kind::Text)];
const POLICIES: &str = "policies";
const OPERATOR_POLICIES: &str = "operator-policies";

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "remove_classic_queue_mirroring_from_policies",
        tools: CTL,
        usage: "",
        arity: (0, 0),
        flags: &[],
        banner: "Removing classic queue mirroring keys from all policies ...",
        about: "Removes the ha-* keys from all policies and operator policies",
        action: Action::OnNode(remove_mirroring),
    },
    Command {
        name: "set_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] [--priority <priority>] [--apply-to <apply-to>] <name> <pattern> <definition>",
        arity: (3, 3),
        flags: SET_FLAGS,
        banner: "Setting policy \"{0}\" for pattern \"{1}\" to \"{2}\" with priority \"{priority}\" for vhost \
                 \"{vhost}\" ...",
        about: "Creates or updates a policy",
        action: Action::OnNode(|line, node| set(line, node, POLICIES)),
    },
    Command {
        name: "clear_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        arity: (1, 1),
        flags: &[],
        banner: "Clearing policy \"{0}\" on vhost \"{vhost}\" ...",
        about: "Deletes a policy",
        action: Action::OnNode(|line, node| delete_parameter(node, &path(line, POLICIES))),
    },
    Command {
        name: "list_policies",
        tools: CTL_AND_DIAGNOSTICS,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        arity: (0, 0),
        flags: &[],
        banner: "Listing policies for vhost \"{vhost}\" ...",
        about: "Lists the policies of a virtual host",
        action: Action::OnNode(|line, node| list(line, node, POLICIES)),
    },
    Command {
        name: "set_operator_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] [--priority <priority>] [--apply-to <apply-to>] <name> <pattern> <definition>",
        arity: (3, 3),
        flags: SET_FLAGS,
        banner: "Setting operator policy override \"{0}\" for pattern \"{1}\" to \"{2}\" with priority \
                 \"{priority}\" for vhost \"{vhost}\" ...",
        about: "Creates or updates an operator policy",
        action: Action::OnNode(|line, node| set(line, node, OPERATOR_POLICIES)),
    },
    Command {
        name: "clear_operator_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        arity: (1, 1),
        flags: &[],
        banner: "Clearing operator policy \"{0}\" on vhost \"{vhost}\" ...",
        about: "Deletes an operator policy",
        action: Action::OnNode(|line, node| delete_parameter(node, &path(line, OPERATOR_POLICIES))),
    },
    Command {
        name: "list_operator_policies",
        tools: CTL_AND_DIAGNOSTICS,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        arity: (0, 0),
        flags: &[],
        banner: "Listing operator policy overrides for vhost \"{vhost}\" ...",
        about: "Lists the operator policies of a virtual host",
        action: Action::OnNode(|line, node| list(line, node, OPERATOR_POLICIES)),
    },
];

fn path(line: &CommandLine, kind: &str) -> String {
    format!("/api/{kind}/{}/{}", encode(line.vhost()), encode(line.argument(0)))
}

fn set(line: &CommandLine, node: &Target, kind: &str) -> Result<Output, CommandError> {
    let priority: i64 = line.option("priority").and_then(|priority| priority.parse().ok()).unwrap_or(0);
    let Value::Object(definition) = parse(line.argument(2))? else {
        return Err(CommandError::failed(
            "the definition must be a JSON object, for example {\"max-length\": 1000}",
        ));
    };
    let request = PolicyRequest {
        pattern: line.argument(1).to_owned(),
        definition,
        priority: Some(priority),
        apply_to: Some(line.option("apply-to").unwrap_or("all").to_owned()),
    };
    match node.api.put(&path(line, kind), &request) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(line.vhost())),
        set => {
            set?;
            Ok(Output::Done)
        }
    }
}

fn list(line: &CommandLine, node: &Target, kind: &str) -> Result<Output, CommandError> {
    match node.api.get_as::<Vec<Value>>(&format!("/api/{kind}/{}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(line.vhost())),
        found => Ok(table_with_json_column(
            &found?,
            &["vhost", "name", "pattern", "apply-to", "definition", "priority"],
            "definition",
        )),
    }
}

/// Removes the `ha-*` keys, and deletes policies that have no other keys.
fn remove_mirroring(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    for collection in ["/api/policies", "/api/operator-policies"] {
        for mut policy in node.api.get_as::<Vec<Policy>>(collection)? {
            let path = format!("{collection}/{}/{}", encode(&policy.vhost), encode(&policy.name));
            let keys = policy.definition.len();
            policy.definition.retain(|key, _| !key.starts_with("ha-"));
            match policy.definition.len() {
                remaining if remaining == keys => {}
                0 => node.api.delete(&path)?,
                _ => node.api.put(&path, &policy)?,
            }
        }
    }
    Ok(Output::Done)
}
