//! Users. As in RabbitMQ, administrators can read password hashes.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use warren_api::{OldPassword, User};
use warren_broker::admin::{Password, UserInfo, UserLimits};

use crate::api::limits::{describe_user_limits, read_user_limits};
use crate::api::{ApiRequest, check_name, created};
use crate::error::ApiError;
use crate::request::body::{Object, integer};
use crate::response::reply::Reply;

const SHA256: &str = "rabbit_password_hashing_sha256";
const SHA512: &str = "rabbit_password_hashing_sha512";
const MD5: &str = "rabbit_password_hashing_md5";
/// The base64 length of a 4-byte salt plus a SHA-512 hash. With SHA-256, the length is 48.
const SHA512_LENGTH: usize = 92;
const MD5_LENGTH: usize = 28;
/// How long an old password may stay valid.
const KEEP_OLD_MAX_MS: u64 = 365 * 86_400_000;

/// The tag that prevents a user from being changed over HTTP, as in RabbitMQ 4.2 and later.
const PROTECTED_TAG: &str = "protected";
const PROTECTED_USER_ERROR: &str = "Protected users cannot be modified via the HTTP API";

impl ApiRequest<'_> {
    pub(crate) fn users(&self) -> Result<Reply, ApiError> {
        Ok(Reply::list(self.admin.users().iter().map(|user| self.describe_user(user))))
    }

    /// Lists the users that have no permissions in any vhost.
    pub(crate) fn users_without_permissions(&self) -> Result<Reply, ApiError> {
        let permissions = self.admin.permissions();
        let users = self.admin.users();
        let without = users.iter().filter(|user| !permissions.iter().any(|one| one.user == user.name));
        Ok(Reply::list(without.map(|user| self.describe_user(user))))
    }

    /// Deletes all of the named users. Deletes nothing if any of the names is invalid.
    pub(crate) async fn bulk_delete(&self) -> Result<Reply, ApiError> {
        self.body.require_keys(&["users"])?;
        let bad = || ApiError::BadRequest("users must be a list of names".to_owned());
        let names = self.body.get("users").and_then(Value::as_array).ok_or_else(bad)?;
        let names: Vec<&str> =
            names.iter().map(|name| name.as_str().ok_or_else(bad)).collect::<Result<_, _>>()?;
        let known: Vec<String> = self.admin.users().into_iter().map(|user| user.name).collect();
        // Unknown and protected users are skipped, as in RabbitMQ.
        for name in names
            .into_iter()
            .filter(|name| known.iter().any(|known| known == name) && !self.is_protected(name))
        {
            self.admin.delete_user(name).await?;
            self.details.add(format!("user '{name}' deleted"));
        }
        Ok(Reply::NoContent)
    }

    pub(crate) fn describe_user(&self, user: &UserInfo) -> User {
        describe_user(user, self.admin.user_limits(&user.name))
    }

    pub(crate) fn user(&self, name: &str) -> Result<Reply, ApiError> {
        let user = self.admin.user(name).ok_or(ApiError::ObjectNotFound)?;
        Ok(Reply::document(&self.describe_user(&user)))
    }

    pub(crate) async fn put_user(&self, name: &str) -> Result<Reply, ApiError> {
        check_name("user name", name)?;
        if self.body.get("tags").is_none() {
            return Err(ApiError::BadRequest("tags_not_present".to_owned()));
        }
        self.check_not_protected(name)?;
        let tags = tags(self.body.get("tags"))?;
        let password = read_password(self.body)?;
        let limits = match self.body.get("limits") {
            Some(limits) => Some(read_user_limits(limits)?),
            None => None,
        };
        let detail = user_audit_entry(name, &tags);
        let new = self.admin.put_user(name, password, tags).await;
        if new.is_ok() {
            self.details.add(detail);
        }
        if let (Ok(_), Some(limits)) = (&new, limits) {
            self.admin.set_user_limits(name, limits).await?;
        }
        new.map(created).map_err(|error| ApiError::from_put_error(error, "not_found"))
    }

    pub(crate) async fn rotate_password(&self, name: &str) -> Result<Reply, ApiError> {
        self.body.require_keys(&["password", "keep_old_ms"])?;
        self.body.deny_unknown_keys(&["password", "keep_old_ms"])?;
        let bad = |text: &str| ApiError::BadRequest(text.to_owned());
        let password = self.body.text("password")?.filter(|password| !password.is_empty());
        let password = password.ok_or_else(|| bad("password must not be empty"))?;
        let keep_ms = self.body.get("keep_old_ms").and_then(integer).and_then(|ms| u64::try_from(ms).ok());
        let keep_ms = keep_ms.filter(|ms| *ms <= KEEP_OLD_MAX_MS);
        let keep_ms =
            keep_ms.ok_or_else(|| bad("the old password can be kept for a time between 0 and 365 days"))?;
        self.check_not_protected(name)?;
        self.admin.rotate_password(name, password, Duration::from_millis(keep_ms)).await?;
        self.details.add(format!("the old password of user '{name}' stays valid for {} s", keep_ms / 1000));
        Ok(Reply::NoContent)
    }

    pub(crate) async fn old_passwords(&self) -> Result<Reply, ApiError> {
        Ok(Reply::list(self.admin.old_passwords().await.into_iter().map(|old| OldPassword {
            user: old.user,
            valid_until: old.valid_until_ms,
            last_login: Some(old.last_login_ms).filter(|ms| *ms > 0),
            connections: old.connections,
            missing_nodes: old.missing_nodes,
        })))
    }

    pub(crate) async fn delete_user(&self, name: &str) -> Result<Reply, ApiError> {
        if !self.admin.has_user(name) {
            return Err(ApiError::ObjectNotFound);
        }
        self.check_not_protected(name)?;
        self.admin.delete_user(name).await?;
        Ok(Reply::NoContent)
    }

    /// Returns whether a user exists and is protected from changes over HTTP.
    fn is_protected(&self, name: &str) -> bool {
        self.admin.user(name).is_some_and(|user| is_protected(&user))
    }

    /// Checks that a user may be changed over HTTP.
    ///
    /// # Errors
    /// Returns 400 with RabbitMQ's message if the user is protected.
    pub(crate) fn check_not_protected(&self, name: &str) -> Result<(), ApiError> {
        match self.is_protected(name) {
            true => Err(ApiError::BadRequest(PROTECTED_USER_ERROR.to_owned())),
            false => Ok(()),
        }
    }

    pub(crate) fn has_password(&self, user: &UserInfo, password: &Password) -> bool {
        match password {
            Password::Plain(password) => self.admin.login(&user.name, password.as_bytes()).is_some(),
            Password::Hash(hash) => *hash == user.password_hash,
        }
    }

    /// Returns whether importing these values would leave an existing user unchanged.
    ///
    /// # Errors
    /// Returns 400 if the import would change a protected user, which only the local operator may do.
    pub(crate) fn is_unchanged(
        &self,
        user: &UserInfo,
        password: &Password,
        tags: &[String],
        limits: Option<UserLimits>,
    ) -> Result<bool, ApiError> {
        let has_limits = limits.is_none_or(|limits| limits == self.admin.user_limits(&user.name));
        match self.has_password(user, password) && has_limits && user.tags == tags {
            true => Ok(true),
            false if is_protected(user) && !self.caller.is_operator => {
                Err(ApiError::BadRequest(format!("{PROTECTED_USER_ERROR}: {}", user.name)))
            }
            false => Ok(false),
        }
    }
}

