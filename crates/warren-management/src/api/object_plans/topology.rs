//! The plans for deleting queues, exchanges and bindings.

use warren_broker::admin::{BindingInfo, Command, Subject, unbinding_command};

use super::{named, plural};
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn planned_delete_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let (if_empty, if_unused) = (self.flag("if-empty"), self.flag("if-unused"));
            self.check_queue_deletable(vhost, name)?;
            let mut plan = self.plan([Subject::queue(vhost, name)]).await?;
            let id = self.admin.spec(vhost, name).ok_or(ApiError::ObjectNotFound)?.id;
            let effects = async {
                // With `if-empty`, no message can be lost, and the parked ones stay.
                if if_empty {
                    return Ok(());
                }
                self.add_effects(&mut plan, vec![self.admin.deletion_command(id).await]).await
            };
            let (queue, effects) = tokio::join!(self.admin.queue(vhost, name), effects);
            effects?;
            let queue = queue.ok_or(ApiError::ObjectNotFound)?;
            if let Some(messages) = queue.messages().filter(|messages| if_empty && *messages > 0) {
                plan.warn(format!("the queue has {}, so it is not deleted", plural(messages, "message")));
            }
            plan.select([format!("queue '{name}' in vhost '{vhost}'")]);
            plan.identify_request(&(if_empty, if_unused));
            // The client accepts the loss of messages that arrive after the preview of an empty queue.
            plan.preview.removes_data |= self.flag("force") && !if_empty;
            if let Some(consumers) = queue.consumers.filter(|consumers| *consumers > 0) {
                let outcome = if if_unused { "so it is not deleted" } else { "which the deletion cancels" };
                plan.warn(format!("the queue has {}, {outcome}", plural(consumers, "consumer")));
            }
            let forwarders = self.forwarders(vhost).await?;
            let sources = forwarders.dead_lettering_to(name);
            if !sources.is_empty() {
                plan.lose(format!("the dead letters of {} lose their destination", named("queue", &sources)));
            }
            let is_deleted = |queue: &str| {
                queue == name || self.query.iter().any(|(key, with)| key == "with" && with == queue)
            };
            let bindings = self.admin.reader().bindings_to(vhost, name, true);
            let is_removed = |binding: &BindingInfo| binding.to_queue && is_deleted(&binding.destination);
            self.add_lost_routes(&mut plan, vhost, &bindings, is_removed, &forwarders);
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_queue(vhost, name)).await
    }

    pub(crate) async fn planned_delete_exchange(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let plan = || async move {
            let subject = Subject::Exchange { vhost: vhost.to_owned(), name: name.to_owned() };
            let mut plan = self.plan([subject]).await?;
            let outgoing = self.admin.reader().bindings_from(vhost, name);
            // The command also finds the messages that the exchange holds.
            let command =
                Command::DeleteExchange { vhost: vhost.to_owned(), name: name.to_owned(), if_unused: false };
            if outgoing.is_empty() || !self.flag("if-unused") {
                self.add_effects(&mut plan, vec![command]).await?;
            }
            self.exchange(vhost, name)?;
            plan.select([format!("exchange '{name}' in vhost '{vhost}'")]);
            let mut destinations: Vec<String> = outgoing.iter().map(|one| one.destination.clone()).collect();
            destinations.dedup();
            match (outgoing.len(), self.flag("if-unused")) {
                (0, _) => {}
                (count, true) => {
                    plan.warn(format!("the exchange has {}, so it is not deleted", plural(count, "binding")))
                }
                (count, false) => {
                    plan.lose(format!(
                        "this deletes {} to {}",
                        plural(count, "binding"),
                        named("destination", &destinations)
                    ));
                }
            }
            let forwarders = self.forwarders(vhost).await?;
            if let Some(messages) = forwarders.describe(name) {
                plan.lose(format!("{messages} lose their destination"));
            }
            let mut incoming = self.admin.reader().bindings_to(vhost, name, false);
            incoming.retain(|binding| binding.source != name);
            let is_removed = |binding: &BindingInfo| !binding.to_queue && binding.destination == name;
            self.add_lost_routes(&mut plan, vhost, &incoming, is_removed, &forwarders);
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_exchange(vhost, name)).await
    }

    /// Returns whether removing the binding can delete its source, and with it the messages that an exchange holds.
    pub(crate) fn may_delete_source(&self, binding: &BindingInfo) -> bool {
        self.admin.exchange(&binding.vhost, &binding.source).is_some_and(|source| source.auto_delete)
    }

    pub(crate) async fn planned_delete_binding(
        &self,
        [vhost, source, destination]: [&str; 3],
        to_queue: bool,
        properties: &str,
    ) -> Result<Reply, ApiError> {
        let plan = || async move {
            let name = destination.to_owned();
            let (kind, subject) = match to_queue {
                true => ("queue", Subject::Queue { vhost: vhost.to_owned(), name }),
                false => ("exchange", Subject::Exchange { vhost: vhost.to_owned(), name }),
            };
            let mut plan = self.plan([subject]).await?;
            let binding = self.find_binding(vhost, source, destination, to_queue, properties)?;
            let key = &binding.routing_key;
            self.check_topic_permission(vhost, source, key).await?;
            if self.may_delete_source(&binding) {
                self.add_effects(&mut plan, vec![unbinding_command(binding.clone())?]).await?;
            }
            plan.select([format!(
                "the binding of {kind} '{destination}' to exchange '{source}' with key '{key}'"
            )]);
            let is_removed = |other: &BindingInfo| {
                (other.to_queue, other.destination.as_str(), &other.routing_key)
                    == (to_queue, destination, key)
                    && other.arguments == binding.arguments
            };
            let forwarders = self.forwarders(vhost).await?;
            self.add_lost_routes(&mut plan, vhost, std::slice::from_ref(&binding), is_removed, &forwarders);
            // Another binding may have gone since the preview, which makes this one the last.
            let losses = plan.preview.losses.clone();
            plan.depend_on(&losses);
            Ok(plan)
        };
        self.planned_if_asked(plan, self.delete_binding(vhost, source, destination, to_queue, properties))
            .await
    }
}
