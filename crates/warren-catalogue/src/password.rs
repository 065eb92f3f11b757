//! Password hashes in RabbitMQ's format: the Base64 encoding of a 4-byte salt followed by the digest of the
//! salt and the password. New hashes use SHA-256. Imported hashes may use SHA-512 or, from very old brokers,
//! MD5. The length of the digest identifies the algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::Md5;
use sha2::{Digest as _, Sha256, Sha512};
use warren_proto::catalogue::OldPassword;
use warren_types::UnixMillis;

use crate::state::Catalogue;

/// The reason why a login failed. It is logged, but not revealed to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The user does not exist.
    #[error("user '{0}' does not exist")]
    UnknownUser(String),
    /// The password is empty, which is never accepted.
    #[error("user '{0}' tried to log in with an empty password")]
    EmptyPassword(String),
    /// Password login is disabled for the user.
    #[error("user '{0}' has no password")]
    NoPassword(String),
    /// The stored hash has an unsupported format.
    #[error("the password hash of user '{0}' is not a salted SHA-256, SHA-512 or MD5 hash")]
    BadHash(String),
    /// The password is wrong.
    #[error("wrong password for user '{0}'")]
    WrongPassword(String),
}

/// Hashes a password for [`Catalogue::authenticate`]. The caller generates the random salt.
#[must_use]
pub fn hash_password(salt: [u8; 4], password: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(36);
    bytes.extend_from_slice(&salt);
    bytes.extend_from_slice(&digest(salt, password));
    STANDARD.encode(bytes)
}

/// Returns whether `hash` is a hash of `guest`, the well-known password of a new broker's user.
#[must_use]
pub fn is_default_password(hash: &str) -> bool {
    verify(hash, b"guest") == Some(true)
}

fn digest(salt: [u8; 4], password: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(salt).chain_update(password).finalize().into()
}

// Compares in constant time, so that timing does not reveal how much of a guess is correct.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

/// Returns whether `hash` is a hash of `password`, or `None` if it has an unsupported format.
fn verify(hash: &str, password: &[u8]) -> Option<bool> {
    let stored = STANDARD.decode(hash).ok()?;
    let (salt, rest) = stored.split_first_chunk::<4>()?;
    Some(match rest.len() {
        32 => constant_time_eq(&digest(*salt, password), rest),
        16 => constant_time_eq(&Md5::new().chain_update(salt).chain_update(password).finalize(), rest),
        64 => constant_time_eq(&Sha512::new().chain_update(salt).chain_update(password).finalize(), rest),
        _ => return None,
    })
}

impl Catalogue {
    /// Checks a user's current password.
    ///
    /// # Errors
    /// Returns an [`AuthError`] with the reason if the login fails. The client gets a 403 error without the
    /// reason.
    pub fn authenticate(&self, user: &str, password: &[u8]) -> Result<(), AuthError> {
        let Some(record) = self.user(user) else {
            // Hash anyway, so that timing does not reveal which users exist.
            std::hint::black_box(digest([0; 4], password));
            return Err(AuthError::UnknownUser(user.to_owned()));
        };
        if password.is_empty() {
            return Err(AuthError::EmptyPassword(user.to_owned()));
        }
        if record.password_hash.is_empty() {
            return Err(AuthError::NoPassword(user.to_owned()));
        }
        match verify(&record.password_hash, password) {
            Some(true) => Ok(()),
            Some(false) => Err(AuthError::WrongPassword(user.to_owned())),
            None => Err(AuthError::BadHash(user.to_owned())),
        }
    }

