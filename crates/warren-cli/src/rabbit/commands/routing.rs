//! Commands that show which policies match an object, and how a consistent hash exchange routes.

use serde_json::{Map, Value, json};
use warren_api::Exchange;

use super::parameters::table_with_json_column;
use crate::escape::escaped;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, Command, DIAGNOSTICS};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("list_policies_that_match", DIAGNOSTICS)
        .about("Lists the policies that match a queue or an exchange; only the first applies")
        .usage("[--vhost <vhost>] [--object-type <queue|exchange>] <name>")
        .arity(1, 1)
        .flags(&[flag("object-type", Kind::Text)])
        .banner("Listing policies that match '{0}' in vhost '{vhost}' ...")
        .action(Action::OnNode(matching_policies)),
    Command::new("consistent_hash_exchange_ring_state", DIAGNOSTICS)
        .about("Lists the buckets of a consistent hash exchange")
        .usage("[--vhost <vhost>] <exchange>")
        .arity(1, 1)
        .banner("Inspecting consistent hashing ring state for exchange {0} in virtual host '{vhost}'...")
        .action(Action::OnNode(ring_state)),
];

fn matching_policies(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let kind @ ("queue" | "exchange") = line.option("object-type").unwrap_or("queue") else {
        return Err(CommandError::bad_argument("--object-type must be queue or exchange"));
    };
    let structured = |json| Output::Structured { text: String::new(), json };
    let missing = "object (queue, exchange) not found";
    let path = format!("/api/policies/{}?matching_{kind}={}", encode(line.vhost()), encode(line.argument(0)));
    let policies = match node.api.get_as::<Vec<Value>>(&path) {
        Err(Failure::NotFound { .. }) if line.is_json() => {
            return Ok(structured(json!({ "result": "error", "message": missing, "policies": [] })));
        }
        Err(Failure::NotFound { .. }) => return Err(CommandError::failed(missing)),
        found => found?,
    };
    if line.is_json() {
        return Ok(structured(json!({ "result": "ok", "policies": policies })));
    }
    let columns = ["vhost", "name", "pattern", "apply-to", "definition", "priority"];
    let mut output = table_with_json_column(&policies, &columns, "definition");
    if let Output::Rows(rows) = &mut output {
        rows.bordered = true;
    }
    Ok(output)
}

fn ring_state(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let (vhost, name) = (line.vhost(), line.argument(0));
    let exchange =
        match node.api.get_as::<Exchange>(&format!("/api/exchanges/{}/{}", encode(vhost), encode(name))) {
            Err(Failure::NotFound { .. }) => Exchange::default(),
            found => found?,
        };
    if exchange.kind != "x-consistent-hash" {
        return Err(CommandError::failed("Exchange does not exist or is of a different type"));
    }
    if exchange.legacy_hashing {
        return Err(CommandError::failed("the exchange uses legacy hashing, which has no ring"));
    }
    let buckets = exchange
        .hash_ring
        .iter()
        .flat_map(|span| (0..span.weight).map(|_| span.destination.as_str()))
        .enumerate();
    let lines: Vec<String> = buckets
        .clone()
        .map(|(index, queue)| format!("Ring index: {index}, queue: '{}'", escaped(queue)))
        .collect();
    let buckets: Map<String, Value> =
        buckets.map(|(index, queue)| (index.to_string(), queue.into())).collect();
    let message = format!("Consistent hashing ring state for exchange '{name}' in vhost '{vhost}'");
    let json = json!({ "result": "ok", "node": node.name, "exchange": name, "message": message, "buckets": buckets });
    Ok(Output::Structured { text: lines.join("\n"), json })
}
