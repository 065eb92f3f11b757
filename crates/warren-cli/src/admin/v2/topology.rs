//! Queues, streams, exchanges, bindings and messages.

use serde_json::Value;

use crate::admin::actions::{self, BINDINGS};
use crate::admin::operation::Action::{Custom, Delete, List, Post, Put};
use crate::admin::operation::{
    ARGUMENTS, Call, Field, IDEMPOTENTLY, NAME, Operation, PAGES, Reply, constant, lookup, operation,
    optional, required,
};
use crate::operator::api::{Failure, encode};

const QUEUE: &str = "queues/:vhost/:name";
const QUEUE_COLUMNS: &str =
    "name vhost queue_type=type durable auto_delete exclusive arguments node state leader
    members online memory consumer_count=consumers consumer_utilisation policy operator_policy message_bytes
    message_count=messages unacknowledged_message_count=messages_unacknowledged";
const EXCHANGE_COLUMNS: &str = "name vhost exchange_type=type durable auto_delete arguments";
const BINDING_COLUMNS: &str =
    "vhost source destination destination_type routing_key arguments properties_key";
const MESSAGE_COLUMNS: &str =
    "payload_bytes redelivered exchange routing_key message_count properties payload payload_encoding";

const DURABLE: Field = optional("durable").json().or("true");
const AUTO_DELETE: Field = optional("auto-delete").json().or("false").at("auto_delete");
const BINDING: &[Field] = &[
    required("source"),
    required("destination-type").at("destination_type"),
    required("destination"),
    required("routing-key").at("routing_key"),
    ARGUMENTS,
];
const UNBINDING: &[Field] = &[
    required("source"),
    required("destination-type").at("destination_type"),
    required("destination"),
    required("routing-key").at("routing_key"),
    ARGUMENTS,
    IDEMPOTENTLY,
];

pub(super) const OPERATIONS: &[Operation] = &[
    operation(
        "queues list, streams list, list queues",
        List("queues/:vhost", QUEUE_COLUMNS),
        &[optional("page"), optional("page-size"), optional("columns")],
    ),
    operation("queues show, streams show", List(QUEUE, QUEUE_COLUMNS), &[NAME, optional("columns")]),
    operation(
        "queues declare, declare queue",
        Put(QUEUE),
        &[NAME, optional("type").or("classic").at("arguments/x-queue-type"), DURABLE, AUTO_DELETE, ARGUMENTS],
    ),
    operation(
        "streams declare, declare stream",
        Put(QUEUE),
        &[
            NAME,
            constant("durable", "true"),
            constant("arguments/x-queue-type", "stream"),
            required("expiration").at("arguments/x-max-age"),
            optional("max-length-bytes").json().at("arguments/x-max-length-bytes"),
            optional("stream-max-segment-size-bytes").json().at("arguments/x-stream-max-segment-size-bytes"),
            ARGUMENTS,
        ],
    ),
    operation(
        "queues delete, streams delete, delete queue, delete stream",
        Delete(QUEUE),
        &[NAME, IDEMPOTENTLY],
    ),
    operation("queues purge, purge queue", Delete("queues/:vhost/:name/contents"), &[NAME]),
    operation("queues rebalance, rebalance queues", Post("rebalance/queues"), &[]),
    operation("exchanges list, list exchanges", List("exchanges/:vhost", EXCHANGE_COLUMNS), PAGES),
    operation(
        "exchanges declare, declare exchange",
        Put("exchanges/:vhost/:name"),
        &[NAME, optional("type").or("direct"), DURABLE, AUTO_DELETE, ARGUMENTS],
    ),
    operation("exchanges delete, delete exchange", Delete("exchanges/:vhost/:name"), &[NAME, IDEMPOTENTLY]),
    operation("bindings list, list bindings", List("bindings", BINDING_COLUMNS), &[]),
    operation("bindings declare, exchanges bind, declare binding", Post(BINDINGS), BINDING),
    operation("bindings delete, exchanges unbind, delete binding", Custom(unbind), UNBINDING),
    operation(
        "publish message",
        Custom(publish),
        &[
            optional("routing-key").short('k').or("").at("routing_key"),
            optional("exchange").short('e'),
            optional("payload").short('m').or("test"),
            optional("payload-file"),
            optional("properties").short('p').json().or("{}"),
            constant("payload_encoding", "string"),
        ],
    ),
    operation(
        "get messages",
        Custom(|call| Ok(Reply::Rows(actions::get_messages(call)?, MESSAGE_COLUMNS))),
        &[
            required("queue").short('q'),
            optional("count").short('c').json().or("1"),
            optional("ack-mode").short('a').or("ack_requeue_false").at("ackmode"),
            constant("encoding", "auto"),
        ],
    ),
];

fn publish(call: &Call) -> Result<Reply, Failure> {
    actions::publish(call, call.text("payload-file"), "Message published and routed successfully")
}

/// Finds the binding first, because the API identifies it by a key that the broker derives.
fn unbind(call: &Call) -> Result<Reply, Failure> {
    let (path, bindings) = (call.path(BINDINGS)?, call.list(BINDINGS)?);
    let is_named = |binding: &&Value| {
        ["routing_key", "arguments"].into_iter().all(|key| binding.get(key) == call.body.get(key))
    };
    match bindings.iter().find(is_named).and_then(|binding| lookup(binding, "properties_key").as_str()) {
        Some(key) => call.api.delete(&format!("{path}/{}", encode(key))).map(|()| Reply::Done),
        None => {
            Err(Failure::NotFound { path, reason: "no binding has this key and these arguments".to_owned() })
        }
    }
}
