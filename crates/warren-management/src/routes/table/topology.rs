//! The routes for queues and their messages, exchanges and bindings.

use warren_api::*;
use warren_types::groups::{QueueControl, ScheduledAction};

use crate::api::End;
use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    // Queues
    /// List queues
    GET "/api/queues" | "/api/queues/detailed" [Management] Ignored Read ?LIST_QUEUES -> List(Queue)
        => call!(|api| api.queues(None).await);
    /// Search queues
    GET "/api/warren/queues" [Management] Ignored Read ?SEARCH_QUEUES -> Object(QueueSearchResult)
        => call!(|api| api.search_queues().await);
    /// List the queues in a vhost
    GET "/api/queues/{vhost}" [Management, Vhost] Ignored Read ?LIST_QUEUES -> List(Queue)
        => call!(|api, vhost| api.queues(Some(vhost)).await);
    /// List the queues that a user has declared
    GET "/api/users/{user}/queues" [Management] Ignored Read ?LIST_QUEUES -> List(Queue)
        => call!(|api, user| api.queues_of_user(user).await);
    /// Get a queue
    GET "/api/queues/{vhost}/{queue}" [Management, Vhost] Ignored Read ?MESSAGE_HISTORY -> Object(Queue)
        => call!(|api, vhost, queue| api.queue_with_history(vhost, queue).await);
    /// Explain a queue's effective settings
    GET "/api/warren/queues/{vhost}/{queue}/explain" [Management, Vhost] Ignored Read -> Object(QueueExplanation)
        => call!(|api, vhost, queue| api.explain_queue(vhost, queue));
    /// Declare a queue
    PUT "/api/queues/{vhost}/{queue}" [Management, Vhost, Configure] Json(QueueRequest) Topology -> Upserted
        => call!(|api, vhost, queue| api.put_queue(vhost, queue).await);
    /// Alter a queue's arguments or type; requires the permissions of the new declaration
    #[planned]
    POST "/api/warren/queues/{vhost}/{queue}/alter" [Management, Vhost, Configure] Json(AlterQueueRequest) Audited
        ?ALTER_QUEUE -> Object(AlterQueueResult) => call!(|api, vhost, queue| api.alter_queue(vhost, queue).await);
    /// Delete a queue
    #[planned]
    DELETE "/api/queues/{vhost}/{queue}" [Management, Vhost, Configure] Ignored Topology ?DELETE_QUEUE -> NoContent
        => call!(|api, vhost, queue| api.planned_delete_queue(vhost, queue).await);
    /// Purge a queue
    DELETE "/api/queues/{vhost}/{queue}/contents" [Management, Vhost, Purge] Ignored Topology -> NoContent
        => call!(|api, vhost, queue| api.purge_queue(vhost, queue).await);
    /// Change the number of replicas that a durable queue asks for
    #[planned]
    PUT "/api/warren/queues/{vhost}/{queue}/replicas" [Administrator, Vhost] Json(QueueReplicasRequest) Audited -> NoContent
        => call!(|api, vhost, queue| api.put_queue_replicas(vhost, queue).await);
    /// Synchronize a queue; has no effect
    POST "/api/queues/{vhost}/{queue}/actions" [Management, Vhost] Json(QueueActionRequest) Read -> NoContent
        => call!(|api, vhost, queue| api.queue_action(vhost, queue).await);
    /// Get the status of a queue's replicas
    GET "/api/queues/quorum/{vhost}/{queue}/status" [Management, Vhost] Ignored Read
        -> ObjectOrFailure(Vec<ReplicaStatus>)
        => call!(|api, vhost, queue| api.quorum_status(vhost, queue).await);

    // Messages. The broker checks write permissions when it routes a message.
    /// Fetch messages
    POST "/api/queues/{vhost}/{queue}/get" [Management, Vhost, Messages] Json(GetRequest) AuditedData
        -> List(FetchedMessage) => call!(|api, vhost, queue| api.get_messages(vhost, queue).await);
    /// Publish a message; requires write permission on the exchange
    POST "/api/exchanges/{vhost}/{exchange}/publish" [Management, Vhost] Message(PublishRequest) Data
        -> Object(PublishResult) => call!(|api, vhost, exchange| api.publish(vhost, exchange).await);
    /// Browse messages without consuming them
    GET "/api/warren/queues/{vhost}/{queue}/messages" [Management, Vhost, Messages] Ignored AuditedRead ?BROWSE
        -> Object(BrowseResult) => call!(|api, vhost, queue| api.browse(vhost, queue).await);
    /// Delete a message
    #[planned]
    DELETE "/api/warren/queues/{vhost}/{queue}/messages/{position}" [Management, Vhost, Messages] Ignored AuditedData
        ?LISTED -> NoContent
        => call!(|api, vhost, queue, position| api.remove_message(vhost, queue, position).await);
    /// Move or copy messages; requires write permission on the target
    #[planned]
    POST "/api/warren/queues/{vhost}/{queue}/move" [Management, Vhost, Messages] Json(MoveRequest) AuditedData ?LISTED
        -> Object(MoveResult) => call!(|api, vhost, queue| api.move_messages(vhost, queue).await);
    // The search text is in the body, so that it stays out of proxies' logs.
    /// Export a page of a queue's messages without consuming them
    POST "/api/warren/queues/{vhost}/{queue}/export" [Management, Vhost, Messages] Json(ExportRequest) AuditedRead
        -> Lines(ExportLine) => call!(|api, vhost, queue| api.export_messages(vhost, queue).await);
    /// Import messages into a queue
    POST "/api/warren/queues/{vhost}/{queue}/import" [Management, Vhost, Publish] Lines(UnshippedMessage) AuditedData
        -> Object(QueueImportResult) => call!(|api, vhost, queue| api.import_messages(vhost, queue).await);
    /// Purge a queue, optionally with its scheduled messages
    #[planned]
    POST "/api/warren/queues/{vhost}/{queue}/purge" [Management, Vhost, Purge] Json(PurgeRequest) Audited
        -> Object(PurgeResult) => call!(|api, vhost, queue| api.purge_messages(vhost, queue).await);
    // The text is in the body, so that it stays out of proxies' logs. The handler checks each queue.
    /// Find messages in the queues and histories that the user may read
    POST "/api/warren/find/{vhost}" [Management, Vhost] Json(FindRequest) AuditedRead -> Object(FindResult)
        => call!(|api, vhost| api.find_messages(vhost).await);
    // The vhost is in the body, so the handler checks it.
    /// Show how a message would be routed; requires access to the vhost
    POST "/api/warren/route" [Management] Json(RouteRequest) Read -> Object(RouteResult)
        => call!(|api| api.route());

    // Pausing, message groups and scheduled messages. Group keys are message data, like bodies.
    /// Pause deliveries from a queue
    PUT "/api/queues/{vhost}/{queue}/pause" [Management, Vhost, Configure] Json Audited -> NoContent
        => call!(|api, vhost, queue| api.control_queue(vhost, queue, QueueControl::Pause).await);
    /// Resume deliveries from a queue
    PUT "/api/queues/{vhost}/{queue}/resume" [Management, Vhost, Configure] Json Audited -> NoContent
        => call!(|api, vhost, queue| api.control_queue(vhost, queue, QueueControl::Resume).await);
    /// List a queue's message groups
    GET "/api/queues/{vhost}/{queue}/groups" [Management, Vhost, Messages] Ignored Read ?GROUPS
        -> Object(GroupList) => call!(|api, vhost, queue| api.groups(vhost, queue).await);
    /// Pause a message group
    PUT "/api/queues/{vhost}/{queue}/groups/pause" [Management, Vhost, Configure] Json(GroupRequest) Audited
        -> NoContent
        => call!(|api, vhost, queue| api.control_group(vhost, queue, QueueControl::PauseGroup).await);
    /// Resume a message group that is paused or held
    PUT "/api/queues/{vhost}/{queue}/groups/resume" [Management, Vhost, Configure] Json(GroupRequest) Audited
        -> NoContent
        => call!(|api, vhost, queue| api.control_group(vhost, queue, QueueControl::ResumeGroup).await);
    /// Purge a message group
    #[planned]
    POST "/api/queues/{vhost}/{queue}/groups/purge" [Management, Vhost, Purge] Json(GroupPurgeRequest) Audited
        -> Object(GroupPurgeResult) => call!(|api, vhost, queue| api.purge_group(vhost, queue).await);
    /// Override the limits of a message group
    #[planned]
    PUT "/api/queues/{vhost}/{queue}/groups/limits" [Management, Vhost, Configure] Json(GroupLimitsRequest)
        Audited -> NoContent => call!(|api, vhost, queue| api.limit_group(vhost, queue).await);
    /// List scheduled messages
    GET "/api/queues/{vhost}/{queue}/scheduled" [Management, Vhost, Messages] Ignored AuditedRead ?SCHEDULED
        -> Object(BrowseResult) => call!(|api, vhost, queue| api.scheduled(vhost, queue).await);
    /// Delete a message that is scheduled or waits for a retry
    #[planned]
    DELETE "/api/queues/{vhost}/{queue}/scheduled/{position}" [Management, Vhost, Purge] Ignored Audited
        ?LISTED -> NoContent => call!(|api, vhost, queue, position| {
            api.act_on_scheduled(vhost, queue, position, ScheduledAction::Delete).await
        });
    /// Make a message ready that is scheduled or waits for a retry
    POST "/api/queues/{vhost}/{queue}/scheduled/{position}/deliver" [Management, Vhost, Purge] Ignored Audited
        ?LISTED -> NoContent => call!(|api, vhost, queue, position| {
            api.act_on_scheduled(vhost, queue, position, ScheduledAction::DeliverNow).await
        });

    // History. The name may be that of a deleted queue. The broker checks the write permissions.
    /// List the messages that have left a queue
    GET "/api/warren/queues/{vhost}/{queue}/history" [Management, Vhost, Messages] Ignored AuditedRead ?HISTORY
        -> Object(HistoryPage) => call!(|api, vhost, queue| api.list_history(vhost, queue).await);
    /// Get a history's size, and its entries by time and reason
    GET "/api/warren/queues/{vhost}/{queue}/history/summary" [Management, Vhost, Messages] Ignored Read
        ?HISTORY_SUMMARY -> Object(HistorySummary)
        => call!(|api, vhost, queue| api.summarize_history(vhost, queue).await);
    // The body is read, because ignoring a filter in it would erase the whole history.
    /// Erase entries from a history
    #[planned]
    DELETE "/api/warren/queues/{vhost}/{queue}/history" [Management, Vhost, Messages, Configure] Json AuditedData
        ?ERASE_HISTORY -> Object(HistoryEraseResult)
        => call!(|api, vhost, queue| api.erase_history(vhost, queue).await);
    /// Replay messages from a history; requires write permission on the default exchange
    #[planned]
    POST "/api/warren/queues/{vhost}/{queue}/history/replay" [Management, Vhost, Messages]
        Json(HistoryReplayRequest) AuditedData -> Object(HistoryReplayResult)
        => call!(|api, vhost, queue| api.replay_history(vhost, queue).await);
    /// Restore a deleted queue; requires the permissions to bind it and to replay
    #[planned]
    POST "/api/warren/queues/{vhost}/{queue}/undelete" [Management, Vhost, Messages, Configure]
        Json(UndeleteRequest) AuditedData -> Object(UndeleteResult)
        => call!(|api, vhost, queue| api.undelete_queue(vhost, queue).await);
    /// List the queues that have parked messages
    GET "/api/warren/parked" [Management] Ignored Read -> List(ParkedQueue)
        => call!(|api| api.parked_queues(None).await);
    /// List a vhost's queues that have parked messages
    GET "/api/warren/parked/{vhost}" [Management, Vhost] Ignored Read -> List(ParkedQueue)
        => call!(|api, vhost| api.parked_queues(Some(vhost)).await);
    /// List the deleted queues that the user may read
    GET "/api/warren/deleted-queues" [Management] Ignored Read -> List(DeletedQueue)
        => call!(|api| api.deleted_queues(None).await);
    /// List a vhost's deleted queues that the user may read
    GET "/api/warren/deleted-queues/{vhost}" [Management, Vhost] Ignored Read -> List(DeletedQueue)
        => call!(|api, vhost| api.deleted_queues(Some(vhost)).await);

    // Exchanges
    /// List exchanges
    GET "/api/exchanges" [Management] Ignored Read -> List(Exchange)
        => call!(|api| api.exchanges(None).await);
    /// List the exchanges in a vhost
    GET "/api/exchanges/{vhost}" [Management, Vhost] Ignored Read -> List(Exchange)
        => call!(|api, vhost| api.exchanges(Some(vhost)).await);
    /// Get an exchange
    GET "/api/exchanges/{vhost}/{exchange}" [Management, Vhost] Ignored Read -> Object(Exchange)
        => call!(|api, vhost, exchange| api.exchange_with_stats(vhost, exchange).await);
    /// Declare an exchange
    PUT "/api/exchanges/{vhost}/{exchange}" [Management, Vhost, Configure] Json(ExchangeRequest) Topology
        -> Upserted => call!(|api, vhost, exchange| api.put_exchange(vhost, exchange).await);
    /// Delete an exchange
    #[planned]
    DELETE "/api/exchanges/{vhost}/{exchange}" [Management, Vhost, Configure] Ignored Topology ?DELETE_EXCHANGE
        -> NoContent => call!(|api, vhost, exchange| api.planned_delete_exchange(vhost, exchange).await);

    // Bindings. The handlers check topic permissions, which depend on the routing key.
    /// List bindings
    GET "/api/bindings" [Management] Ignored Read -> List(Binding) => call!(|api| api.bindings(None).await);
    /// List the bindings in a vhost
    GET "/api/bindings/{vhost}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost| api.bindings(Some(vhost)).await);
    /// List a queue's bindings
    GET "/api/queues/{vhost}/{queue}/bindings" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, queue| api.bindings_of_queue(vhost, queue));
    /// List the bindings from an exchange
    GET "/api/exchanges/{vhost}/{exchange}/bindings/source" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, exchange| api.bindings_of_exchange(vhost, exchange, End::Source).await);
    /// List the bindings to an exchange
    GET "/api/exchanges/{vhost}/{exchange}/bindings/destination" [Management, Vhost] Ignored Read
        -> List(Binding)
        => call!(|api, vhost, exchange| api.bindings_of_exchange(vhost, exchange, End::Destination).await);
    /// List the bindings between an exchange and a queue
    GET "/api/bindings/{vhost}/e/{source}/q/{queue}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, source, queue| api.bindings_between(vhost, source, queue, true));
    /// Bind a queue
    POST "/api/bindings/{vhost}/e/{source}/q/{queue}" [Management, Vhost, Bind] Json(BindingRequest) Topology
        -> Created => call!(|api, vhost, source, queue| api.post_binding(vhost, source, queue, true).await);
    /// Get a queue binding by its `properties_key`
    GET "/api/bindings/{vhost}/e/{source}/q/{queue}/{key}" [Management, Vhost] Ignored Read -> Object(Binding)
        => call!(|api, vhost, source, queue, key| api.binding(vhost, source, queue, true, key));
    /// Unbind a queue
    #[planned]
    DELETE "/api/bindings/{vhost}/e/{source}/q/{queue}/{key}" [Management, Vhost, Bind] Ignored Topology -> NoContent
        => call!(|api, vhost, source, queue, key| api.planned_delete_binding([vhost, source, queue], true, key).await);
    /// List the bindings between two exchanges
    GET "/api/bindings/{vhost}/e/{source}/e/{destination}" [Management, Vhost] Ignored Read -> List(Binding)
        => call!(|api, vhost, source, destination| api.bindings_between(vhost, source, destination, false));
    /// Bind an exchange
    POST "/api/bindings/{vhost}/e/{source}/e/{destination}"
        [Management, Vhost, Bind] Json(BindingRequest) Topology -> Created
        => call!(|api, vhost, source, destination| api.post_binding(vhost, source, destination, false).await);
    /// Get an exchange binding by its `properties_key`
    GET "/api/bindings/{vhost}/e/{source}/e/{destination}/{key}" [Management, Vhost] Ignored Read
        -> Object(Binding)
        => call!(|api, vhost, source, destination, key| api.binding(vhost, source, destination, false, key));
    /// Unbind an exchange
    #[planned]
    DELETE "/api/bindings/{vhost}/e/{source}/e/{destination}/{key}" [Management, Vhost, Bind] Ignored Topology
        -> NoContent
        => call!(|api, vhost, source, destination, key| {
            api.planned_delete_binding([vhost, source, destination], false, key).await
        });
};
