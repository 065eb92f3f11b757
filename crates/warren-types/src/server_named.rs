//! The names of server-named queues: a prefix, a hyphen and 22 characters, as in RabbitMQ.
//!
//! A client may choose the prefix with `x-name-prefix`, which is not stored. So the last characters are a checksum of the
//! others, by which a name is recognized even in a definitions file, or after its queue is gone.

use crate::fnv::hash64;

/// The start of a name whose client has chosen no prefix.
pub const DEFAULT_START: &str = "amq.gen-";

/// The number of characters after the prefix and its hyphen.
const SUFFIX_LENGTH: usize = 22;
/// One in 2^30 other names of the same shape passes the check, and 102 random bits remain.
const CHECKSUM_LENGTH: usize = 5;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Builds a name from a prefix and 22 random characters.
#[must_use]
pub fn with_prefix(prefix: &str, random: &str) -> String {
    let mut name = format!("{prefix}-");
    name.extend(random.chars().take(SUFFIX_LENGTH - CHECKSUM_LENGTH));
    name.extend(checksum(&name).map(char::from));
    name
}

/// Returns the prefix and its hyphen if the broker has generated the name.
#[must_use]
pub fn start_of(name: &str) -> Option<&str> {
    if name.starts_with(DEFAULT_START) {
        return Some(DEFAULT_START);
    }
    let start = name.get(..name.len().checked_sub(SUFFIX_LENGTH)?).filter(|start| start.ends_with('-'))?;
    let (checked, found) = name.split_at_checked(name.len() - CHECKSUM_LENGTH)?;
    (found.as_bytes() == checksum(checked)).then_some(start)
}

/// Returns whether the broker has generated the name.
#[must_use]
pub fn is_server_named(name: &str) -> bool {
    start_of(name).is_some()
}

/// Stored names have this checksum, so it must never change.
fn checksum(text: &str) -> [u8; CHECKSUM_LENGTH] {
    let hash = hash64(text.bytes());
    std::array::from_fn(|index| {
        ALPHABET.get((hash >> (6 * index)) as usize % 64).copied().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANDOM: &str = "JzTY20BRgKO-HjmUJj0wLg";

    #[test]
    fn a_generated_name_is_recognized_with_any_prefix() {
        for prefix in ["billing", "a-b.c", "", "zürich"] {
            let name = with_prefix(prefix, RANDOM);
            assert_eq!(name.len(), prefix.len() + 23);
            assert_eq!(start_of(&name), Some(format!("{prefix}-").as_str()));
        }
        assert_eq!(start_of(&format!("amq.gen-{RANDOM}")), Some("amq.gen-"));
    }

    #[test]
    fn the_checksum_never_changes() {
        assert_eq!(with_prefix("billing", RANDOM), "billing-JzTY20BRgKO-HjmUJuthBH");
    }

    #[test]
    fn a_name_that_only_looks_generated_is_not_recognized() {
        let other_prefix = with_prefix("billing", RANDOM).replace("billing", "orders");
        for name in [
            "",
            "orders",
            "app-OrderServiceProcessing",
            &format!("app-{RANDOM}"),
            &other_prefix,
            &"é-".repeat(20),
        ] {
            assert!(!is_server_named(name), "{name}");
        }
    }
}
