//! Virtual hosts.

use std::collections::BTreeMap;

use serde_json::Value;
use warren_api::{Rate, Vhost};
use warren_broker::admin::{VhostFlow, VhostMetadata};

use super::access::users::tags;
use super::{ApiRequest, check_name, created, message_stats};
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply::Reply;
use crate::stats::{Totals, per_second};

impl ApiRequest<'_> {
    pub(crate) async fn vhosts(&self) -> Result<Reply, ApiError> {
        let mut vhosts = self.admin.vhosts();
        vhosts.retain(|vhost| self.caller.is_monitor() || self.caller.can_see(vhost));
        let (snapshot, flows) = tokio::join!(self.totals(), self.admin.vhost_flows(None));
        let (snapshot, flows, state) = (snapshot?, flows.complete(), self.cluster_state());
        Ok(Reply::list(vhosts.iter().map(|name| {
            let totals = snapshot.totals.get(name.as_str()).copied().unwrap_or_default();
            self.describe_vhost(name, &state, totals, flows.as_ref())
        })))
    }

    pub(crate) async fn vhost(&self, name: &str) -> Result<Reply, ApiError> {
        let totals = self.stats.queues.vhost_totals(self.admin, name, self.age);
        let (totals, flows) = tokio::join!(totals, self.admin.vhost_flows(Some(name)));
        Ok(Reply::document(&self.describe_vhost(
            name,
            &self.cluster_state(),
            totals?,
            flows.complete().as_ref(),
        )))
    }

    pub(crate) async fn put_vhost(&self, name: &str) -> Result<Reply, ApiError> {
        check_name("vhost name", name)?;
        let before = self.admin.vhost_metadata(name).unwrap_or_default();
        let metadata = read_metadata(self.body, before.clone())?;
        let new = self.admin.create_vhost(name, self.caller.internal_user()).await;
        let new = new.map_err(|error| ApiError::from_put_error(error, "not_found"))?;
        if metadata != before {
            let set = self.admin.set_vhost_metadata(name, metadata).await;
            set.map_err(|error| ApiError::from_put_error(error, "not_found"))?;
        }
        Ok(created(new))
    }

    pub(crate) async fn delete_vhost(&self, name: &str) -> Result<Reply, ApiError> {
        self.check_vhost_deletable(name)?;
        self.admin.delete_vhost(name).await?;
        Ok(Reply::NoContent)
    }

    pub(super) fn check_vhost_deletable(&self, name: &str) -> Result<(), ApiError> {
        let metadata = self.admin.vhost_metadata(name).ok_or(ApiError::ObjectNotFound)?;
        if metadata.protected {
            let text = format!("Cannot delete protected virtual host '{name}'");
            return Err(ApiError::PreconditionFailed(text));
        }
        Ok(())
    }

    fn cluster_state(&self) -> BTreeMap<String, String> {
        let running = self.admin.nodes().into_iter().filter(|node| node.running);
        running.map(|node| (node.name, "running".into())).collect()
    }

    /// `flows` is `None` if a node did not report its traffic.
    fn describe_vhost(
        &self,
        name: &str,
        cluster_state: &BTreeMap<String, String>,
        totals: Totals,
        flows: Option<&BTreeMap<String, VhostFlow>>,
    ) -> Vhost {
        let (totals, no_traffic) = (totals.known(), VhostFlow::default());
        let (totals, flow) = (totals.as_ref(), flows.map(|flows| flows.get(name).unwrap_or(&no_traffic)));
        let sockets = flow.map(|flow| flow.sockets);
        let metadata = self.admin.vhost_metadata(name).unwrap_or_default();
        let default_queue_type = match metadata.default_queue_type.as_str() {
            "" => "classic",
            configured => configured,
        };
        Vhost {
            name: name.into(),
            metadata: warren_api::VhostMetadata {
                default_queue_type: default_queue_type.into(),
                ..describe_metadata(&metadata)
            },
            default_queue_type: default_queue_type.into(),
            description: metadata.description,
            tags: metadata.tags,
            tracing: metadata.traced,
            protected_from_deletion: metadata.protected,
            cluster_state: cluster_state.clone(),
            messages: totals.map(Totals::messages),
            messages_ready: totals.map(|totals| totals.ready),
            messages_unacknowledged: totals.map(|totals| totals.unacked),
            messages_details: totals.map(|totals| Rate::new(totals.growth.messages())),
            messages_ready_details: totals.map(|totals| Rate::new(totals.growth.ready)),
            messages_unacknowledged_details: totals.map(|totals| Rate::new(totals.growth.unacked)),
            recv_oct: sockets.map(|sockets| sockets.received),
            recv_oct_details: sockets
                .map(|sockets| Rate::new(per_second(sockets.recent_received, sockets.recent_ms))),
            send_oct: sockets.map(|sockets| sockets.sent),
            send_oct_details: sockets
                .map(|sockets| Rate::new(per_second(sockets.recent_sent, sockets.recent_ms))),
            message_stats: flow.and_then(message_stats::for_vhost),
        }
    }
}

pub(super) fn describe_metadata(metadata: &VhostMetadata) -> warren_api::VhostMetadata {
    let VhostMetadata { description, tags, default_queue_type, .. } = metadata.clone();
    warren_api::VhostMetadata { description, tags, default_queue_type }
}

/// Parses a vhost's metadata from a PUT or from definitions. Missing fields keep their value in `metadata`.
///
/// # Errors
/// Returns 400 for a field of the wrong type, or an unknown queue type.
pub(super) fn read_metadata(object: &Object, mut metadata: VhostMetadata) -> Result<VhostMetadata, ApiError> {
    if let Some(Value::Object(inner)) = object.get("metadata") {
        metadata = read_metadata(&Object::new(inner.clone()), metadata)?;
    }
    if let Some(description) = object.text("description")? {
        metadata.description = description.to_owned();
    }
    if let Some(found) = object.get("tags") {
        metadata.tags = tags(Some(found))?;
    }
    if let Some(queue_type) = object.text("default_queue_type")? {
        metadata.default_queue_type = match queue_type {
            // Older RabbitMQ versions export this if there is no default type.
            "undefined" => String::new(),
            "" | "classic" | "quorum" | "stream" => queue_type.to_owned(),
            other => return Err(ApiError::BadRequest(format!("unsupported queue type '{other}'"))),
        };
    }
    metadata.protected = object.boolean("protected_from_deletion", metadata.protected)?;
    metadata.traced = object.boolean("tracing", metadata.traced)?;
    Ok(metadata)
}