    /// Checks a password for a login, which may also use the user's old password. Returns the hash that it matches.
    ///
    /// # Errors
    /// Fails like [`Self::authenticate`].
    pub fn check_login(&self, user: &str, password: &[u8], now: UnixMillis) -> Result<&str, AuthError> {
        let old = self.old_password(user, now).map(|old| old.password_hash.as_str());
        match self.authenticate(user, password) {
            Ok(()) => Ok(self.user(user).map_or("", |user| &user.password_hash)),
            Err(error @ AuthError::WrongPassword(_)) => {
                old.filter(|hash| verify(hash, password) == Some(true)).ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the user's old password while it is valid.
    #[must_use]
    pub fn old_password(&self, user: &str, now: UnixMillis) -> Option<&OldPassword> {
        self.user(user)?.old_password.as_ref().filter(|old| now.0 < old.valid_until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use warren_proto::catalogue::{Command, UserRecord};

    #[test]
    fn a_sha_512_hash_is_recognized_by_its_length() {
        let mut hash = vec![1, 2, 3, 4];
        hash.extend(Sha512::digest([&[1, 2, 3, 4][..], b"secret"].concat()));
        let mut catalogue = Catalogue::new();
        let password_hash = STANDARD.encode(hash);
        let user = UserRecord { name: "u".to_owned(), password_hash, tags: Vec::new(), old_password: None };
        catalogue.apply(&Command::PutUser(user)).unwrap();
        assert_eq!(catalogue.authenticate("u", b"secret"), Ok(()));
        assert_eq!(catalogue.authenticate("u", b"other"), Err(AuthError::WrongPassword("u".to_owned())));
    }

    #[test]
    fn an_md5_hash_from_an_old_broker_is_accepted() {
        // The salt 1, 2, 3, 4, followed by the MD5 of the salt and `secret`.
        let hash = [&[1, 2, 3, 4][..], &Md5::digest([&[1, 2, 3, 4][..], b"secret"].concat())].concat();
        let mut catalogue = Catalogue::new();
        let user = UserRecord {
            name: "u".to_owned(),
            password_hash: STANDARD.encode(hash),
            tags: Vec::new(),
            old_password: None,
        };
        catalogue.apply(&Command::PutUser(user)).unwrap();
        assert_eq!(catalogue.authenticate("u", b"secret"), Ok(()));
        assert_eq!(catalogue.authenticate("u", b"Secret"), Err(AuthError::WrongPassword("u".to_owned())));
    }

    /// Sets the password of the user `u`, and returns the passwords that log in at the times 9 and 10.
    fn put(catalogue: &mut Catalogue, password: &str, keep_until: Option<u64>) -> [Vec<&'static str>; 2] {
        let command = Command::PutUser(UserRecord {
            name: "u".to_owned(),
            password_hash: hash_password([1; 4], password.as_bytes()),
            tags: Vec::new(),
            old_password: keep_until
                .map(|valid_until_ms| OldPassword { valid_until_ms, ..OldPassword::default() }),
        });
        catalogue.apply(&Command::decode(&command.encode()).unwrap()).unwrap();
        *catalogue = Catalogue::decode(&catalogue.encode()).unwrap();
        [9, 10].map(|now| {
            let logs_in = |one: &&str| catalogue.check_login("u", one.as_bytes(), UnixMillis(now)).is_ok();
            ["a", "b", "c", ""].into_iter().filter(logs_in).collect()
        })
    }

    #[test]
    fn an_old_password_is_valid_until_its_time_or_the_next_change() {
        let catalogue = &mut Catalogue::new();
        assert_eq!(put(catalogue, "a", Some(10)), [["a"], ["a"]]);
        assert_eq!(put(catalogue, "b", Some(10)), [vec!["a", "b"], vec!["b"]]);
        assert!(catalogue.authenticate("u", b"a").is_err());
        assert_eq!(put(catalogue, "b", None), [vec!["a", "b"], vec!["b"]], "a change of tags");
        assert_eq!(put(catalogue, "b", Some(11)), [["a", "b"], ["a", "b"]], "a new time");
        assert_eq!(put(catalogue, "c", Some(10)), [vec!["b", "c"], vec!["c"]]);
        assert_eq!(put(catalogue, "a", None), [["a"], ["a"]]);
        assert_eq!(put(catalogue, "a", Some(10)), [["a"], ["a"]], "a late retry");
    }

    #[test]
    fn hash_matches_the_rabbitmq_example() {
        // The example from RabbitMQ's documentation on password hashing.
        assert_eq!(
            hash_password([0x90, 0x8d, 0xc6, 0x0a], b"test12"),
            "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
        );
    }
}
