//! Tracks the owners of shovels and federation upstreams. A link runs with its owner's permissions, so
//! exporting and importing a definition must never transfer it to a more privileged user.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use warren_api::Parameter;
use warren_broker::access::{Delegation, Names};
use warren_broker::admin::{AdminError, ParameterRecord};
use warren_broker::auth::Permission;
use warren_broker::interfaces::links::{Owner, SHOVEL, UPSTREAM};
use warren_types::Feature;

use crate::api::ApiRequest;
use crate::auth::FULL_ACCESS;
use crate::error::ApiError;
use crate::response::reply::to_value;

/// The field of an exported parameter that names its owner. RabbitMQ ignores it.
pub(crate) const OWNER: &str = "owner";
/// The field of an exported parameter that has an external owner's permissions.
pub(crate) const DELEGATION: &str = "delegation";
/// The exported owner of a link that has none, and so does not run. Without it, the link would get the importer's permissions.
const UNKNOWN_OWNER: &str = "(unknown)";

/// The users and delegations that a document names as owners, by their links' vhost, component and name.
pub(crate) struct NamedOwners(BTreeMap<[String; 3], (String, Option<Value>)>);

impl NamedOwners {
    fn get(&self, record: &ParameterRecord) -> Result<Option<Owner>, ApiError> {
        let ParameterRecord { vhost: Some(vhost), component, name, .. } = record else { return Ok(None) };
        let Some((user, delegation)) = self.0.get(&[vhost, component, name].map(String::clone)) else {
            return Ok(None);
        };
        // An operator who edits `owner` expects that user's permissions.
        let delegation = delegation.as_ref().map(read_delegation).transpose()?;
        let delegation = delegation.filter(|delegation| delegation.user == *user);
        Ok(Some(delegation.map(Arc::new).map_or_else(|| Owner::User(user.clone()), Owner::Delegated)))
    }
}

