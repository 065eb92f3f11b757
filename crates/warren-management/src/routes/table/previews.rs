//! The routes that show the plan of a request. Each has the method, body, rights and handler of that request.
//!
//! They have their own paths, because an older node would ignore a query parameter and make the change.

use warren_api::*;
use warren_types::groups::ScheduledAction;

use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    /// Preview releasing the upgrade hold
    DELETE "/api/warren/preview/upgrade/hold" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api| api.finalize_upgrade().await);
    /// Preview changing the number of replicas of every shard
    PUT "/api/warren/preview/shards/replicas" [Administrator] Json(ReplicaCount) Read ?FORCE_FEWER_REPLICAS -> Object(Preview)
        => call!(|api| api.put_replica_count().await);
    /// Preview changing the number of replicas of a queue
    PUT "/api/warren/preview/queues/{vhost}/{queue}/replicas" [Administrator, Vhost] Json(QueueReplicasRequest) Read
        -> Object(Preview) => call!(|api, vhost, queue| api.put_queue_replicas(vhost, queue).await);
    /// Preview revoking the admission of a host
    DELETE "/api/warren/preview/admitted-hosts/{host}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, host| api.revoke_host(host).await);
    /// Preview ending the migration
    DELETE "/api/warren/preview/migration" [AdministratorOfAll] Ignored Read -> Object(Preview)
        => call!(|api| api.end_migration().await);
    /// Preview removing the standby
    DELETE "/api/warren/preview/standby" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api| api.standby_remove().await);
    /// Preview following a primary
    POST "/api/warren/preview/standby/follow" [AdministratorOfAll] Json(StandbyToken) Read -> Object(Preview)
        => call!(|api| api.standby_follow().await);
    /// Preview fencing a former primary
    POST "/api/warren/preview/standby/fence" [Administrator] Json(StandbyToken) Read -> Object(Preview)
        => call!(|api| api.standby_fence().await);
    /// Preview promoting a standby
    POST "/api/warren/preview/standby/promote" [Administrator] Json(StandbyPromoteRequest) Read -> Object(Preview)
        => call!(|api| api.standby_promote().await);
    /// Preview aborting a planned promotion
    POST "/api/warren/preview/standby/abort" [Administrator] Json(StandbyAbortRequest) Read -> Object(Preview)
        => call!(|api| api.standby_abort().await);
    /// Preview overriding the limits of a message group
    PUT "/api/warren/preview/queues/{vhost}/{queue}/groups/limits" [Management, Vhost, Configure]
        Json(GroupLimitsRequest) Read -> Object(Preview)
        => call!(|api, vhost, queue| api.limit_group(vhost, queue).await);
    /// Preview setting a policy
    PUT "/api/warren/preview/policies/{vhost}/{name}" [Policymaker, Vhost] Json(PolicyRequest) Read
        -> Object(Preview) => call!(|api, vhost, name| api.put_policy(vhost, name, false).await);
    /// Preview deleting a policy
    DELETE "/api/warren/preview/policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Preview)
        => call!(|api, vhost, name| api.delete_policy(vhost, name, false).await);
    /// Preview setting an operator policy
    PUT "/api/warren/preview/operator-policies/{vhost}/{name}" [Administrator, Vhost] Json(PolicyRequest) Read
        -> Object(Preview) => call!(|api, vhost, name| api.put_policy(vhost, name, true).await);
    /// Preview deleting an operator policy
    DELETE "/api/warren/preview/operator-policies/{vhost}/{name}" [Administrator, Vhost] Ignored Read
        -> Object(Preview) => call!(|api, vhost, name| api.delete_policy(vhost, name, true).await);
    /// Preview deleting a message
    DELETE "/api/warren/preview/queues/{vhost}/{queue}/messages/{position}" [Management, Vhost, Messages] Ignored
        AuditedRead ?LISTED -> Object(Preview)
        => call!(|api, vhost, queue, position| api.remove_message(vhost, queue, position).await);
    /// Preview deleting a scheduled message
    DELETE "/api/warren/preview/queues/{vhost}/{queue}/scheduled/{position}" [Management, Vhost, Purge] Ignored Read
        ?LISTED -> Object(Preview) => call!(|api, vhost, queue, position| {
            api.act_on_scheduled(vhost, queue, position, ScheduledAction::Delete).await
        });
    /// Preview moving or copying messages
    POST "/api/warren/preview/queues/{vhost}/{queue}/move" [Management, Vhost, Messages] Json(MoveRequest)
        AuditedRead ?LISTED -> Object(Preview) => call!(|api, vhost, queue| api.move_messages(vhost, queue).await);
    /// Preview purging a queue
    POST "/api/warren/preview/queues/{vhost}/{queue}/purge" [Management, Vhost, Purge] Json(PurgeRequest) Read
        -> Object(Preview) => call!(|api, vhost, queue| api.purge_messages(vhost, queue).await);
    /// Preview purging a message group
    POST "/api/warren/preview/queues/{vhost}/{queue}/groups/purge" [Management, Vhost, Purge] Json(GroupPurgeRequest)
        Read -> Object(Preview) => call!(|api, vhost, queue| api.purge_group(vhost, queue).await);
    /// Preview erasing entries from a history
    DELETE "/api/warren/preview/queues/{vhost}/{queue}/history" [Management, Vhost, Messages, Configure] Json
        AuditedRead ?ERASE_HISTORY -> Object(Preview) => call!(|api, vhost, queue| api.erase_history(vhost, queue).await);
    /// Preview replaying messages from a history
    POST "/api/warren/preview/queues/{vhost}/{queue}/history/replay" [Management, Vhost, Messages]
        Json(HistoryReplayRequest)
        AuditedRead -> Object(Preview)
        => call!(|api, vhost, queue| api.replay_history(vhost, queue).await);
    /// Preview restoring a deleted queue
    POST "/api/warren/preview/queues/{vhost}/{queue}/undelete" [Management, Vhost, Messages, Configure]
        Json(UndeleteRequest)
        AuditedRead -> Object(Preview)
        => call!(|api, vhost, queue| api.undelete_queue(vhost, queue).await);
    /// Preview altering a queue
    POST "/api/warren/preview/queues/{vhost}/{queue}/alter" [Management, Vhost, Configure] Json(AlterQueueRequest) Read
        -> Object(Preview) => call!(|api, vhost, queue| api.alter_queue(vhost, queue).await);
    /// Preview importing definitions
    POST "/api/warren/preview/definitions" [Administrator] Definitions(ImportRequest) Read ?PREVIEW_IMPORT
        -> Object(Preview) => call!(|api| api.import(None).await);
    /// Preview importing definitions into a vhost
    POST "/api/warren/preview/definitions/{vhost}" [Administrator, Vhost] Definitions(ImportRequest) Read
        ?PREVIEW_IMPORT -> Object(Preview) => call!(|api, vhost| api.import(Some(vhost)).await);
    /// Preview applying definitions
    POST "/api/warren/preview/apply/definitions" [Administrator] Definitions(ImportRequest) Read ?DIFF
        -> Object(Preview) => call!(|api| api.apply_definitions(None).await);
    /// Preview applying definitions to a vhost
    POST "/api/warren/preview/apply/definitions/{vhost}" [Administrator, Vhost] Definitions(ImportRequest) Read
        ?DIFF_VHOST -> Object(Preview) => call!(|api, vhost| api.apply_definitions(Some(vhost)).await);
};
