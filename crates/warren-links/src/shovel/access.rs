//! Lists the permissions that a shovel needs on this cluster. They are checked when the shovel is defined, and the broker
//! checks them again when it runs.

use warren_amqp10::address::Address;
use warren_broker::access::{Grant, Names};
use warren_broker::admin::Operator;
use warren_broker::auth::Permission::{self, Configure, Read, Write};
use warren_broker::auth::ResourceKind::{self, Exchange, Queue};
use warren_broker::interfaces::links::{Need, SHOVEL_QUEUE_PREFIX};
use warren_types::{AMQPValue, FieldTable};

use super::definition::{Definition, Destination, Source};
use crate::login::{LocalEnd, runs_as_owner};
use crate::uri::AmqpUri;

/// The prefix of the names of server-named queues.
const GENERATED_PREFIX: &str = warren_types::server_named::DEFAULT_START;

/// Returns the ends of a shovel that depend on its owner's permissions.
///
/// # Errors
/// Returns a message for an address that this cluster does not support.
pub(super) fn local_ends(admin: &Operator, definition: &Definition) -> Result<Vec<LocalEnd>, String> {
    let mut ends = Vec::new();
    for uri in definition.source_uris.iter().filter(|uri| runs_as_owner(admin, uri)) {
        let mut needs = Needs::new(admin, uri);
        let declared = (!definition.source_predeclared).then_some(&definition.source_arguments);
        match &definition.source {
            Source::Queue(queue) => needs.read_queue(queue, declared),
            Source::Exchange(exchange, key) => {
                needs.read_exchange(exchange, key);
                needs.own_queues(if definition.is_queue_temporary {
                    GENERATED_PREFIX
                } else {
                    SHOVEL_QUEUE_PREFIX
                });
            }
            Source::Address(address) => match parse(address)? {
                Address::Queue(queue) | Address::DeclaredQueue(queue) => needs.read_queue(&queue, declared),
                Address::Exchange { name, key } => {
                    needs.read_exchange(&name, key.as_deref().unwrap_or_default());
                    needs.own_queues(GENERATED_PREFIX);
                }
            },
        }
        ends.push(needs.end);
    }
    for uri in definition.destination_uris.iter().filter(|uri| runs_as_owner(admin, uri)) {
        let mut needs = Needs::new(admin, uri);
        let declared = (!definition.destination_predeclared).then_some(&definition.destination_arguments);
        match &definition.destination {
            Destination::Queue(queue) => needs.write_queue(queue, declared),
            Destination::Exchange(name, key) => needs.write_exchanges(exchange(name), key.as_deref()),
            Destination::OriginalExchange(key) => needs.write_exchanges(Names::ALL, key.as_deref()),
            Destination::Address(address) => match parse(address)? {
                Address::Queue(queue) | Address::DeclaredQueue(queue) => needs.write_queue(&queue, declared),
                Address::Exchange { name, key } => needs.write_exchanges(exchange(&name), key.as_deref()),
            },
        }
        ends.push(needs.end);
    }
    Ok(ends)
}

fn parse(address: &str) -> Result<Address, String> {
    let parsed = Address::parse(address).or_else(|| Address::parse_v1(address));
    parsed.ok_or_else(|| format!("\"{address}\" is not the address of a queue or an exchange"))
}

fn exact(name: &str) -> Names {
    Names::Exact(name.to_owned())
}

fn exchange(name: &str) -> Names {
    exact(if name.is_empty() { "amq.default" } else { name })
}

/// Collects the needs of one end. `declared` has the arguments with which the shovel declares a missing queue.
struct Needs<'a> {
    admin: &'a Operator,
    end: LocalEnd,
}

impl<'a> Needs<'a> {
    fn new(admin: &'a Operator, uri: &AmqpUri) -> Self {
        Self { admin, end: LocalEnd::new(uri, "/") }
    }

    fn read_queue(&mut self, queue: &str, declared: Option<&FieldTable>) {
        self.declare(queue, declared);
        self.end.require(Read, Queue, exact(queue));
    }

    fn write_queue(&mut self, queue: &str, declared: Option<&FieldTable>) {
        self.end.require(Write, Exchange, exchange(""));
        self.declare(queue, declared);
        // Checking that the queue exists needs any one permission, and giving it a dead letter exchange needs read.
        self.end.request(Write, Queue, exact(queue));
        self.end.request(Read, Queue, exact(queue));
    }

    fn declare(&mut self, queue: &str, declared: Option<&FieldTable>) {
        let is_required = declared.is_some() && self.admin.spec(&self.end.vhost, queue).is_none();
        let grant = self.grant(Configure, Queue, exact(queue));
        self.end.needs.push(Need { grant, is_required });
        let dead_letters = declared.and_then(|arguments| arguments.inner().get("x-dead-letter-exchange"));
        if let Some(AMQPValue::LongString(name)) = dead_letters {
            self.end.request(Write, Exchange, exchange(&name.to_string()));
        }
    }

    fn read_exchange(&mut self, name: &str, key: &str) {
        self.end.require(Read, Exchange, exchange(name));
        self.use_keys(Read, exchange(name), exact(key));
    }

    /// Adds the permissions for the queue through which the shovel reads an exchange.
    fn own_queues(&mut self, prefix: &str) {
        for permission in [Configure, Write, Read] {
            self.end.require(permission, Queue, Names::Prefix(prefix.to_owned()));
            if prefix != GENERATED_PREFIX {
                // The queue is exclusive before log format 12.
                self.end.request(permission, Queue, Names::Prefix(GENERATED_PREFIX.to_owned()));
            }
        }
    }

    fn write_exchanges(&mut self, names: Names, key: Option<&str>) {
        self.end.require(Write, Exchange, names.clone());
        self.use_keys(Write, names.clone(), key.map_or(Names::ALL, exact));
        if key.is_some() {
            // An AMQP 1.0 message's `x-cc` annotation adds routing keys.
            self.end.request_all_keys(Write, names);
        }
    }

    fn use_keys(&mut self, permission: Permission, names: Names, keys: Names) {
        let exchanges = self.admin.exchanges(Some(&self.end.vhost));
        let is_required = exchanges.iter().any(|one| one.kind == "topic" && exact(&one.name) == names);
        let grant = self.grant(permission, Exchange, names).for_routing_keys(keys);
        self.end.needs.push(Need { grant, is_required });
    }

    fn grant(&self, permission: Permission, kind: ResourceKind, names: Names) -> Grant {
        Grant::new(&self.end.vhost, permission, kind, names)
    }
}
