//! Downloads the messages that a former primary did not ship, and replays them on the new primary.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use warren_api::{ReplayFailure, ReplayResult, UnshippedMessage, UnshippedPage};
use warren_broker::auth::Permission;

use super::refusal;
use crate::api::ApiRequest;
use crate::api::queues::body_permit;
use crate::api::saved_messages::{describe_message, read_message};
use crate::auth::Target;
use crate::error::ApiError;
use crate::response::reply::{Deferred, Reply, to_value};

impl ApiRequest<'_> {
    pub(crate) async fn unshipped(&self) -> Result<Reply, ApiError> {
        let cursor = self.query.iter().find(|(name, _)| name == "cursor").map(|(_, value)| value.as_str());
        let permit = body_permit().await?;
        let page = self.admin.unshipped(cursor).await.map_err(refusal)?;
        if !page.messages.is_empty() {
            // An internal administrator needs no permission on the messages' queues, so the access is audited.
            self.details.add(format!("{} unshipped messages downloaded", page.messages.len()));
        }
        Ok(Reply::DeferredDocument(Deferred::new(move || {
            let _permit = permit;
            let messages = page.messages.into_iter().map(describe_message).collect();
            to_value(&UnshippedPage { messages, next: page.next })
        })))
    }

    pub(crate) async fn replay(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["messages"])?;
        let list = self.body.get("messages").and_then(|messages| messages.as_array());
        let list = list.ok_or_else(|| ApiError::BadRequest("messages must be a list".to_owned()))?;
        let (mut indexes, mut messages, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (index, value) in list.iter().enumerate() {
            match UnshippedMessage::deserialize(value)
                .map_err(|error| error.to_string())
                .and_then(read_message)
            {
                Ok(message) => {
                    indexes.push(index);
                    messages.push(message);
                }
                Err(reason) => failed.push(ReplayFailure { index, reason }),
            }
        }
        // Appending to a queue is equivalent to publishing through the default exchange.
        let vhosts: BTreeSet<String> = messages.iter().map(|message| message.vhost.clone()).collect();
        for vhost in &vhosts {
            self.caller
                .require_access(self.admin, Permission::Write, Target::exchange(vhost, "amq.default"))
                .await?;
        }
        for (position, reason) in self.admin.replay(messages).await {
            failed.extend(indexes.get(position).map(|index| ReplayFailure { index: *index, reason }));
        }
        failed.sort_by_key(|failure| failure.index);
        self.details.add(format!("{} of {} messages replayed", list.len() - failed.len(), list.len()));
        Ok(Reply::document(&ReplayResult { failed }))
    }
}
