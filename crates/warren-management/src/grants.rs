//! Asks an external user's backend about sets of names.
//!
//! A backend decides one name at a time. A set is therefore checked with the names that exist, and with sample names that
//! stand for future ones. Samples miss the entries of a deny list, so a link also needs `Principal::may_extend`.

use warren_broker::access::{Grant, Names, is_backend_fault};
use warren_broker::admin::{AdminError, Operator, is_internal_queue};
use warren_broker::auth::{Check, Permission, ResourceKind, Wildcards};
use warren_broker::interfaces::links::Need;

use crate::external::External;

/// The samples have no character in common, so a wildcard pattern matches both only if it matches every name.
const SAMPLES: [&str; 2] = ["warren.any-name", "0123456789"];

impl External {
    /// Returns the part of a link's needs that the user has.
    ///
    /// # Errors
    /// Returns a message for the first vhost or required permission that the backend refuses, or if the backend fails.
    pub(crate) async fn grant(&self, admin: &Operator, needs: &[Need]) -> Result<Vec<Grant>, String> {
        let (user, mut grants) = (self.principal.name(), Vec::new());
        for need in needs {
            let vhost = &need.grant.vhost;
            if !self.decide(admin, &Check::vhost(vhost)).await? {
                return Err(format!("user \"{user}\" may not connect to vhost \"{vhost}\""));
            }
            let allowed = self.allowed_part(admin, &need.grant).await?;
            if need.is_required && allowed.is_empty() {
                return Err(need.refusal(user));
            }
            grants.extend(allowed.into_iter().map(|names| Grant { names, ..need.grant.clone() }));
        }
        Ok(grants)
    }

    /// Returns whether the user has a permission on all messages of a vhost.
    pub(crate) async fn has_whole_vhost(
        &self,
        admin: &Operator,
        vhost: &str,
        permission: Permission,
    ) -> bool {
        let kind = match permission {
            Permission::Write => ResourceKind::Exchange,
            Permission::Configure | Permission::Read => ResourceKind::Queue,
        };
        let wanted = Grant::new(vhost, permission, kind, Names::ALL);
        let names = [samples(&wanted.names), existing_names(admin, &wanted)].concat();
        self.enters(admin, vhost).await
            && self.allows(admin, &wanted, &names, Wildcards::default()).await == Ok(true)
    }

    async fn allowed_part(&self, admin: &Operator, wanted: &Grant) -> Result<Vec<Names>, String> {
        let routing_key = matches!(wanted.routing_keys, Some(Names::AllExcept(_)));
        // The names with a prefix are generated, and belong to the link itself.
        let all = Wildcards { name: matches!(wanted.names, Names::AllExcept(_)), routing_key };
        let keys = Wildcards { name: false, routing_key };
        let allows_samples = self.allows(admin, wanted, &samples(&wanted.names), all).await?;
        let Names::AllExcept(excluded) = &wanted.names else {
            return Ok(if allows_samples { vec![wanted.names.clone()] } else { Vec::new() });
        };
        let (mut allowed, mut refused) = (Vec::new(), excluded.clone());
        for name in existing_names(admin, wanted) {
            if !excluded.contains(&name)
                && self.allows(admin, wanted, std::slice::from_ref(&name), keys).await?
            {
                allowed.push(Names::Exact(name));
            } else {
                refused.push(name);
            }
        }
        Ok(if allows_samples { vec![Names::AllExcept(refused)] } else { allowed })
    }

    /// Returns whether the user has the permission of `wanted` on all of these names.
    async fn allows(
        &self,
        admin: &Operator,
        wanted: &Grant,
        names: &[String],
        wildcards: Wildcards,
    ) -> Result<bool, String> {
        let Grant { vhost, permission, kind, routing_keys, .. } = wanted;
        let (keys, mut checks) = (routing_keys.as_ref().map(samples), Vec::new());
        for name in names {
            match &keys {
                None => checks.push(Check::resource(vhost, *permission, *kind, name)),
                Some(keys) => {
                    checks.extend(keys.iter().map(|key| Check::topic(vhost, *permission, name, key)))
                }
            }
        }
        for check in &checks {
            if !self.decide(admin, check).await? {
                return Ok(false);
            }
        }
        match checks.first().filter(|_| wildcards != Wildcards::default()) {
            Some(check) => self.principal.may_extend(check, wildcards).await.map_err(failure),
            None => Ok(true),
        }
    }

    /// A backend's failure is an error, because a link would store a denial permanently.
    async fn decide(&self, admin: &Operator, check: &Check<'_>) -> Result<bool, String> {
        match admin.authorize(&self.principal, check).await {
            Ok(()) => Ok(true),
            Err(AdminError::Refused(error)) if !is_backend_fault(&error) => Ok(false),
            Err(error) => Err(failure(error)),
        }
    }
}

fn failure(error: impl std::fmt::Display) -> String {
    format!("failed to check the link's permissions: {error}")
}

fn samples(names: &Names) -> Vec<String> {
    match names {
        Names::Exact(name) => vec![name.clone()],
        Names::Prefix(prefix) => SAMPLES.map(|sample| format!("{prefix}{sample}")).to_vec(),
        Names::AllExcept(_) => SAMPLES.map(str::to_owned).to_vec(),
    }
}

fn existing_names(admin: &Operator, wanted: &Grant) -> Vec<String> {
    let vhost = Some(wanted.vhost.as_str());
    match wanted.kind {
        ResourceKind::Queue => {
            let names = admin.queue_specs(vhost).into_iter().map(|spec| spec.name.to_string());
            names.filter(|name| !is_internal_queue(name)).collect()
        }
        ResourceKind::Exchange => {
            let names = admin.exchanges(vhost).into_iter().map(|exchange| exchange.name);
            names.map(|name| if name.is_empty() { "amq.default".to_owned() } else { name }).collect()
        }
    }
}
