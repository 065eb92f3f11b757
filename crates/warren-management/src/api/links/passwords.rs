//! Hides the passwords in a link's URIs from everyone but administrators and the user who supplied them.

use serde_json::Value;
use warren_api::Parameter;
use warren_broker::admin::AdminError;
use warren_config::uri::{PASSWORD_MASK, with_masked_passwords};

use crate::api::ApiRequest;
use crate::api::parameters::record;
use crate::session::digest;

/// The prefix of the global parameters that mark links whose owner has not supplied their passwords. A user who sets a
/// link with masked URIs becomes its owner, and could otherwise read them.
const INHERITED_PREFIX: &str = "internal_inherited_passwords_";

/// A link's component, virtual host and name.
pub(crate) type LinkName<'a> = [&'a str; 3];

impl ApiRequest<'_> {
    /// Masks the passwords that the caller may not read.
    pub(crate) fn mask_passwords(&self, parameters: &mut [Parameter]) {
        if self.caller.is_administrator() {
            return;
        }
        let (owners, caller) = (self.links.owners(self.admin), self.caller.qualified_name());
        for Parameter { component, vhost, name, value, .. } in parameters {
            let is_own = owners(component, vhost, name, value).is_some_and(|owner| owner.name() == caller);
            if !is_own || self.admin.global_parameter(&marker([component, vhost, name])).is_some() {
                for_each_uri(value, "", &mut |_, uri| *uri = with_masked_passwords(uri));
            }
        }
    }

    /// Replaces each masked URI in a link's new value with the stored one. Returns whether there was any.
    ///
    /// # Errors
    /// Returns a message if a masked URI has changed, because the password could then be sent to another host.
    pub(crate) fn restore_passwords(&self, link: LinkName<'_>, value: &mut Value) -> Result<bool, String> {
        let [component, vhost, name] = link;
        let stored = self.stored_parameter(component, vhost, name);
        let mut stored =
            stored.and_then(|stored| serde_json::from_str(&stored.value).ok()).unwrap_or_default();
        let mut originals = Vec::new();
        for_each_uri(&mut stored, "", &mut |key, uri| originals.push((key.to_owned(), uri.clone())));
        let (mut has_restored, mut changed) = (false, None);
        for_each_uri(value, "", &mut |key, uri| {
            if !uri.contains(&format!(":{PASSWORD_MASK}@")) && !uri.contains(&format!("={PASSWORD_MASK}")) {
                return;
            }
            // Several URIs of a list can have the same mask, so each original is used once.
            match originals.iter().position(|(own, one)| own == key && with_masked_passwords(one) == *uri) {
                Some(index) => (*uri, has_restored) = (originals.remove(index).1, true),
                None => changed = Some(key.to_owned()),
            }
        });
        changed.map_or(Ok(has_restored), |key| {
            Err(format!(
                "{key} has a masked password, but differs from the stored URI; supply its password \
                 (see docs/reference/upgrading.md, section 0.5.0)"
            ))
        })
    }

    /// Records whether a link has passwords that its owner has not supplied.
    pub(crate) async fn mark_inherited_passwords(
        &self,
        link: LinkName<'_>,
        is_inherited: bool,
    ) -> Result<(), AdminError> {
        let name = marker(link);
        match (is_inherited, self.admin.global_parameter(&name)) {
            (true, _) => self.admin.set_parameter(record(None, "", &name, &true.into())).await.map(drop),
            (false, Some(_)) => self.admin.clear_parameter(None, "", &name).await.map(drop),
            (false, None) => Ok(()),
        }
    }
}

fn marker(link: LinkName<'_>) -> String {
    format!("{INHERITED_PREFIX}{}", digest(&Value::from(link.as_slice()).to_string()))
}

/// Masks the passwords in a link's value.
pub(crate) fn masked(mut value: Value) -> Value {
    for_each_uri(&mut value, "", &mut |_, uri| *uri = with_masked_passwords(uri));
    value
}

/// Visits each URI in a parameter's value, together with its key.
fn for_each_uri(value: &mut Value, key: &str, visit: &mut impl FnMut(&str, &mut String)) {
    match value {
        Value::String(uri) if key.ends_with("uri") => visit(key, uri),
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_uri(item, key, visit)),
        Value::Object(fields) => fields.iter_mut().for_each(|(key, field)| for_each_uri(field, key, visit)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
