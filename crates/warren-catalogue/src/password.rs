//! Password hashes in RabbitMQ's format: the Base64 encoding of a 4-byte salt followed by the digest of the
//! salt and the password. New hashes use SHA-256. Imported hashes may use SHA-512 or, from very old brokers,
//! MD5. The length of the digest identifies the algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::Md5;
use sha2::{Digest as _, Sha256, Sha512};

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

fn digest(salt: [u8; 4], password: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(salt).chain_update(password).finalize().into()
}

// Compares in constant time, so that timing does not reveal how much of a guess is correct.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

impl Catalogue {
    /// Checks a user's password.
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
        let stored = STANDARD.decode(&record.password_hash).unwrap_or_default();
        let Some((salt, rest)) = stored.split_first_chunk::<4>() else {
            return Err(AuthError::BadHash(user.to_owned()));
        };
        let right = match rest.len() {
            32 => constant_time_eq(&digest(*salt, password), rest),
            16 => constant_time_eq(&Md5::new().chain_update(salt).chain_update(password).finalize(), rest),
            64 => constant_time_eq(&Sha512::new().chain_update(salt).chain_update(password).finalize(), rest),
            _ => return Err(AuthError::BadHash(user.to_owned())),
        };
        if right { Ok(()) } else { Err(AuthError::WrongPassword(user.to_owned())) }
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
        let user = UserRecord { name: "u".to_owned(), password_hash, tags: Vec::new() };
        catalogue.apply(&Command::PutUser(user)).unwrap();
        assert_eq!(catalogue.authenticate("u", b"secret"), Ok(()));
        assert_eq!(catalogue.authenticate("u", b"other"), Err(AuthError::WrongPassword("u".to_owned())));
    }

    #[test]
    fn an_md5_hash_from_an_old_broker_is_accepted() {
        // The salt 1, 2, 3, 4, followed by the MD5 of the salt and `secret`.
        let hash = [&[1, 2, 3, 4][..], &Md5::digest([&[1, 2, 3, 4][..], b"secret"].concat())].concat();
        let mut catalogue = Catalogue::new();
        let user =
            UserRecord { name: "u".to_owned(), password_hash: STANDARD.encode(hash), tags: Vec::new() };
        catalogue.apply(&Command::PutUser(user)).unwrap();
        assert_eq!(catalogue.authenticate("u", b"secret"), Ok(()));
        assert_eq!(catalogue.authenticate("u", b"Secret"), Err(AuthError::WrongPassword("u".to_owned())));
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
