//! Hashes definitions. Logs contain these digests, so the functions must never change.

use sha2::{Digest as _, Sha256};
use warren_proto::catalogue::Command;

/// A definition is hashed as the command that creates it, because that encoding is stable.
pub(crate) fn of_command(command: &Command) -> u64 {
    of_bytes(&command.encode())
}

pub(crate) fn of_bytes(bytes: &[u8]) -> u64 {
    Sha256::digest(bytes).iter().take(8).fold(0, |digest, byte| (digest << 8) | u64::from(*byte))
}
