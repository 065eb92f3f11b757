//! Users, logins and permissions.

use crate::overview::Listener;
use crate::vhosts::Limits;

objects! {
    /// A user.
    pub struct User {
        /// The user's name.
        pub name: String,
        /// Tags such as `administrator`.
        pub tags: Vec<String>,
        /// The salted password hash in base64. Empty if the user has no password.
        pub password_hash: String,
        /// The algorithm of `password_hash`, such as `rabbit_password_hashing_sha256`.
        pub hashing_algorithm: String,
        /// The user's limits.
        pub limits: Limits,
    }

    /// A request to create or update a user. If neither `password` nor `password_hash` is set, the user cannot
    /// log in with a password.
    pub struct UserRequest {
        /// The tags. A comma-separated string is also accepted.
        #[schemars(extend("type" = ["array", "string"]))]
        pub tags: Vec<String>,
        /// The password.
        pub password?: String,
        /// The salted password hash in base64, instead of `password`.
        pub password_hash?: String,
        /// The algorithm of `password_hash`.
        pub hashing_algorithm?: String,
        /// The user's limits.
        pub limits?: Limits,
    }

    /// A request to change a user's password without an outage.
    pub struct PasswordRotationRequest {
        /// The new password. If the user already has it, only the old password's time is set again.
        pub password: String,
        /// For how many milliseconds the old password stays valid.
        pub keep_old_ms: u64,
    }

    /// A password that stays valid for a time after it was replaced.
    pub struct OldPassword {
        /// The user's name.
        pub user: String,
        /// When the password expires, in Unix milliseconds.
        pub valid_until: u64,
        /// The last login with the password, in Unix milliseconds. Absent if there was none since it was replaced.
        pub last_login?: u64,
        /// The user's open connections that have not logged in with the current password.
        pub connections: u64,
        /// The nodes that did not respond. Their connections and latest logins are not included.
        pub missing_nodes: Vec<String>,
    }

    /// A request to delete several users.
    pub struct BulkDeleteRequest {
        /// The names of the users to delete.
        pub users: Vec<String>,
    }

    /// The authenticated user.
    pub struct CurrentUser {
        /// The user's name. Empty for requests over the admin socket.
        pub name: String,
        /// The user's tags.
        pub tags: Vec<String>,
        /// The number of seconds until the user's token expires. Present only for a token with an expiry.
        pub expires_in?: u64,
        /// The responding node. Present only for requests over the admin socket.
        pub node?: String,
        /// The responding node's listeners. Present only for requests over the admin socket.
        pub listeners?: Vec<Listener>,
        /// Whether the user is in the internal user database.
        pub is_internal_user: bool,
    }

    /// The credentials for a management UI session.
    pub struct SessionRequest {
        /// The user's name.
        pub name: String,
        /// The password.
        pub password: String,
    }

    /// The fields of the login form.
    pub struct LoginRequest {
        /// The user's name.
        pub username: String,
        /// The password.
        pub password: String,
    }

    /// A successful form login.
    pub struct LoginResult {
        /// The credentials for later requests.
        pub token: Token,
        /// The authenticated user.
        pub user: CurrentUser,
    }

    /// The parts of an `Authorization` header.
    pub struct Token {
        /// The authentication scheme. Always `basic`.
        #[serde(rename = "type")]
        pub kind: String,
        /// The encoded credentials.
        pub value: String,
    }

    /// The login methods of the management UI.
    pub struct AuthSettings {
        /// Whether OAuth 2.0 login is enabled.
        pub oauth_enabled: bool,
    }

    /// A hashed password.
    pub struct PasswordHash {
        /// The salted hash in base64.
        pub ok: String,
    }

    /// A user's permissions in a virtual host, as regular expressions that match resource names.
    pub struct Permission {
        /// The user's name.
        pub user: String,
        /// The virtual host.
        pub vhost: String,
        /// The resources that the user may declare and delete.
        pub configure: String,
        /// The resources that the user may write to.
        pub write: String,
        /// The resources that the user may read from.
        pub read: String,
    }

    /// A request to set permissions, as regular expressions that match resource names.
    pub struct PermissionRequest {
        /// The resources that the user may declare and delete.
        pub configure: String,
        /// The resources that the user may write to.
        pub write: String,
        /// The resources that the user may read from.
        pub read: String,
    }

    /// A user's permissions on a topic exchange, as regular expressions that match routing keys.
    pub struct TopicPermission {
        /// The user's name.
        pub user: String,
        /// The virtual host.
        pub vhost: String,
        /// The topic exchange.
        pub exchange: String,
        /// The routing keys that the user may publish with.
        pub write: String,
        /// The routing keys that the user may bind with.
        pub read: String,
    }

    /// A request to set topic permissions, as regular expressions that match routing keys.
    pub struct TopicPermissionRequest {
        /// The topic exchange.
        pub exchange: String,
        /// The routing keys that the user may publish with.
        pub write: String,
        /// The routing keys that the user may bind with.
        pub read: String,
    }
}