impl ApiRequest<'_> {
    /// Returns the owner of a link that the caller defines.
    ///
    /// # Errors
    /// Returns a message if an external caller lacks a permission that the link requires.
    pub(crate) async fn new_link_owner(
        &self,
        component: &str,
        vhost: &str,
        value: &Value,
    ) -> Result<Owner, String> {
        let user = self.caller.qualified_name().into_owned();
        let Some(external) = self.caller.externally_authorized() else {
            return Ok(if self.caller.is_operator { Owner::Operator } else { Owner::User(user) });
        };
        let grants =
            external.grant(self.admin, &self.links.needs(self.admin, component, vhost, value)).await?;
        let may_impersonate = self.caller.tags.iter().any(|tag| tag == "impersonator");
        let login = external.principal.saved_login();
        // An older node cannot read a record that has this field.
        let is_administrator = self.caller.is_administrator()
            && self.admin.log_formats().enabled >= Feature::LinkAdministrators.log_format();
        Ok(Owner::Delegated(Arc::new(Delegation { user, may_impersonate, is_administrator, grants, login })))
    }

    /// Stores a link's parameter and its owner. Returns whether the parameter is new.
    pub(crate) async fn set_link(&self, record: ParameterRecord, owner: &Owner) -> Result<bool, AdminError> {
        let ParameterRecord { vhost: Some(vhost), component, name, .. } = record.clone() else {
            return self.admin.set_parameter(record).await;
        };
        // The writes below depend on the stored parameter and its owner, which another node may have just changed.
        self.admin.linearize().await?;
        self.links.start_generation(self.admin, &component, &vhost, &name).await?;
        self.links.bind_owner(self.admin, owner, &record).await?;
        self.admin.set_parameter(record).await
    }

    /// Adds the owner to exported link parameters. The owner is omitted for internal administrators' links, so that
    /// they also run on a cluster that has different administrators.
    pub(crate) fn export_link_owners(&self, parameters: &mut [Parameter]) {
        let (owners, users) = (self.links.owners(self.admin), self.admin.users());
        for parameter in parameters {
            let is_link = [SHOVEL, UPSTREAM].contains(&parameter.component.as_str());
            let owner = owners(&parameter.component, &parameter.vhost, &parameter.name, &parameter.value)
                .or_else(|| is_link.then(|| Owner::User(UNKNOWN_OWNER.to_owned())));
            if let Some(Owner::Delegated(delegation)) = &owner {
                parameter.delegation = Some(to_value(&**delegation));
            }
            parameter.owner =
                owner.filter(|owner| !owner.is_unrestricted(&users)).map(|owner| owner.name().to_owned());
        }
    }

    /// Checks an external caller's permissions for a link, before the import changes anything. Those that depend on
    /// objects which the import may create are left to [`Self::imported_owner`].
    pub(crate) async fn authorize_import(
        &self,
        record: &ParameterRecord,
        listed: &NamedOwners,
    ) -> Result<(), ApiError> {
        let (Some(external), Some(vhost)) = (self.caller.externally_authorized(), &record.vhost) else {
            return Ok(());
        };
        if self.preserved_owner(record, listed).await?.is_some() {
            return Ok(());
        }
        let (value, vhosts) = (parse(record), self.admin.vhosts());
        let mut needs = self.links.needs(self.admin, &record.component, vhost, &value);
        needs.retain(|need| vhosts.contains(&need.grant.vhost));
        for need in &mut needs {
            need.is_required &=
                need.grant.permission != Permission::Configure && need.grant.names != Names::ALL;
        }
        external.grant(self.admin, &needs).await.map(drop).map_err(|reason| refused(record, &reason))
    }

    /// Returns the owner of a link from the definitions in the request body. This is the user that the document names. If
    /// it names none, an unchanged link keeps its owner, and a new or changed link is owned by the caller.
    pub(crate) async fn imported_owner(
        &self,
        record: &ParameterRecord,
        listed: &NamedOwners,
    ) -> Result<Owner, ApiError> {
        self.admin.linearize().await?;
        if let Some(owner) = self.preserved_owner(record, listed).await? {
            return Ok(owner);
        }
        let (vhost, component, name) =
            (record.vhost.as_deref().unwrap_or_default(), &record.component, &record.name);
        if self.links.has_local_end(&record.value) {
            tracing::warn!(
                %vhost, %component, %name,
                "imported link has no owner; it runs with the permissions of the importing administrator"
            );
        }
        self.new_link_owner(component, vhost, &parse(record)).await.map_err(|reason| refused(record, &reason))
    }

    /// Returns the owner of an imported link, unless the caller becomes its owner.
    async fn preserved_owner(
        &self,
        record: &ParameterRecord,
        listed: &NamedOwners,
    ) -> Result<Option<Owner>, ApiError> {
        let current = self.links.owner(self.admin, record);
        let named = listed.get(record)?.filter(|named| Some(named) != current.as_ref());
        let Some(named) = named else { return Ok(current) };
        if self.caller.externally_authorized().is_some() && named.name() == self.caller.qualified_name() {
            return Ok(None);
        }
        // The document can name any user and any permissions.
        self.caller.require_all_messages(self.admin, &FULL_ACCESS).await?;
        Ok(Some(match named {
            Owner::Delegated(delegation)
                if self.admin.log_formats().enabled < Feature::LinkAdministrators.log_format() =>
            {
                Owner::Delegated(Arc::new(Delegation { is_administrator: false, ..(*delegation).clone() }))
            }
            owner @ (Owner::Operator | Owner::User(_) | Owner::Delegated(_)) => owner,
        }))
    }

    /// Returns the link's current owner and the one that the document names, if they differ.
    pub(crate) fn owner_change(
        &self,
        record: &ParameterRecord,
        listed: &NamedOwners,
    ) -> Result<Option<(Option<String>, String)>, ApiError> {
        let (Some(vhost), Some(named)) = (&record.vhost, listed.get(record)?) else {
            return Ok(None);
        };
        let Some(stored) = self.stored_parameter(&record.component, vhost, &record.name) else {
            return Ok(Some((None, named.name().to_owned())));
        };
        let current = self.links.owner(self.admin, &stored);
        let current = current.as_ref().map_or(UNKNOWN_OWNER, Owner::name);
        Ok((current != named.name()).then(|| (Some(current.to_owned()), named.name().to_owned())))
    }

    /// Reads the owners that the definitions in the request body name. `scope` is the vhost in the request's path,
    /// which overrides the vhosts in the document.
    pub(crate) fn named_owners(&self, scope: Option<&str>) -> NamedOwners {
        let mut named = BTreeMap::new();
        for item in self.body.get("parameters").and_then(Value::as_array).into_iter().flatten() {
            let delegation = item.get(DELEGATION);
            let users = [text(item, OWNER), delegation.and_then(|delegation| text(delegation, "user"))];
            if let Some(user) = users.into_iter().flatten().find(|user| !user.is_empty())
                && let Some(vhost) = scope.or(text(item, "vhost"))
                && let Some((component, name)) = text(item, "component").zip(text(item, "name"))
            {
                let key = [vhost, component, name].map(str::to_owned);
                named.entry(key).or_insert_with(|| (user.to_owned(), delegation.cloned()));
            }
        }
        NamedOwners(named)
    }

    pub(crate) fn stored_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Option<ParameterRecord> {
        self.admin.stored_parameter(Some(vhost), component, name)
    }
}

/// Parses the [`DELEGATION`] field of an exported parameter.
pub(crate) fn read_delegation(value: &Value) -> Result<Delegation, ApiError> {
    serde_json::from_value(value.clone())
        .map_err(|error| ApiError::BadRequest(format!("parameters: invalid {DELEGATION}: {error}")))
}

fn parse(record: &ParameterRecord) -> Value {
    serde_json::from_str(&record.value).unwrap_or_default()
}

fn refused(record: &ParameterRecord, reason: &str) -> ApiError {
    ApiError::BadRequest(format!("{} '{}': {reason}", record.component, record.name))
}

fn text<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}
