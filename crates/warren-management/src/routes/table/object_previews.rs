//! The previews of deleting and overwriting objects, and of changes to nodes. The rules of `previews` apply.

use warren_api::*;
use warren_broker::admin::NodeChange;

use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    /// Preview creating or updating a virtual host
    PUT "/api/warren/preview/vhosts/{vhost}" [Administrator] Json(VhostRequest) Read -> Object(Preview)
        => call!(|api, vhost| api.planned_put_vhost(vhost).await);
    /// Preview deleting a virtual host
    DELETE "/api/warren/preview/vhosts/{vhost}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, vhost| api.planned_delete_vhost(vhost).await);
    /// Preview creating or updating a user
    PUT "/api/warren/preview/users/{user}" [Administrator] Json(UserRequest) Read -> Object(Preview)
        => call!(|api, user| api.planned_put_user(user).await);
    /// Preview deleting a user
    DELETE "/api/warren/preview/users/{user}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, user| api.planned_delete_user(user).await);
    /// Preview rotating a password
    POST "/api/warren/preview/users/{user}/rotate-password" [Administrator] Json(PasswordRotationRequest) Read
        -> Object(Preview) => call!(|api, user| api.planned_rotate_password(user).await);
    /// Preview setting a user's permissions in a vhost
    PUT "/api/warren/preview/permissions/{vhost}/{user}" [Administrator] Json(PermissionRequest) Read -> Object(Preview)
        => call!(|api, vhost, user| api.planned_put_permission(vhost, user).await);
    /// Preview revoking a user's permissions in a vhost
    DELETE "/api/warren/preview/permissions/{vhost}/{user}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, vhost, user| api.planned_delete_permission(vhost, user).await);
    /// Preview setting a user's topic permissions
    PUT "/api/warren/preview/topic-permissions/{vhost}/{user}" [Administrator] Json(TopicPermissionRequest) Read
        -> Object(Preview) => call!(|api, vhost, user| api.planned_put_topic_permission(vhost, user, None).await);
    /// Preview revoking a user's topic permissions in a vhost
    DELETE "/api/warren/preview/topic-permissions/{vhost}/{user}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, vhost, user| api.planned_delete_topic_permission(vhost, user, None).await);
    /// Preview setting a user's permissions on one topic exchange
    PUT "/api/warren/preview/topic-permissions/{vhost}/{user}/{name}" [Administrator] Json(TopicPermissionRequest) Read
        -> Object(Preview)
        => call!(|api, vhost, user, name| api.planned_put_topic_permission(vhost, user, Some(name)).await);
    /// Preview revoking a user's permissions on one topic exchange
    DELETE "/api/warren/preview/topic-permissions/{vhost}/{user}/{name}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, vhost, user, name| api.planned_delete_topic_permission(vhost, user, Some(name)).await);
    /// Preview setting a vhost limit
    PUT "/api/warren/preview/vhost-limits/{vhost}/{name}" [Administrator] Json(LimitRequest) Read -> Object(Preview)
        => call!(|api, vhost, name| api.planned_vhost_limit(vhost, name, true).await);
    /// Preview removing a vhost limit
    DELETE "/api/warren/preview/vhost-limits/{vhost}/{name}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, vhost, name| api.planned_vhost_limit(vhost, name, false).await);
    /// Preview setting a user limit
    PUT "/api/warren/preview/user-limits/{user}/{name}" [Administrator] Json(LimitRequest) Read -> Object(Preview)
        => call!(|api, user, name| api.planned_user_limit(user, name, true).await);
    /// Preview removing a user limit
    DELETE "/api/warren/preview/user-limits/{user}/{name}" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, user, name| api.planned_user_limit(user, name, false).await);
    /// Preview setting a parameter
    PUT "/api/warren/preview/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Json(ParameterRequest) Read
        -> Object(Preview)
        => call!(|api, component, vhost, name| api.planned_put_parameter(component, vhost, name).await);
    /// Preview deleting a parameter
    DELETE "/api/warren/preview/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Ignored Read
        -> Object(Preview)
        => call!(|api, component, vhost, name| api.planned_delete_parameter(component, vhost, name).await);
    /// Preview setting a global parameter
    PUT "/api/warren/preview/global-parameters/{name}" [Policymaker] Json(ParameterRequest) Read -> Object(Preview)
        => call!(|api, name| api.planned_put_global_parameter(name).await);
    /// Preview deleting a global parameter
    DELETE "/api/warren/preview/global-parameters/{name}" [Policymaker] Ignored Read -> Object(Preview)
        => call!(|api, name| api.planned_delete_global_parameter(name).await);
    /// Preview deleting a queue
    DELETE "/api/warren/preview/queues/{vhost}/{queue}"
        [Management, Vhost, Configure] Ignored Read ?PREVIEW_DELETE_QUEUE -> Object(Preview)
        => call!(|api, vhost, queue| api.planned_delete_queue(vhost, queue).await);
    /// Preview deleting an exchange
    DELETE "/api/warren/preview/exchanges/{vhost}/{exchange}"
        [Management, Vhost, Configure] Ignored Read ?DELETE_EXCHANGE -> Object(Preview)
        => call!(|api, vhost, exchange| api.planned_delete_exchange(vhost, exchange).await);
    /// Preview unbinding a queue
    DELETE "/api/warren/preview/bindings/{vhost}/e/{source}/q/{queue}/{key}" [Management, Vhost, Bind] Ignored Read
        -> Object(Preview)
        => call!(|api, vhost, source, queue, key| api.planned_delete_binding([vhost, source, queue], true, key).await);
    /// Preview unbinding an exchange
    DELETE "/api/warren/preview/bindings/{vhost}/e/{source}/e/{destination}/{key}"
        [Management, Vhost, Bind] Ignored Read -> Object(Preview)
        => call!(|api, vhost, source, destination, key| {
            api.planned_delete_binding([vhost, source, destination], false, key).await
        });
    /// Preview deleting a shovel
    DELETE "/api/warren/preview/shovels/vhost/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Preview)
        => call!(|api, vhost, name| api.planned_delete_shovel(vhost, name).await);
    /// Preview recovering a shard
    POST "/api/warren/preview/shards/{shard}/recover" [Administrator] Ignored Read -> Object(Preview)
        => call!(|api, shard| api.recover_shard(shard).await);
    /// Preview draining a node
    POST "/api/warren/preview/nodes/{node}/drain" [Administrator] Json Read -> Object(Preview)
        => call!(|api, node| api.planned_node_change(node, NodeChange::Drain).await);
    /// Preview removing a node from the cluster
    POST "/api/warren/preview/nodes/{node}/remove" [Administrator] Json Read -> Object(Preview)
        => call!(|api, node| api.planned_node_change(node, NodeChange::Remove).await);
    /// Preview replacing a node
    POST "/api/warren/preview/nodes/{node}/replace" [Administrator] Json Read -> Object(Preview)
        => call!(|api, node| api.planned_node_change(node, NodeChange::Replace).await);
};
