//! Restricts the addresses from which some users may log in.

use warren_auth::ClientAddress;
use warren_config::machine::is_nearby;

use super::Authenticator;

/// The default user's name, and its password.
const GUEST: &str = "guest";

/// The reason why a user may not log in from an address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OriginRefusal {
    /// The user may only connect from a loopback address.
    #[error("user '{0}' can only connect via localhost")]
    Remote(String),
    /// As `Remote`, for a connection that acts for another party.
    #[error(
        "user '{0}' can only connect via localhost, and not through a proxy, a web page of another site or \
         another user's link; log in as another user (see docs/reference/upgrading.md, section 0.5.0)"
    )]
    Indirect(String),
    /// `guest` has its default password, and the client is not in a private network.
    #[error(
        "user 'guest' has its default password, so it can only connect directly from a private network; change \
         its password or log in as another user (see docs/reference/upgrading.md, section 0.5.0)"
    )]
    PublicGuest,
}

impl Authenticator {
    /// Checks that a user may log in from this address, with any protocol.
    ///
    /// # Errors
    /// Returns the restriction that applies.
    pub(crate) fn check_origin(&self, user: &str, from: ClientAddress) -> Result<(), OriginRefusal> {
        let config = self.cluster.config();
        if from.is_local() {
            return Ok(());
        }
        if config.is_loopback_only(user) {
            let refusal =
                if from == ClientAddress::UNKNOWN { OriginRefusal::Indirect } else { OriginRefusal::Remote };
            return Err(refusal(user.to_owned()));
        }
        // The stored password decides, so that the rule also covers sessions, and a user that an import has restored.
        let is_refused = config.guest_private_networks
            && user == GUEST
            && self.cluster.catalogue().read().authenticate(GUEST, GUEST.as_bytes()).is_ok()
            && (from.is_indirect || !is_nearby(from.ip));
        if is_refused { Err(OriginRefusal::PublicGuest) } else { Ok(()) }
    }
}
