//! The settings for logins, the default user and definitions.

use super::{Setting, list, scalar, switch};

pub(super) const USERS: &[Setting] = &[
    scalar("default_user", "NAME")
        .default("guest")
        .alias("RABBITMQ_DEFAULT_USER")
        .help("User that is created when the cluster forms"),
    scalar("default_password", "PASSWORD").default("guest").alias("RABBITMQ_DEFAULT_PASS").secret().help(
        "Password of default_user. Prefer the environment variable or WARREN_DEFAULT_PASSWORD_FILE to \
         the flag",
    ),
    list("default_user_tags", "TAG").default("administrator").help("Tags of default_user"),
    scalar("default_vhost", "NAME")
        .default("/")
        .alias("RABBITMQ_DEFAULT_VHOST")
        .help("Virtual host that is created when the cluster forms"),
    scalar("default_permissions_configure", "REGEX")
        .default(".*")
        .help("Resources of default_vhost that default_user may configure"),
    scalar("default_permissions_write", "REGEX")
        .default(".*")
        .help("Resources of default_vhost that default_user may write to"),
    scalar("default_permissions_read", "REGEX")
        .default(".*")
        .help("Resources of default_vhost that default_user may read from"),
    switch("default_user_sync", false).help(
        "Apply later changes of default_user and default_password to the cluster: at startup, and \
         within seconds if they come from WARREN_DEFAULT_USER_FILE and WARREN_DEFAULT_PASSWORD_FILE",
    ),
    switch("guest_loopback_only", true).help("Restrict the user 'guest' to logins from localhost"),
    switch("guest_private_networks", false).help(
        "Admit 'guest' from private and directly attached networks too, and from anywhere once its \
         password is not 'guest'. The container image enables this. Ignored if guest_loopback_only is set",
    ),
    list("loopback_users", "USER").help("Additional users that may log in only from localhost"),
    scalar("auth_config", "TEXT").secret().help(
        "Authentication backends (OAuth 2.0, LDAP, HTTP), as lines in the format of rabbitmq.conf, such \
         as 'auth_backends.1 = ldap'. Use WARREN_AUTH_CONFIG_FILE to read them from a file",
    ),
    list("auth_mechanisms", "NAME")
        .default("PLAIN,AMQPLAIN,EXTERNAL,ANONYMOUS")
        .help("SASL mechanisms that AMQP clients may use. MQTT, STOMP and HTTP logins are not affected"),
    scalar("anonymous_login_user", "NAME").default("guest").help(
        "User for SASL ANONYMOUS logins, which succeed only if anonymous_login_password is this user's \
         password; 'none' disables the mechanism",
    ),
    scalar("anonymous_login_password", "PASSWORD")
        .default("guest")
        .secret()
        .help("Password of anonymous_login_user"),
];

pub(super) const DEFINITIONS: &[Setting] = &[
    scalar("definitions", "FILE").help(
        "Definitions file (JSON, as exported by RabbitMQ) to import once the cluster is available, and \
         again at startup if the file has changed. Existing objects are kept or overwritten, never \
         deleted",
    ),
    list("load_definitions", "PATH").help(
        "Definitions file or directory that is imported on every start, before clients are accepted. As \
         in RabbitMQ, no default user is created, and invalid definitions stop the node",
    ),
    switch("load_definitions_skip_if_unchanged", false)
        .help("Skip load_definitions if the files have not changed since their last import"),
];
