//! Virtual hosts, users, permissions, limits and connections.

use crate::admin::actions;
use crate::admin::operation::Action::{Custom, Delete, List, Post, Put};
use crate::admin::operation::{
    Field, IDEMPOTENTLY, NAME, Operation, PAGES, VALUE, flag, operation, optional, required,
};

const CONNECTION_COLUMNS: &str = "name node state protocol username=user connected_at server_hostname=host
    server_port=port client_hostname=peer_host client_port=peer_port channel_max channel_count=channels";
const CHANNEL_COLUMNS: &str =
    "id=number name vhost state consumer_count has_publisher_confirms_enabled=confirm
    prefetch_count messages_unacknowledged messages_unconfirmed";
const CONSUMER_COLUMNS: &str = "vhost=queue.vhost queue=queue.name consumer_tag manual_ack=ack_required
    prefetch_count active exclusive arguments delivery_ack_timeout=consumer_timeout";

const USER: Field = required("username").alias("user").short('u').at("user");

pub(super) const OPERATIONS: &[Operation] = &[
    operation("vhosts list, list vhosts", List("vhosts", "name tags description default_queue_type"), &[]),
    operation(
        "vhosts declare, declare vhost",
        Put("vhosts/:name"),
        &[
            NAME,
            optional("default-queue-type").at("default_queue_type"),
            optional("description"),
            flag("tracing").or("false"),
        ],
    ),
    operation("vhosts delete, delete vhost", Delete("vhosts/:name"), &[NAME, IDEMPOTENTLY]),
    operation("vhosts enable_deletion_protection", Post("vhosts/:name/deletion/protection"), &[NAME]),
    operation("vhosts disable_deletion_protection", Delete("vhosts/:name/deletion/protection"), &[NAME]),
    operation("users list, list users", List("users", "name tags password_hash"), PAGES),
    operation(
        "users declare, declare user",
        Custom(actions::declare_user),
        &[
            NAME,
            optional("password"),
            optional("password-hash").at("password_hash"),
            optional("hashing-algorithm").at("hashing_algorithm"),
            optional("tags").or(""),
        ],
    ),
    operation("users delete, delete user", Delete("users/:name"), &[NAME, IDEMPOTENTLY]),
    operation(
        "permissions list, users permissions, list permissions",
        List("permissions", "user vhost configure read write"),
        &[],
    ),
    operation(
        "permissions declare, declare permissions",
        Put("permissions/:vhost/:user"),
        &[USER, required("configure"), required("read"), required("write")],
    ),
    operation(
        "permissions delete, delete permissions",
        Delete("permissions/:vhost/:user"),
        &[USER, IDEMPOTENTLY],
    ),
    operation("vhost_limits list, list vhost_limits", List("vhost-limits/:vhost", "vhost limits=value"), &[]),
    operation("vhost_limits declare, declare vhost_limit", Put("vhost-limits/:vhost/:name"), &[NAME, VALUE]),
    operation("vhost_limits delete, delete vhost_limit", Delete("vhost-limits/:vhost/:name"), &[NAME]),
    operation(
        "user_limits list, users limits, list user_limits",
        List("user-limits/?username", "username=user limits=value"),
        &[optional("username").alias("user")],
    ),
    operation(
        "user_limits declare, declare user_limit",
        Put("user-limits/:user/:name"),
        &[USER, NAME, VALUE],
    ),
    operation("user_limits delete, delete user_limit", Delete("user-limits/:user/:name"), &[USER, NAME]),
    operation("connections list, list connections", List("connections", CONNECTION_COLUMNS), PAGES),
    operation(
        "connections list_of_user, users connections, list user_connections",
        List("connections/username/:user", "name node username=user vhost"),
        &[USER],
    ),
    operation("connections close, close connection", Delete("connections/:name"), &[NAME, IDEMPOTENTLY]),
    operation(
        "connections close_of_user, close user_connections",
        Delete("connections/username/:user"),
        &[USER, IDEMPOTENTLY],
    ),
    operation("channels list, list channels", List("channels", CHANNEL_COLUMNS), PAGES),
    operation("list consumers", List("consumers", CONSUMER_COLUMNS), &[]),
];
