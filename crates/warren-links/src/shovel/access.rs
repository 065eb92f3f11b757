//! Checks that a shovel's owner has the permissions that the shovel needs on this cluster. The broker checks
//! them again when the shovel runs.

use warren_amqp10::address::Address;
use warren_broker::admin::Admin;

use super::definition::{Definition, Destination, Source};
use crate::cluster::{Permission, has_permission, local_user, uses_backends};
use crate::uri::{AmqpUri, Endpoint};

/// The name of the default exchange in permission checks.
const DEFAULT_EXCHANGE: &str = "amq.default";

/// Checks that `owner` has the permissions that the shovel needs on this cluster.
///
/// # Errors
/// Returns a message for the first missing permission, in the style of RabbitMQ's errors.
pub(super) fn check(admin: &dyn Admin, owner: &str, definition: &Definition) -> Result<(), String> {
    let is_local = |uri: &&AmqpUri| uri.endpoint == Endpoint::Local;
    for uri in definition.source_uris.iter().filter(is_local) {
        match &definition.source {
            Source::Queue(queue) => {
                let declares = !definition.source_predeclared;
                check_queue(admin, owner, uri, (queue, Permission::Read), declares)?;
            }
            Source::Exchange(exchange, _) => {
                require(admin, owner, uri, Permission::Read, exchange, "exchange")?;
            }
            Source::Address(address) => {
                check_address(
                    admin,
                    owner,
                    uri,
                    (address, Permission::Read),
                    !definition.source_predeclared,
                )?;
            }
        }
    }
    for uri in definition.destination_uris.iter().filter(is_local) {
        match &definition.destination {
            Destination::Queue(queue) => {
                require(admin, owner, uri, Permission::Write, DEFAULT_EXCHANGE, "exchange")?;
                let declares = !definition.destination_predeclared;
                check_queue(admin, owner, uri, (queue, Permission::Write), declares)?;
            }
            Destination::Exchange(exchange, _) => {
                let exchange = if exchange.is_empty() { DEFAULT_EXCHANGE } else { exchange };
                require(admin, owner, uri, Permission::Write, exchange, "exchange")?;
            }
            Destination::Address(address) => {
                let declares = !definition.destination_predeclared;
                check_address(admin, owner, uri, (address, Permission::Write), declares)?;
            }
            // The exchange depends on the message, so only vhost access is checked.
            Destination::OriginalExchange(_) if uses_backends(admin, uri) => {}
            Destination::OriginalExchange(_) => drop(local_user(admin, uri, owner, vhost_of(uri))?),
        }
    }
    Ok(())
}

fn vhost_of(uri: &AmqpUri) -> &str {
    uri.vhost.as_deref().unwrap_or("/")
}

fn check_address(
    admin: &dyn Admin,
    owner: &str,
    uri: &AmqpUri,
    (address, permission): (&str, Permission),
    declares: bool,
) -> Result<(), String> {
    match Address::parse(address).or_else(|| Address::parse_v1(address)) {
        Some(Address::Queue(queue) | Address::DeclaredQueue(queue)) => {
            if permission == Permission::Write {
                require(admin, owner, uri, permission, DEFAULT_EXCHANGE, "exchange")?;
            }
            check_queue(admin, owner, uri, (&queue, permission), declares)
        }
        Some(Address::Exchange { name, .. }) => {
            let exchange = if name.is_empty() { DEFAULT_EXCHANGE } else { &name };
            require(admin, owner, uri, permission, exchange, "exchange")
        }
        None => Err(format!("\"{address}\" is not the address of a queue or an exchange")),
    }
}

fn check_queue(
    admin: &dyn Admin,
    owner: &str,
    uri: &AmqpUri,
    (queue, permission): (&str, Permission),
    declares: bool,
) -> Result<(), String> {
    if declares && admin.spec(vhost_of(uri), queue).is_none() {
        require(admin, owner, uri, Permission::Configure, queue, "queue")?;
    }
    // Publishing to the default exchange needs no permission on the queue.
    if permission == Permission::Read {
        require(admin, owner, uri, permission, queue, "queue")
    } else {
        Ok(())
    }
}

fn require(
    admin: &dyn Admin,
    owner: &str,
    uri: &AmqpUri,
    permission: Permission,
    name: &str,
    kind: &str,
) -> Result<(), String> {
    if uses_backends(admin, uri) {
        return Ok(());
    }
    let vhost = vhost_of(uri);
    let user = local_user(admin, uri, owner, vhost)?;
    if has_permission(admin, &user, vhost, permission, name) {
        return Ok(());
    }
    let action = match permission {
        Permission::Configure => "configure",
        Permission::Write => "write to",
        Permission::Read => "read from",
    };
    Err(format!("user \"{user}\" may not {action} {kind} \"{name}\" in vhost \"{vhost}\""))
}
