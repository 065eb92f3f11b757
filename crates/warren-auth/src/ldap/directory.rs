//! The searches that logins and queries make, and the ways in which they fail.

use async_trait::async_trait;
use ldap3::Scope;

use crate::check::Refusal;

/// The result codes with which servers refuse an account or its password: constraintViolation (locked),
/// noSuchObject, invalidDNSyntax, inappropriateAuthentication, invalidCredentials and unwillingToPerform (disabled).
pub(super) const BIND_REFUSALS: [u32; 6] = [19, 32, 34, 48, 49, 53];
pub(super) const ANY_ENTRY: &str = "(objectClass=*)";

/// Why a search or a query has no result. None of these means "false", so `not` cannot turn one into a grant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// The query does not apply: for example, it names an entry that does not exist.
    #[error("{0}")]
    Undefined(String),
    /// The server returned an error for one search. Other searches may succeed.
    #[error("{0}")]
    Rejected(String),
    /// There is no usable connection, so the whole operation fails.
    #[error("{0}")]
    Unavailable(String),
    /// The server refused the account that runs the searches, so the whole operation fails.
    #[error("{0}")]
    BindRefused(String),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Undefined(reason) => Self::Denied(reason),
            Failure::Rejected(reason) | Failure::Unavailable(reason) | Failure::BindRefused(reason) => {
                Self::Fault(reason)
            }
        }
    }
}

pub(super) struct Search<'a> {
    pub(super) base: &'a str,
    pub(super) scope: Scope,
    pub(super) filter: &'a str,
    /// The attribute to read, if any.
    pub(super) attribute: Option<&'a str>,
}

pub(super) struct Entry {
    pub(super) dn: String,
    /// The values of the requested attribute.
    pub(super) values: Vec<String>,
}

#[async_trait]
pub(super) trait Directory: Send {
    /// Returns all matching entries. A partial result is a failure.
    async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>, Failure>;
}

/// Returns an equality filter, with the value escaped according to RFC 4515.
pub(super) fn equality(attribute: &str, value: &str) -> String {
    format!("({attribute}={})", ldap3::ldap_escape(value))
}