fn is_protected(user: &UserInfo) -> bool {
    user.tags.iter().any(|tag| tag == PROTECTED_TAG)
}

/// Formats the audit log entry for a created or updated user.
pub(crate) fn user_audit_entry(name: &str, tags: &[String]) -> String {
    format!("user '{name}' has the tags '{}'", tags.join(","))
}

/// Parses a password or its hash from a PUT body or from definitions.
///
/// # Errors
/// Returns 400 if both are present, the hash is malformed, or the algorithm is unsupported.
pub(crate) fn read_password(object: &Object) -> Result<Password, ApiError> {
    check_algorithm(object)?;
    match (object.text("password")?, object.text("password_hash")?) {
        (Some(_), Some(_)) => {
            Err(ApiError::BadRequest("both_password_and_password_hash_are_provided".to_owned()))
        }
        (Some(password), None) => Ok(Password::Plain(password.to_owned())),
        (None, Some(hash)) => {
            STANDARD.decode(hash).map_err(|_| ApiError::term("not_base64", hash))?;
            Ok(Password::Hash(hash.to_owned()))
        }
        // Without either, the user cannot log in with a password.
        (None, None) => Ok(Password::Hash(String::new())),
    }
}

/// Checks the hashing algorithm. It is not stored, because the length of a hash identifies it.
///
/// # Errors
/// Returns 400 for an unsupported algorithm.
fn check_algorithm(object: &Object) -> Result<(), ApiError> {
    match object.text("hashing_algorithm")? {
        None | Some(SHA256 | SHA512 | MD5) => Ok(()),
        Some(_) => {
            Err(ApiError::BadRequest(format!("hashing_algorithm must be {SHA256}, {SHA512} or {MD5}")))
        }
    }
}

/// Parses tags from a list or a comma-separated string.
pub(crate) fn tags(value: Option<&Value>) -> Result<Vec<String>, ApiError> {
    let bad =
        || ApiError::BadRequest("tags must be a list of strings or a comma-separated string".to_owned());
    match value {
        None => Ok(Vec::new()),
        Some(Value::String(text)) => {
            Ok(text.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect())
        }
        Some(Value::Array(list)) => {
            list.iter().map(|tag| tag.as_str().map(str::to_owned).ok_or_else(bad)).collect()
        }
        Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_)) => Err(bad()),
    }
}

fn describe_user(user: &UserInfo, limits: UserLimits) -> User {
    let algorithm = match user.password_hash.len() {
        SHA512_LENGTH => SHA512,
        MD5_LENGTH => MD5,
        _ => SHA256,
    };
    User {
        name: user.name.clone(),
        password_hash: user.password_hash.clone(),
        hashing_algorithm: algorithm.into(),
        tags: user.tags.clone(),
        limits: describe_user_limits(limits),
    }
}
