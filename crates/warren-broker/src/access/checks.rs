//! Converts between the catalogue's permissions and the backends' checks.

use warren_auth::{Check, Permission, ResourceKind, Target};
use warren_catalogue::{Access, Catalogue, ExchangeKind, Resource};
use warren_types::AmqpError;

/// The name prefixes of the queues behind MQTT's and STOMP's subscriptions.
const MQTT_QUEUES: &str = "mqtt-subscription-";
const STOMP_QUEUES: &str = "stomp-subscription-";
/// The length of the hash in a generated name of a STOMP subscription's queue: MD5 in Base64.
const STOMP_HASH_LENGTH: usize = 22;

/// Decides a check with the permissions of the internal user `user`.
pub(super) fn check_internal(
    catalogue: &Catalogue,
    user: &str,
    client_id: &str,
    Check { vhost, target }: &Check<'_>,
) -> Result<(), AmqpError> {
    let access = |permission: &Permission| match permission {
        Permission::Configure => Access::Configure,
        Permission::Write => Access::Write,
        Permission::Read => Access::Read,
    };
    match target {
        Target::Vhost => catalogue.vhost_access(user, vhost),
        Target::Resource { kind: ResourceKind::Exchange, name, permission } => {
            catalogue.check_access(user, vhost, access(permission), Resource::Exchange(name))
        }
        Target::Resource { kind: ResourceKind::Queue, name, permission } => {
            catalogue.check_access(user, vhost, access(permission), Resource::Queue(name))
        }
        Target::Topic { exchange, routing_key, permission } => catalogue.check_client_topic_access(
            user,
            vhost,
            exchange,
            access(permission),
            routing_key,
            client_id,
        ),
    }
}

/// Returns the check for access to an exchange or a queue.
pub(crate) fn resource_check<'a>(vhost: &'a str, access: Access, resource: Resource<'a>) -> Check<'a> {
    match resource {
        Resource::Exchange(name) => Check::resource(vhost, permission(access), ResourceKind::Exchange, name),
        Resource::Queue(name) => Check::resource(vhost, permission(access), ResourceKind::Queue, name),
    }
}

/// Returns the check for a routing key, or `None` unless the exchange is a topic exchange.
pub(crate) fn topic_check<'a>(
    catalogue: &Catalogue,
    vhost: &'a str,
    access: Access,
    exchange: &'a str,
    routing_key: &'a str,
) -> Option<Check<'a>> {
    let is_topic = catalogue.exchange(vhost, exchange).is_some_and(|found| found.kind == ExchangeKind::Topic);
    is_topic.then(|| Check::topic(vhost, permission(access), exchange, routing_key))
}

/// Returns the topic checks for using a subscription's queue by its name. Subscribers are commonly granted all such
/// queues, and only their topic permissions keep them apart. Other queues need no such checks.
///
/// An MQTT queue needs every topic. Its bindings do not cover the messages that were queued before an UNSUBSCRIBE, or
/// those that a later SUBSCRIBE sends to a consumer or a dead letter exchange that was set up in advance.
pub(crate) fn subscription_checks(
    catalogue: &Catalogue,
    mqtt_exchange: &str,
    vhost: &str,
    queue: &str,
) -> Vec<Check<'static>> {
    let check = |exchange: &str, key: &str| {
        topic_check(catalogue, vhost, Access::Read, exchange, key).map(|check| check.to_static())
    };
    let is_mqtt = queue.starts_with(MQTT_QUEUES);
    let spec = (is_mqtt || queue.starts_with(STOMP_QUEUES)).then(|| catalogue.queue(vhost, queue)).flatten();
    let bindings = spec.into_iter().flat_map(|spec| catalogue.bindings_of_queue(spec.id));
    let every_topic = is_mqtt.then(|| check(mqtt_exchange, "#")).flatten();
    bindings.filter_map(|binding| check(&binding.source, &binding.routing_key)).chain(every_topic).collect()
}

/// Returns whether a name has the form that STOMP generates. Clients also choose other names with that prefix.
pub(crate) fn is_generated_stomp_queue(queue: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    queue
        .strip_prefix(STOMP_QUEUES)
        .is_some_and(|hash| hash.len() == STOMP_HASH_LENGTH && hash.bytes().all(is_base64))
}

fn permission(access: Access) -> Permission {
    match access {
        Access::Configure => Permission::Configure,
        Access::Write => Permission::Write,
        Access::Read => Permission::Read,
    }
}
