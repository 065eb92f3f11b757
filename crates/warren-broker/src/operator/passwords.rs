//! Rotates passwords, and reports whether the old ones are still used.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use warren_api::calls::{GetOldPasswordUses, OldPasswordUse};
use warren_catalogue::{Feature, OldPassword, hash_password};
use warren_proto::catalogue::{Command, UserRecord};
use warren_types::{AmqpError, ReplyCode};

use super::Operator;
use super::admin::{AdminError, OldPasswordInfo};
use crate::access::PasswordId;
use crate::clock;
use crate::context::Broker;
use crate::random::random;

/// Sets a user's password, and keeps the one before it valid. A repetition only sets the time again.
pub(super) async fn rotate(
    broker: &Broker,
    name: &str,
    password: &str,
    keep: Duration,
) -> Result<(), AdminError> {
    let refused = |text: String| AdminError::Refused(AmqpError::new(ReplyCode::PreconditionFailed, text));
    let salt = random::<4>().map_err(|error| AdminError::Unavailable(error.to_string()))?;
    broker.linearize().await?;
    let (user, now) = {
        let (catalogue, now) = (broker.catalogue().read(), clock::now());
        let mut user = catalogue.user(name).ok_or(AdminError::NotFound)?.clone();
        catalogue
            .require(Feature::PasswordRotation)
            .map_err(|awaiting| refused(format!("an old password cannot be kept until {awaiting}")))?;
        if user.password_hash.is_empty() {
            return Err(refused(format!("user '{name}' has no password to keep")));
        } else if catalogue.authenticate(name, password.as_bytes()).is_err() {
            user.password_hash = hash_password(salt, password.as_bytes());
        } else if catalogue.old_password(name, now).is_none() {
            return Err(refused(format!(
                "user '{name}' already has this password, and no old one that is still valid"
            )));
        }
        (user, now)
    };
    let valid_until_ms = now.0.saturating_add(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX));
    let old_password = Some(OldPassword { valid_until_ms, ..OldPassword::default() });
    broker.change(Command::PutUser(UserRecord { old_password, ..user })).await?;
    broker.wait_for_catalogue_sync().await;
    Ok(())
}

/// Lists the old passwords that are still valid, with their use on all nodes.
pub(super) async fn list(operator: &Operator) -> Vec<OldPasswordInfo> {
    let broker = &operator.broker;
    let mut found: BTreeMap<String, OldPasswordInfo> = {
        let (catalogue, now) = (broker.catalogue().read(), clock::now());
        let describe = |user: &UserRecord| {
            let OldPassword { valid_until_ms, last_login_ms, .. } =
                *catalogue.old_password(&user.name, now)?;
            let info = OldPasswordInfo {
                user: user.name.clone(),
                valid_until_ms,
                last_login_ms,
                ..Default::default()
            };
            Some((user.name.clone(), info))
        };
        catalogue.users().filter_map(describe).collect()
    };
    if found.is_empty() {
        return Vec::new();
    }
    let (responded, uses): (Vec<_>, Vec<_>) =
        operator.call_all(GetOldPasswordUses {}).await.into_iter().unzip();
    for OldPasswordUse { user, connections, last_login_ms } in uses.into_iter().flatten() {
        if let Some(info) = found.get_mut(&user) {
            info.connections += connections;
            info.last_login_ms = info.last_login_ms.max(last_login_ms);
        }
    }
    let catalogue = broker.catalogue().read();
    let missing = catalogue.nodes().filter(|node| !responded.contains(&node.id));
    let missing_nodes = Vec::from_iter(missing.map(|node| node.name.clone()));
    found.into_values().map(|info| OldPasswordInfo { missing_nodes: missing_nodes.clone(), ..info }).collect()
}

/// Reports the use of old passwords on this node. A connection that was opened before the rotation counts too, because
/// its client is likely to reconnect with the same password.
pub(super) fn local_uses(broker: &Broker) -> Vec<OldPasswordUse> {
    let (mut uses, catalogue) = (BTreeMap::new(), broker.catalogue().read());
    for user in catalogue.users() {
        let Some(old) = &user.old_password else { continue };
        let last_login_ms = broker.authenticator.last_old_password_login(&user.name, &old.password_hash);
        let used = OldPasswordUse { user: user.name.clone(), connections: 0, last_login_ms };
        uses.insert(user.name.clone(), (PasswordId::of(&user.password_hash), used));
    }
    drop(catalogue);
    for client in broker.clients.all() {
        if let Some((current, used)) = client.opened_by().and_then(|user| uses.get_mut(user)) {
            used.connections += u64::from(![0, current.0].contains(&client.password.load(Ordering::Relaxed)));
        }
    }
    uses.into_values().map(|(_, used)| used).collect()
}
