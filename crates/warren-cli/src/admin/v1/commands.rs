//! The commands of version 1.

use std::fs::File;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::admin::actions::{self, BINDINGS, STANDARD_STREAM, file_error};
use crate::admin::operation::Action::{Custom, Delete, List, Post, Put};
use crate::admin::operation::{
    ARGUMENTS, Call, Field, NAME, Operation, Reply, VALUE, lookup, operation, optional, required,
};
use crate::operator::api::Failure;

const VHOST: Field = required("vhost");
const DURABLE: Field = optional("durable").or("true");
const AUTO_DELETE: Field = optional("auto_delete").or("false");
const POLICY: &[Field] = &[
    NAME,
    required("pattern"),
    required("definition").json(),
    optional("priority").json().or("0"),
    optional("apply-to"),
];

/// A listing without columns shows every field. As in the original, only some listings select a virtual host.
pub(super) const OPERATIONS: &[Operation] = &[
    operation("list bindings", List("bindings/?vhost", "source destination routing_key"), &[]),
    operation("list channels", List("channels", "name user"), &[]),
    operation("list connections", List("connections", "name user channels"), &[]),
    operation("list consumers", List("consumers/?vhost", ""), &[]),
    operation("list exchanges", List("exchanges/?vhost", "name type"), &[]),
    operation("list nodes", List("nodes", "name type mem_used"), &[]),
    operation("list operator_policies", List("operator-policies", ""), &[]),
    operation("list parameters", List("parameters", ""), &[]),
    operation("list permissions", List("permissions", ""), &[]),
    operation("list policies", List("policies", ""), &[]),
    operation("list queues", List("queues/?vhost", "name messages"), &[]),
    operation("list users", List("users", ""), &[]),
    operation("list vhost_limits", List("vhost-limits", ""), &[]),
    operation("list vhosts", List("vhosts", "name messages"), &[]),
    operation(
        "show overview",
        List("overview", "rabbitmq_version cluster_name queue_totals.messages object_totals.queues"),
        &[],
    ),
    operation(
        "declare binding",
        Post(BINDINGS),
        &[
            required("source"),
            required("destination"),
            optional("destination_type").or("queue"),
            optional("routing_key").or(""),
            ARGUMENTS,
        ],
    ),
    operation(
        "declare exchange",
        Put("exchanges/:vhost/:name"),
        &[NAME, required("type"), DURABLE, AUTO_DELETE, optional("internal").or("false"), ARGUMENTS],
    ),
    operation("declare operator_policy", Put("operator-policies/:vhost/:name"), POLICY),
    operation(
        "declare parameter",
        Put("parameters/:component/:vhost/:name"),
        &[required("component"), NAME, VALUE],
    ),
    operation(
        "declare permission",
        Put("permissions/:vhost/:user"),
        &[VHOST, required("user"), required("configure"), required("write"), required("read")],
    ),
    operation("declare policy", Put("policies/:vhost/:name"), POLICY),
    operation(
        "declare queue",
        Put("queues/:vhost/:name"),
        &[
            NAME,
            DURABLE,
            AUTO_DELETE,
            ARGUMENTS,
            optional("queue_type").at("arguments/x-queue-type"),
            optional("node"),
        ],
    ),
    operation(
        "declare user",
        Custom(actions::declare_user),
        &[
            NAME,
            required("tags"),
            optional("password"),
            optional("password_hash"),
            optional("hashing_algorithm"),
        ],
    ),
    operation(
        "declare vhost",
        Put("vhosts/:name"),
        &[
            NAME,
            optional("tracing"),
            optional("description"),
            optional("tags"),
            optional("default_queue_type"),
        ],
    ),
    operation("declare vhost_limit", Put("vhost-limits/:vhost/:name"), &[VHOST, NAME, VALUE]),
    operation(
        "delete binding",
        Delete("bindings/:vhost/e/:source/:destination_type/:destination/:properties_key"),
        &[
            required("source"),
            required("destination"),
            required("destination_type"),
            optional("properties_key"),
        ],
    ),
    operation("delete exchange", Delete("exchanges/:vhost/:name"), &[NAME]),
    operation("delete operator_policy", Delete("operator-policies/:vhost/:name"), &[NAME]),
    operation(
        "delete parameter",
        Delete("parameters/:component/:vhost/:name"),
        &[required("component"), NAME],
    ),
    operation("delete permission", Delete("permissions/:vhost/:user"), &[VHOST, required("user")]),
    operation("delete policy", Delete("policies/:vhost/:name"), &[NAME]),
    operation("delete queue", Delete("queues/:vhost/:name"), &[NAME]),
    operation("delete user", Delete("users/:name"), &[NAME]),
    operation("delete vhost", Delete("vhosts/:name"), &[NAME]),
    operation("delete vhost_limit", Delete("vhost-limits/:vhost/:name"), &[VHOST, NAME]),
    operation("close connection", Delete("connections/:name"), &[NAME]),
    operation("purge queue", Delete("queues/:vhost/:name/contents"), &[NAME]),
    operation("export", Custom(|call| actions::export(call, "definitions/?vhost")), &[required("file")]),
    operation("import", Custom(|call| actions::import(call, "definitions/?vhost")), &[required("file")]),
    operation(
        "publish",
        Custom(publish),
        &[
            required("routing_key"),
            optional("exchange"),
            optional("payload"),
            optional("payload_encoding").or("string"),
            optional("properties").json().or("{}"),
        ],
    ),
    operation(
        "get",
        Custom(get),
        &[
            required("queue"),
            optional("count").json().or("1"),
            optional("ackmode").or("ack_requeue_true"),
            optional("encoding").or("auto"),
            optional("payload_file"),
        ],
    ),
];

fn publish(call: &Call) -> Result<Reply, Failure> {
    actions::publish(call, call.text("payload").is_none().then_some(STANDARD_STREAM), "Message published")
}

fn get(call: &Call) -> Result<Reply, Failure> {
    let Some(path) = call.text("payload_file") else {
        return Ok(Reply::Rows(actions::get_messages(call)?, ""));
    };
    if call.body.get("count").is_some_and(|count| count != 1) {
        return Err(Failure::Usage("payload_file requires count=1".to_owned()));
    }
    // Open the file first, so that a wrong path does not lose the message. An empty queue leaves its content alone.
    let failed = |error| file_error(path, error);
    let mut file = File::options().append(true).create(true).open(path).map_err(failed)?;
    let messages = actions::get_messages(call)?;
    let message = messages.first().ok_or_else(|| Failure::Failed("the queue is empty".to_owned()))?;
    let payload = lookup(message, "payload").as_str().unwrap_or_default();
    let payload = match lookup(message, "payload_encoding").as_str() {
        Some("base64") => {
            STANDARD.decode(payload).map_err(|error| Failure::InvalidResponse(error.to_string()))?
        }
        _ => payload.into(),
    };
    if file.metadata().is_ok_and(|metadata| metadata.is_file()) {
        file.set_len(0).map_err(failed)?;
    }
    file.write_all(&payload).map_err(failed)?;
    Ok(Reply::Rows(messages, "routing_key exchange message_count payload_bytes redelivered"))
}
