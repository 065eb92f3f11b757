//! Policies, and the operators' ones, which users cannot exceed.

use serde_json::{Value, json};

use super::answer::Answer;
use super::command::{Act, BOTH, CTL, Command};
use super::line::{Flag, Kind, Line, flag};
use super::node::Node;
use super::settings::{forget, parse, with_json};
use super::stop::Stop;
use crate::operator::api::{Change, Failure, encode};

const SET: &[Flag] = &[flag("priority", Kind::Whole), flag("apply-to", Kind::Text)];
const USERS: &str = "policies";
const OPERATORS: &str = "operator-policies";

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "remove_classic_queue_mirroring_from_policies",
        tools: CTL,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Removing classic queue mirroring keys from all policies ...",
        about: "Removes the ha-* keys from all policies and operator policies",
        act: Act::Ask(remove_mirroring),
    },
    Command {
        name: "set_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] [--priority <priority>] [--apply-to <apply-to>] <name> <pattern> <definition>",
        words: (3, 3),
        flags: SET,
        banner: "Setting policy \"{0}\" for pattern \"{1}\" to \"{2}\" with priority \"{priority}\" for vhost \
                 \"{vhost}\" ...",
        about: "Makes or changes a policy",
        act: Act::Ask(|line, node| set(line, node, USERS)),
    },
    Command {
        name: "clear_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        words: (1, 1),
        flags: &[],
        banner: "Clearing policy \"{0}\" on vhost \"{vhost}\" ...",
        about: "Deletes a policy",
        act: Act::Ask(|line, node| forget(node, &path(line, USERS))),
    },
    Command {
        name: "list_policies",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing policies for vhost \"{vhost}\" ...",
        about: "Lists the policies of a virtual host",
        act: Act::Ask(|line, node| list(line, node, USERS)),
    },
    Command {
        name: "set_operator_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] [--priority <priority>] [--apply-to <apply-to>] <name> <pattern> <definition>",
        words: (3, 3),
        flags: SET,
        banner: "Setting operator policy override \"{0}\" for pattern \"{1}\" to \"{2}\" with priority \
                 \"{priority}\" for vhost \"{vhost}\" ...",
        about: "Makes or changes an operator's policy",
        act: Act::Ask(|line, node| set(line, node, OPERATORS)),
    },
    Command {
        name: "clear_operator_policy",
        tools: CTL,
        usage: "[--vhost <vhost>] <name>",
        words: (1, 1),
        flags: &[],
        banner: "Clearing operator policy \"{0}\" on vhost \"{vhost}\" ...",
        about: "Deletes an operator's policy",
        act: Act::Ask(|line, node| forget(node, &path(line, OPERATORS))),
    },
    Command {
        name: "list_operator_policies",
        tools: BOTH,
        usage: "[--vhost <vhost>] [--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing operator policy overrides for vhost \"{vhost}\" ...",
        about: "Lists the operators' policies of a virtual host",
        act: Act::Ask(|line, node| list(line, node, OPERATORS)),
    },
];

fn path(line: &Line, kind: &str) -> String {
    format!("/api/{kind}/{}/{}", encode(line.vhost()), encode(line.word(0)))
}

fn set(line: &Line, node: &Node, kind: &str) -> Result<Answer, Stop> {
    let priority: i64 = line.text("priority").and_then(|priority| priority.parse().ok()).unwrap_or(0);
    let body = json!({
        "pattern": line.word(1),
        "definition": parse(line.word(2))?,
        "priority": priority,
        "apply-to": line.text("apply-to").unwrap_or("all"),
    });
    match node.api.change(Change::Put, &path(line, kind), &body) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(line.vhost())),
        set => {
            set?;
            Ok(Answer::Done)
        }
    }
}

fn list(line: &Line, node: &Node, kind: &str) -> Result<Answer, Stop> {
    match node.api.get(&format!("/api/{kind}/{}", encode(line.vhost()))) {
        Err(Failure::NotFound { .. }) => Err(Stop::no_vhost(line.vhost())),
        found => Ok(with_json(
            &found?,
            &["vhost", "name", "pattern", "apply-to", "definition", "priority"],
            "definition",
        )),
    }
}

/// A policy that has no other keys is deleted.
fn remove_mirroring(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    for collection in ["/api/policies", "/api/operator-policies"] {
        for mut policy in node.api.get(collection)?.as_array().cloned().unwrap_or_default() {
            let field = |key| encode(policy.get(key).and_then(Value::as_str).unwrap_or_default());
            let path = format!("{collection}/{}/{}", field("vhost"), field("name"));
            let Some(Value::Object(definition)) = policy.get_mut("definition") else { continue };
            let keys = definition.len();
            definition.retain(|key, _| !key.starts_with("ha-"));
            match definition.len() {
                left if left == keys => {}
                0 => node.api.change(Change::Delete, &path, &Value::Null)?,
                _ => node.api.change(Change::Put, &path, &policy)?,
            }
        }
    }
    Ok(Answer::Done)
}
