//! Tracks the owners of shovels and federation upstreams. A link runs with its owner's permissions, so
//! exporting and importing a definition must never transfer it to a more privileged user.

use serde_json::Value;
use warren_api::Parameter;
use warren_broker::admin::{AdminError, ParameterRecord};

use crate::api::ApiRequest;

/// The field of an exported parameter that names its owner. RabbitMQ ignores it.
pub(crate) const OWNER: &str = "owner";

impl ApiRequest<'_> {
    /// Returns the owner of a link that the caller defines. A link outlives the login, so it cannot use an
    /// external user's permissions. An external administrator's links are therefore treated like the operator's.
    /// Any other external user's links get an owner without permissions, and need credentials in their URIs.
    pub(crate) fn new_link_owner(&self) -> String {
        if self.caller.internal_user().is_none() && self.caller.is_administrator() {
            return String::new();
        }
        self.caller.qualified_name().into_owned()
    }

    /// Stores a link's parameter and its owner. Returns whether the parameter is new.
    pub(crate) async fn set_link(&self, record: ParameterRecord, owner: &str) -> Result<bool, AdminError> {
        let ParameterRecord { vhost: Some(vhost), component, name, .. } = record.clone() else {
            return self.admin.set_parameter(record).await;
        };
        // The writes below depend on the stored parameter and its owner, which another node may have just changed.
        self.admin.linearize().await?;
        self.links.start_generation(self.admin, &component, &vhost, &name).await?;
        let previous = self.links.owners(self.admin)(&component, &vhost, &name);
        let set_owner = |owner| self.links.set_owner(self.admin, owner, &component, &vhost, &name);
        let Some(previous) = previous.as_deref().filter(|previous| *previous != owner) else {
            set_owner(owner).await?;
            return self.admin.set_parameter(record).await;
        };
        // The owner and the definition are separate writes. Clear the owner first, because a link without an
        // owner does not run. That way neither definition can run with the other user's permissions between
        // the writes or after a failure.
        self.links.clear_owner(self.admin, &component, &vhost, &name).await?;
        let result = self.admin.set_parameter(record).await;
        match &result {
            Ok(_) => set_owner(owner).await?,
            Err(AdminError::Refused(_) | AdminError::NotFound) => set_owner(previous).await?,
            // It is unknown which definition is stored, so leave the link without an owner.
            Err(AdminError::Unavailable(_)) => {}
        }
        result
    }

    /// Adds the owner to exported link parameters. The owner is omitted for administrators' links, so that
    /// they also run on a cluster that has different administrators.
    pub(crate) fn export_link_owners(&self, parameters: &mut [Parameter]) {
        let (owners, users) = (self.links.owners(self.admin), self.admin.users());
        let is_administrator = |name: &str| {
            users.iter().any(|user| user.name == name && user.tags.iter().any(|tag| tag == "administrator"))
        };
        for parameter in parameters {
            let owner = owners(&parameter.component, &parameter.vhost, &parameter.name);
            parameter.owner = owner.filter(|owner| !owner.is_empty() && !is_administrator(owner));
        }
    }

    /// Imports a parameter from the definitions in the request body. A link is owned by the user that the
    /// document names. If it names none, an unchanged link keeps its owner, and a new or changed link is
    /// owned by the caller.
    ///
    /// `scope` is the vhost in the request's path, which overrides the vhosts in the document.
    pub(crate) async fn import_parameter(
        &self,
        record: ParameterRecord,
        scope: Option<&str>,
    ) -> Result<bool, AdminError> {
        let ParameterRecord { vhost: Some(vhost), component, name, .. } = &record else {
            return self.admin.set_parameter(record).await;
        };
        self.admin.linearize().await?;
        let listed = self.body.get("parameters").and_then(Value::as_array).into_iter().flatten();
        let named = listed
            .filter(|item| text(item, "name") == Some(name) && text(item, "component") == Some(component))
            .filter(|item| scope.or(text(item, "vhost")) == Some(vhost))
            .find_map(|item| text(item, OWNER).filter(|owner| !owner.is_empty()));
        let stored = self.links.owners(self.admin)(component, vhost, name);
        let is_unchanged = self.stored_parameter(component, vhost, name).as_ref() == Some(&record);
        let current = stored.as_deref().filter(|_| is_unchanged);
        let own = self.new_link_owner();
        let owner = named.or(current).unwrap_or(&own);
        if named.or(current).is_none() && self.links.has_local_end(&record.value) {
            tracing::warn!(
                %vhost, %component, %name,
                "imported link has no owner; it runs with the permissions of the importing administrator"
            );
        }
        self.set_link(record, owner).await
    }

    pub(crate) fn stored_parameter(
        &self,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Option<ParameterRecord> {
        let mut all = self.admin.parameters().into_iter();
        all.find(|one| one.vhost.as_deref() == Some(vhost) && one.component == component && one.name == name)
    }
}

fn text<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}
