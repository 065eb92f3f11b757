//! Bindings, listed by virtual host, source or destination.

use std::collections::HashSet;

use serde_json::Value;
use warren_api::Binding;
use warren_broker::admin::BindingInfo;
use warren_types::{fnv, uri};

use super::ApiRequest;
use crate::error::ApiError;
use crate::field_table;
use crate::offload::offload;
use crate::request::query::decode_segment;
use crate::response::listing::Listing;
use crate::response::reply::{Reply, to_value};

/// The role of an exchange in a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Source,
    Destination,
}

impl ApiRequest<'_> {
    pub(crate) async fn bindings(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let visible: HashSet<String> =
            self.admin.vhosts().into_iter().filter(|name| self.caller.can_see(name)).collect();
        let (reader, vhost) = (self.admin.reader(), vhost.map(str::to_owned));
        let listing = offload(move || {
            let mut bindings = reader.bindings(vhost.as_deref());
            bindings.retain(|binding| visible.contains(&binding.vhost));
            Bindings(bindings)
        });
        Ok(Reply::Listing(Box::new(listing.await?)))
    }

    pub(crate) fn bindings_of_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        Ok(Reply::list(self.admin.reader().bindings_to(vhost, name, true).iter().map(describe_binding)))
    }

    pub(crate) async fn bindings_of_exchange(
        &self,
        vhost: &str,
        name: &str,
        end: End,
    ) -> Result<Reply, ApiError> {
        let (reader, vhost, name) = (self.admin.reader(), vhost.to_owned(), name.to_owned());
        let listing = offload(move || match end {
            End::Source => Bindings(reader.bindings_from(&vhost, &name)),
            End::Destination => Bindings(reader.bindings_to(&vhost, &name, false)),
        });
        Ok(Reply::Listing(Box::new(listing.await?)))
    }

    pub(crate) fn bindings_between(
        &self,
        vhost: &str,
        source: &str,
        destination: &str,
        to_queue: bool,
    ) -> Result<Reply, ApiError> {
        Ok(Reply::list(self.find_between(vhost, source, destination, to_queue).iter().map(describe_binding)))
    }

    pub(crate) fn binding(
        &self,
        vhost: &str,
        source: &str,
        destination: &str,
        to_queue: bool,
        properties: &str,
    ) -> Result<Reply, ApiError> {
        let binding = self.find_binding(vhost, source, destination, to_queue, properties)?;
        Ok(Reply::document(&describe_binding(&binding)))
    }

    pub(crate) async fn post_binding(
        &self,
        vhost: &str,
        source: &str,
        destination: &str,
        to_queue: bool,
    ) -> Result<Reply, ApiError> {
        let routing_key = self.body.text("routing_key")?.unwrap_or_default();
        self.check_topic_permission(vhost, source, routing_key).await?;
        let binding = BindingInfo {
            vhost: vhost.to_owned(),
            source: source.to_owned(),
            destination: destination.to_owned(),
            to_queue,
            routing_key: routing_key.to_owned(),
            arguments: field_table::from_json(self.body.get("arguments"))?,
        };
        let properties = properties_key(&binding.routing_key, &field_table::to_json(&binding.arguments));
        self.admin.bind(binding).await.map_err(|error| ApiError::from_put_error(error, "not_found"))?;
        // The properties key is already percent-encoded, and is encoded again as a path segment.
        Ok(Reply::CreatedAt(format!("{}/{}", uri::escape(destination), uri::escape(&properties))))
    }

    pub(crate) async fn delete_binding(
        &self,
        vhost: &str,
        source: &str,
        destination: &str,
        to_queue: bool,
        properties: &str,
    ) -> Result<Reply, ApiError> {
        let binding = self.find_binding(vhost, source, destination, to_queue, properties)?;
        self.check_topic_permission(vhost, source, &binding.routing_key).await?;
        self.admin.unbind(binding).await?;
        Ok(Reply::NoContent)
    }

    pub(super) async fn check_topic_permission(
        &self,
        vhost: &str,
        source: &str,
        routing_key: &str,
    ) -> Result<(), ApiError> {
        if !self.caller.is_unrestricted() {
            self.admin.may_bind_topic(&self.caller.principal(), vhost, source, routing_key).await?;
        }
        Ok(())
    }

    /// Finds a binding by its properties key, which clients put into the path either unchanged or encoded again.
    pub(super) fn find_binding(
        &self,
        vhost: &str,
        source: &str,
        destination: &str,
        to_queue: bool,
        properties: &str,
    ) -> Result<BindingInfo, ApiError> {
        let named = |binding: &BindingInfo| {
            let key = properties_key(&binding.routing_key, &field_table::to_json(&binding.arguments));
            key == properties || decode_segment(&key).is_ok_and(|key| key == properties)
        };
        self.find_between(vhost, source, destination, to_queue)
            .into_iter()
            .find(named)
            .ok_or(ApiError::ObjectNotFound)
    }

    fn find_between(&self, vhost: &str, source: &str, destination: &str, to_queue: bool) -> Vec<BindingInfo> {
        let mut bindings = self.admin.reader().bindings_to(vhost, destination, to_queue);
        bindings.retain(|binding| binding.source == source);
        bindings
    }
}

struct Bindings(Vec<BindingInfo>);

impl Listing for Bindings {
    fn count(&self) -> usize {
        self.0.len()
    }

    /// Bindings have no names.
    fn name(&self, _: usize) -> &str {
        ""
    }

    fn item(&self, index: usize) -> Option<Value> {
        self.0.get(index).map(|binding| to_value(&describe_binding(binding)))
    }
}

fn describe_binding(binding: &BindingInfo) -> Binding {
    let properties_key = properties_key(&binding.routing_key, &field_table::to_json(&binding.arguments));
    Binding { vhost: binding.vhost.clone(), properties_key, ..describe_route(binding) }
}

/// Describes a binding without its vhost and properties key.
pub(super) fn describe_route(binding: &BindingInfo) -> Binding {
    Binding {
        inactive: false,
        encoded_arguments: None,
        source: binding.source.clone(),
        destination: binding.destination.clone(),
        destination_type: if binding.to_queue { "queue" } else { "exchange" }.into(),
        routing_key: binding.routing_key.clone(),
        arguments: field_table::to_map(&binding.arguments),
        ..Binding::default()
    }
}

/// Builds the key that distinguishes bindings with the same source and destination. It is the encoded routing
/// key (`~` if empty), or `KEY~HASH` if the binding has arguments.
fn properties_key(routing_key: &str, arguments: &Value) -> String {
    // Escape the separator, so that the routing key `~` differs from an empty one.
    let key = uri::escape(routing_key).replace('~', "%7E");
    let without_arguments = arguments.as_object().is_none_or(serde_json::Map::is_empty);
    match (key.is_empty(), without_arguments) {
        (true, true) => "~".to_owned(),
        (false, true) => key,
        (_, false) => format!("{key}~{:016x}", fnv::hash64(arguments.to_string().bytes())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_binding_is_named_by_its_key_and_arguments() {
        assert_eq!(properties_key("", &json!({})), "~");
        assert_eq!(properties_key("a/b.*", &json!({})), "a%2Fb.%2A");
        assert_eq!(properties_key("~", &json!({})), "%7E");
        assert_eq!(properties_key("k", &json!({ "x": 1 })), properties_key("k", &json!({ "x": 1 })));
        assert_ne!(properties_key("k", &json!({ "x": 1 })), properties_key("k", &json!({ "x": 2 })));
        assert!(properties_key("", &json!({ "x": 1 })).starts_with('~'));
    }
}
