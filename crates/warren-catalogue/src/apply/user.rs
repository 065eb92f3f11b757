//! Applies the commands for users and permissions.

use warren_proto::catalogue::{OldPassword, PermissionRecord, TopicPermissionRecord, UserRecord};
use warren_types::AmqpError;

use super::Effect;
use crate::access::Grant;
use crate::names::{check_length, check_name, no_user, no_vhost};
use crate::state::Catalogue;
use crate::topic_access::TopicGrant;

impl Catalogue {
    pub(super) fn put_user(&mut self, user: &UserRecord) -> Result<Effect, AmqpError> {
        check_name("user name", &user.name)?;
        let before = self.users.get(&user.name);
        let user =
            UserRecord { old_password: before.and_then(|before| old_password(before, user)), ..user.clone() };
        let effect = match before {
            None => Effect::created(),
            Some(before) if *before == user => Effect::unchanged(),
            Some(_) => Effect::changed(),
        };
        self.users.insert(user.name.clone(), user);
        Ok(effect)
    }

    pub(super) fn record_old_password_login(
        &mut self,
        user: &str,
        password_hash: &str,
        time_ms: u64,
    ) -> Effect {
        match self.users.get_mut(user).and_then(|user| user.old_password.as_mut()) {
            Some(old) if old.password_hash == password_hash && old.last_login_ms < time_ms => {
                old.last_login_ms = time_ms;
                Effect::changed()
            }
            Some(_) | None => Effect::unchanged(),
        }
    }

    pub(super) fn delete_user(&mut self, name: &str) -> Effect {
        if self.users.remove(name).is_none() {
            return Effect::unchanged();
        }
        self.grants.remove(name);
        self.user_limits.remove(name);
        self.topic_grants.retain(|(user, ..), _| user != name);
        Effect::changed()
    }

    pub(super) fn set_permissions(&mut self, record: &PermissionRecord) -> Result<Effect, AmqpError> {
        if !self.users.contains_key(&record.user) {
            return Err(no_user(&record.user));
        }
        if !self.vhosts.contains_key(record.vhost.as_str()) {
            return Err(no_vhost(&record.vhost));
        }
        let known = self.grant(&record.user, &record.vhost);
        if known.is_some_and(|grant| grant.record == *record) {
            return Ok(Effect::unchanged());
        }
        let created = known.is_none();
        let grant = Grant::compile(record.clone())?;
        self.grants.entry(record.user.clone()).or_default().insert(record.vhost.clone(), grant);
        Ok(Effect { created, ..Effect::changed() })
    }

    pub(super) fn clear_permissions(&mut self, user: &str, vhost: &str) -> Effect {
        let Some(by_vhost) = self.grants.get_mut(user) else { return Effect::unchanged() };
        if by_vhost.remove(vhost).is_none() {
            return Effect::unchanged();
        }
        if by_vhost.is_empty() {
            self.grants.remove(user);
        }
        Effect::changed()
    }

    pub(super) fn set_topic_permissions(
        &mut self,
        record: &TopicPermissionRecord,
    ) -> Result<Effect, AmqpError> {
        if !self.users.contains_key(&record.user) {
            return Err(no_user(&record.user));
        }
        if !self.vhosts.contains_key(record.vhost.as_str()) {
            return Err(no_vhost(&record.vhost));
        }
        check_length("exchange name", &record.exchange)?;
        let key = (record.user.clone(), record.vhost.clone(), record.exchange.clone());
        let known = self.topic_grants.get(&key);
        if known.is_some_and(|grant| grant.record == *record) {
            return Ok(Effect::unchanged());
        }
        let created = known.is_none();
        self.topic_grants.insert(key, TopicGrant::compile(record.clone())?);
        Ok(Effect { created, ..Effect::changed() })
    }

    pub(super) fn clear_topic_permissions(
        &mut self,
        user: &str,
        vhost: &str,
        exchange: Option<&str>,
    ) -> Effect {
        let before = self.topic_grants.len();
        self.topic_grants.retain(|(of, within, about), _| {
            of != user || within != vhost || exchange.is_some_and(|exchange| exchange != about)
        });
        if self.topic_grants.len() == before { Effect::unchanged() } else { Effect::changed() }
    }
}

/// Returns a user's old password after the command `put`. Its hash comes from the state and not from the command, so
/// that a late command cannot bring back a password that has been ended.
fn old_password(before: &UserRecord, put: &UserRecord) -> Option<OldPassword> {
    let valid_until_ms = put.old_password.as_ref().map(|old| old.valid_until_ms);
    if before.password_hash == put.password_hash {
        let old = before.old_password.clone()?;
        return Some(OldPassword { valid_until_ms: valid_until_ms.unwrap_or(old.valid_until_ms), ..old });
    }
    let password_hash = Some(before.password_hash.clone()).filter(|hash| !hash.is_empty())?;
    Some(OldPassword { password_hash, valid_until_ms: valid_until_ms?, last_login_ms: 0 })
}
