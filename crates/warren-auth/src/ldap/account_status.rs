//! Detects a disabled or deleted account without a bind. Servers keep serving a connection that such an account has bound.

use ldap3::Scope;

use super::directory::{ANY_ENTRY, Directory, Failure, Search};

/// The `ACCOUNTDISABLE` flag of `userAccountControl`.
const ACCOUNT_DISABLE: i64 = 2;
/// The `pwdAccountLockedTime` of a permanent lock. Any client can cause a temporary lock with wrong passwords.
const PERMANENT_LOCK: &str = "000001010000Z";

/// An attribute, and a test for the values that disable an account.
type Marker = (&'static str, fn(&str) -> bool);

const MARKERS: [Marker; 3] = [
    ("userAccountControl", |value| value.parse::<i64>().is_ok_and(|flags| flags & ACCOUNT_DISABLE != 0)),
    ("nsAccountLock", |value| value.eq_ignore_ascii_case("true")),
    ("pwdAccountLockedTime", |value| value == PERMANENT_LOCK),
];

/// Returns whether Active Directory has refused a bind because the account is missing, disabled or expired.
pub(super) fn reports_disabled(diagnostic: &str) -> bool {
    ["data 525,", "data 533,", "data 701,"].iter().any(|code| diagnostic.contains(code))
}

/// Returns whether the entry is visible, or `None` if the search fails.
pub(super) async fn has_entry(directory: &mut impl Directory, dn: &str) -> Option<bool> {
    match directory.search(read(dn, None)).await {
        Ok(entries) => Some(!entries.is_empty()),
        Err(Failure::Undefined(_)) => Some(false),
        Err(Failure::Rejected(_) | Failure::Unavailable(_) | Failure::BindRefused(_)) => None,
    }
}

/// Returns whether an entry that was visible has been deleted or disabled. A failed search proves neither.
pub(super) async fn is_disabled(directory: &mut impl Directory, dn: &str) -> bool {
    for (attribute, disables) in MARKERS {
        match directory.search(read(dn, Some(attribute))).await {
            Ok(entries) if entries.iter().flat_map(|entry| &entry.values).any(|value| disables(value)) => {
                return true;
            }
            Err(Failure::Undefined(_)) => return true,
            Ok(_) | Err(Failure::Rejected(_)) => {}
            Err(Failure::Unavailable(_) | Failure::BindRefused(_)) => break,
        }
    }
    false
}

fn read<'a>(dn: &'a str, attribute: Option<&'a str>) -> Search<'a> {
    Search { base: dn, scope: Scope::Base, filter: ANY_ENTRY, attribute }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ldap::directory::Entry;

    struct OneAttribute(&'static str, &'static str);

    #[async_trait::async_trait]
    impl Directory for OneAttribute {
        async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>, Failure> {
            let values = Vec::from_iter((search.attribute == Some(self.0)).then(|| self.1.to_owned()));
            Ok(vec![Entry { dn: search.base.to_owned(), values }])
        }
    }

    #[tokio::test]
    async fn only_an_administrative_lock_disables_an_account() {
        for (attribute, enabled, disabled) in [
            ("userAccountControl", "66048", "514"),
            ("nsAccountLock", "false", "TRUE"),
            ("pwdAccountLockedTime", "20260101000000Z", "000001010000Z"),
        ] {
            assert!(!is_disabled(&mut OneAttribute(attribute, enabled), "cn=a").await, "{attribute}");
            assert!(is_disabled(&mut OneAttribute(attribute, disabled), "cn=a").await, "{attribute}");
        }
    }
}
