//! The fake broker's logins. It has only internal users.

use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use warren_broker::Principal;
use warren_broker::access::{Explanation, LoginError, OriginRefusal};
use warren_broker::admin::{Admin as _, AdminError, Logins, OldPasswordInfo};
use warren_broker::auth::{Chain, Check, ClientAddress, Login, SingleSignOn};

use super::FakeBroker;

#[async_trait]
impl Logins for FakeBroker {
    async fn log_in(&self, login: Login<'_>) -> Result<Principal, LoginError> {
        let tags = login.password.and_then(|password| self.login(login.user, password));
        let tags = tags.ok_or_else(|| LoginError::Refused("invalid credentials".to_owned()))?;
        Ok(Principal::internal(login.user).with_tags(tags))
    }

    fn refusal_delay(&self, _: IpAddr) -> Duration {
        Duration::ZERO
    }

    fn has_user(&self, name: &str) -> bool {
        self.users().iter().any(|user| user.name == name)
    }

    fn matching_password_hash(&self, name: &str, password: &[u8]) -> Option<String> {
        self.login(name, password)?;
        self.users().into_iter().find(|user| user.name == name).map(|user| user.password_hash)
    }

    fn old_password_hash(&self, _: &str) -> Option<String> {
        None
    }

    async fn rotate_password(&self, name: &str, _: &str, _: Duration) -> Result<(), AdminError> {
        self.has_user(name).then_some(()).ok_or(AdminError::NotFound)
    }

    async fn old_passwords(&self) -> Vec<OldPasswordInfo> {
        Vec::new()
    }

    fn accepts_internal_users(&self, _: bool) -> bool {
        true
    }

    fn check_origin(&self, user: &str, from: ClientAddress) -> Result<(), OriginRefusal> {
        if user == "guest" && !from.is_local() { Err(OriginRefusal::Remote(user.to_owned())) } else { Ok(()) }
    }

    fn has_external_backends(&self) -> bool {
        false
    }

    fn single_sign_on(&self) -> &SingleSignOn {
        static SETTINGS: LazyLock<SingleSignOn> = LazyLock::new(SingleSignOn::default);
        &SETTINGS
    }

    async fn authorize(&self, _: &Principal, _: &Check<'_>) -> Result<(), AdminError> {
        Err(AdminError::NotFound)
    }

    async fn may_read_topics_of(&self, _: &Principal, _: &str, _: &str) -> Result<(), AdminError> {
        Ok(())
    }

    async fn may_bind_topic(&self, _: &Principal, _: &str, _: &str, _: &str) -> Result<(), AdminError> {
        Ok(())
    }

    async fn explain_access(&self, _: Chain, _: Login<'_>, _: &[Check<'_>]) -> Explanation {
        let user = Err("no backend accepts the user".to_owned());
        Explanation { login: Vec::new(), user, tags: Vec::new(), expires_at: None, checks: Vec::new() }
    }

    async fn clear_auth_cache(&self) -> Result<Vec<String>, AdminError> {
        self.record_change("clear the authentication cache".to_owned());
        Ok(Vec::new())
    }
}
