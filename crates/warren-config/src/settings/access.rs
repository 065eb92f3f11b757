//! The settings for logins, the default user and definitions.

use super::{Privacy, Setting, list, scalar};

pub(super) const USERS: &[Setting] = &[
    Setting {
        alias: Some("RABBITMQ_DEFAULT_USER"),
        ..scalar("default_user", "NAME", Some("guest"), "User that is created when the cluster forms")
    },
    Setting {
        alias: Some("RABBITMQ_DEFAULT_PASS"),
        privacy: Privacy::Secret,
        ..scalar(
            "default_password",
            "PASSWORD",
            Some("guest"),
            "Password of default_user. Prefer the environment variable or WARREN_DEFAULT_PASSWORD_FILE to the \
         flag",
        )
    },
    list("default_user_tags", "TAG", Some("administrator"), "Tags of default_user"),
    Setting {
        alias: Some("RABBITMQ_DEFAULT_VHOST"),
        ..scalar("default_vhost", "NAME", Some("/"), "Virtual host that is created when the cluster forms")
    },
    scalar(
        "default_permissions_configure",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may configure",
    ),
    scalar(
        "default_permissions_write",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may write to",
    ),
    scalar(
        "default_permissions_read",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may read from",
    ),
    scalar(
        "default_user_sync",
        "true|false",
        Some("false"),
        "Apply later changes of default_user and default_password to the cluster: at startup, and within \
         seconds if they come from WARREN_DEFAULT_USER_FILE and WARREN_DEFAULT_PASSWORD_FILE",
    ),
    scalar(
        "guest_loopback_only",
        "true|false",
        Some("true"),
        "Restrict the user 'guest' to logins from localhost",
    ),
    list("loopback_users", "USER", Some(""), "Additional users that may log in only from localhost"),
    Setting {
        privacy: Privacy::Secret,
        ..scalar(
            "auth_config",
            "TEXT",
            Some(""),
            "Authentication backends (OAuth 2.0, LDAP, HTTP), as lines in the format of rabbitmq.conf, such as \
             'auth_backends.1 = ldap'. Use WARREN_AUTH_CONFIG_FILE to read them from a file",
        )
    },
    list(
        "auth_mechanisms",
        "NAME",
        Some("PLAIN,AMQPLAIN,EXTERNAL,ANONYMOUS"),
        "SASL mechanisms that AMQP clients may use. MQTT, STOMP and HTTP logins are not affected",
    ),
    scalar(
        "anonymous_login_user",
        "NAME",
        Some("guest"),
        "User for SASL ANONYMOUS logins, which succeed only if anonymous_login_password is this user's \
         password; 'none' disables the mechanism",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..scalar("anonymous_login_password", "PASSWORD", Some("guest"), "Password of anonymous_login_user")
    },
];

pub(super) const DEFINITIONS: &[Setting] = &[
    scalar(
        "definitions",
        "FILE",
        Some(""),
        "Definitions file (JSON, as exported by RabbitMQ) to import once the cluster is available, and \
         again at startup if the file has changed. Existing objects are kept or overwritten, never \
         deleted",
    ),
    list(
        "load_definitions",
        "PATH",
        Some(""),
        "Definitions file or directory that is imported on every start, before clients are accepted. As in \
         RabbitMQ, no default user is created, and invalid definitions stop the node",
    ),
    scalar(
        "load_definitions_skip_if_unchanged",
        "true|false",
        Some("false"),
        "Skip load_definitions if the files have not changed since their last import",
    ),
];
