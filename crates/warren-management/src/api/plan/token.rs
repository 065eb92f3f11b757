//! The token that identifies a plan. It grants nothing, so it needs no signature.

use std::fmt;

use serde::Serialize;
use sha2::{Digest as _, Sha256};

/// A hash of a sequence of values.
#[derive(Clone, Default)]
pub(super) struct Digest(Sha256);

impl Digest {
    pub(super) fn add(&mut self, value: &(impl Serialize + ?Sized)) {
        let bytes = serde_json::to_vec(value).unwrap_or_default();
        self.0.update((bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> u64 {
        self.0.finalize().iter().take(8).fold(0, |digest, byte| (digest << 8) | u64::from(*byte))
    }
}

/// What a client has seen of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    /// The digest of the request and of the definitions that the plan depends on.
    pub(super) digest: u64,
    pub(super) has_losses: bool,
    pub(super) positions: Vec<u64>,
}

impl Token {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let (digest, has_losses) = (numbers.next()??, numbers.next()?? != 0);
        Some(Self { digest, has_losses, positions: numbers.collect::<Option<_>>()? })
    }

    /// Returns whether a client that has accepted this plan has also accepted the `current` one.
    ///
    /// Traffic may change the size of a loss, but a plan that showed none must not cause one. A plan for messages cannot,
    /// because it ends at its positions.
    pub(super) fn covers(&self, current: &Self) -> bool {
        let is_loss_new = current.has_losses && !self.has_losses && current.positions.is_empty();
        self.digest == current.digest && !is_loss_new
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.digest, u8::from(self.has_losses))?;
        self.positions.iter().try_for_each(|position| write!(f, "-{position:x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(digest: u64, has_losses: bool, positions: &[u64]) -> Token {
        Token { digest, has_losses, positions: positions.to_vec() }
    }

    #[test]
    fn a_token_is_parsed_from_its_text() {
        for token in [token(0, false, &[]), token(u64::MAX, true, &[0, 17, u64::MAX])] {
            assert_eq!(Token::parse(&token.to_string()), Some(token));
        }
        for text in ["", "12", "12-", "x-1", "12-1-", "12-1-z"] {
            assert_eq!(Token::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_token_covers_traffic_but_no_redefinition_and_no_first_loss() {
        assert!(token(1, true, &[]).covers(&token(1, false, &[])));
        assert!(token(1, false, &[5]).covers(&token(1, true, &[9])));
        assert!(!token(1, true, &[]).covers(&token(2, true, &[])));
        assert!(!token(1, false, &[]).covers(&token(1, true, &[])));
    }
}
