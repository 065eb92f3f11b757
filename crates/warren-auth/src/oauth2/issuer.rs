//! Decides whether a token's `iss` claim names the configured provider. A provider may sign for several tenants with the
//! same keys, so a valid signature does not prove that.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use super::token::InvalidToken;

/// The hosts in the issuers of Entra ID's tokens, of version 2 and version 1. An application's manifest chooses the
/// version, whichever endpoint the client uses.
const ENTRA_HOSTS: [&str; 2] = ["login.microsoftonline.com", "sts.windows.net"];
/// Maximum number of characters of a refused issuer in the log.
const QUOTED_MAX: usize = 200;

/// The issuer in a provider's discovery document, once that has been fetched.
pub(super) type DiscoveredIssuer = Arc<Mutex<Option<String>>>;

/// The accepted values of `iss`.
pub(super) enum Issuers {
    /// No issuer is configured, or `verify_iss` is false.
    Any,
    /// The configured issuer, or the one in its discovery document.
    Configured {
        issuer: String,
        discovered: DiscoveredIssuer,
        /// Whether a token without the claim is refused.
        is_required: bool,
    },
    /// Exactly the values of `accepted_issuers`.
    Listed(Vec<String>),
}

impl Issuers {
    /// Checks a token's `iss` claim.
    ///
    /// # Errors
    /// Returns [`InvalidToken::UnknownIssuer`], which names both issuers.
    pub(super) fn check(&self, claim: Option<&Value>) -> Result<(), InvalidToken> {
        let claim = claim.filter(|claim| !claim.is_null());
        let found = claim.and_then(Value::as_str);
        let is_found = |accepted: &str| found.is_some_and(|found| is_same(found, accepted));
        let expected = match self {
            Self::Any => return Ok(()),
            Self::Configured { is_required: false, .. } if claim.is_none() => return Ok(()),
            Self::Configured { issuer, discovered, .. } => {
                let is_ours = |own: &str| {
                    is_found(own)
                        || entra_tenant(own).is_some_and(|own| found.and_then(entra_tenant) == Some(own))
                };
                if is_ours(issuer) || discovered.lock().as_deref().is_some_and(is_ours) {
                    return Ok(());
                }
                format!("{issuer:?}")
            }
            Self::Listed(listed) if listed.iter().any(|one| is_found(one)) => return Ok(()),
            Self::Listed(listed) => format!("one of {listed:?}"),
        };
        let quoted = |claim: &Value| claim.to_string().chars().take(QUOTED_MAX).collect();
        Err(InvalidToken::UnknownIssuer {
            found: claim.map_or_else(|| "missing".to_owned(), quoted),
            expected,
        })
    }
}

fn is_same(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

fn entra_tenant(issuer: &str) -> Option<&str> {
    let (host, path) = issuer.strip_prefix("https://")?.trim_end_matches('/').split_once('/')?;
    ENTRA_HOSTS.contains(&host).then(|| path.strip_suffix("/v2.0").unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_configured_issuer_accepts_its_other_names_but_no_other_tenant() {
        let entra = "https://login.microsoftonline.com/ours/v2.0";
        for (issuer, discovered, claim, is_accepted) in [
            ("https://idp/ours", None, json!("https://idp/ours/"), true),
            ("https://idp/ours", None, json!("https://idp/ours2"), false),
            ("https://idp/ours", None, json!(["https://idp/theirs"]), false),
            ("https://internal/ours", Some("https://idp/ours"), json!("https://idp/ours"), true),
            ("https://internal/ours", Some("https://idp/ours"), json!("https://idp/theirs"), false),
            (entra, None, json!("https://sts.windows.net/ours/"), true),
            (entra, None, json!("https://sts.windows.net/theirs/"), false),
            (entra, None, json!("https://login.microsoftonline.com/theirs/v2.0"), false),
            (entra, None, json!("https://idp/ours/"), false),
        ] {
            let discovered = Arc::new(Mutex::new(discovered.map(str::to_owned)));
            let issuers = Issuers::Configured { issuer: issuer.to_owned(), discovered, is_required: false };
            let refusal = issuers.check(Some(&claim)).err().map(|refusal| refusal.to_string());
            assert_eq!(refusal.is_none(), is_accepted, "{claim} for {issuer}");
            assert!(refusal.is_none_or(|text| text.contains(issuer) && text.contains(&claim.to_string())));
        }
    }
}
