//! The routes for virtual hosts, users, permissions, limits, policies and parameters.

use warren_api::*;

use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    // Virtual hosts
    /// List virtual hosts
    GET "/api/vhosts" [Management] Ignored Read -> List(Vhost) => call!(|api| api.vhosts().await);
    /// Get a virtual host
    GET "/api/vhosts/{vhost}" [Management, Vhost] Ignored Read -> Object(Vhost)
        => call!(|api, vhost| api.vhost(vhost).await);
    /// Create or update a virtual host
    #[planned]
    PUT "/api/vhosts/{vhost}" [Administrator] Json(VhostRequest) Audited -> Upserted
        => call!(|api, vhost| api.planned_put_vhost(vhost).await);
    /// Delete a virtual host
    #[planned]
    DELETE "/api/vhosts/{vhost}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost| api.planned_delete_vhost(vhost).await);
    /// Enable deletion protection
    POST "/api/vhosts/{vhost}/deletion/protection" [Administrator] Json Audited -> NoContent
        => call!(|api, vhost| api.set_deletion_protection(vhost, true).await);
    /// Disable deletion protection
    DELETE "/api/vhosts/{vhost}/deletion/protection" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost| api.set_deletion_protection(vhost, false).await);

    // Users
    /// List users
    GET "/api/users" [Administrator] Ignored AuditedRead -> List(User) => call!(|api| api.users());
    /// List users without permissions
    GET "/api/users/without-permissions" [Administrator] Ignored AuditedRead -> List(User)
        => call!(|api| api.users_without_permissions());
    /// Delete several users
    POST "/api/users/bulk-delete" [Administrator] Json(BulkDeleteRequest) Audited -> NoContent
        => call!(|api| api.bulk_delete().await);
    /// Get a user
    GET "/api/users/{user}" [Administrator] Ignored AuditedRead -> Object(User) => call!(|api, user| api.user(user));
    /// Create or update a user
    #[planned]
    PUT "/api/users/{user}" [Administrator] Json(UserRequest) Audited -> Upserted
        => call!(|api, user| api.planned_put_user(user).await);
    /// Delete a user
    #[planned]
    DELETE "/api/users/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, user| api.planned_delete_user(user).await);
    /// Change a user's password, and keep the old one valid for a time
    #[planned]
    POST "/api/warren/users/{user}/rotate-password" [Administrator] Json(PasswordRotationRequest) Audited -> NoContent
        => call!(|api, user| api.planned_rotate_password(user).await);
    /// List the old passwords that are still valid, and their use
    GET "/api/warren/old-passwords" [Administrator] Ignored Read -> List(OldPassword)
        => call!(|api| api.old_passwords().await);

    // Permissions
    /// List permissions
    GET "/api/permissions" [Administrator] Ignored Read -> List(Permission) => call!(|api| api.permissions());
    /// List the permissions in a vhost
    GET "/api/vhosts/{vhost}/permissions" [Administrator, Vhost] Ignored Read -> List(Permission)
        => call!(|api, vhost| api.permissions_of_vhost(vhost));
    /// List a user's permissions
    GET "/api/users/{user}/permissions" [Administrator] Ignored Read -> List(Permission)
        => call!(|api, user| api.permissions_of_user(user));
    /// Get a user's permissions in a vhost
    GET "/api/permissions/{vhost}/{user}" [Administrator] Ignored Read -> Object(Permission)
        => call!(|api, vhost, user| api.permission(vhost, user));
    /// Set a user's permissions in a vhost
    #[planned]
    PUT "/api/permissions/{vhost}/{user}" [Administrator] Json(PermissionRequest) Audited -> Upserted
        => call!(|api, vhost, user| api.planned_put_permission(vhost, user).await);
    /// Revoke a user's permissions in a vhost
    #[planned]
    DELETE "/api/permissions/{vhost}/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user| api.planned_delete_permission(vhost, user).await);
    /// List topic permissions
    GET "/api/topic-permissions" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api| api.topic_permissions(None, None));
    /// List the topic permissions in a vhost
    GET "/api/vhosts/{vhost}/topic-permissions" [Administrator, Vhost] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost| api.topic_permissions(Some(vhost), None));
    /// List a user's topic permissions
    GET "/api/users/{user}/topic-permissions" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, user| api.topic_permissions(None, Some(user)));
    /// List a user's topic permissions in a vhost
    GET "/api/topic-permissions/{vhost}/{user}" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost, user| api.topic_permission(vhost, user, None));
    /// Set a user's topic permissions
    #[planned]
    PUT "/api/topic-permissions/{vhost}/{user}" [Administrator] Json(TopicPermissionRequest) Audited -> Upserted
        => call!(|api, vhost, user| api.planned_put_topic_permission(vhost, user, None).await);
    /// Revoke a user's topic permissions in a vhost
    #[planned]
    DELETE "/api/topic-permissions/{vhost}/{user}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user| api.planned_delete_topic_permission(vhost, user, None).await);
    /// List a user's permissions on one topic exchange
    GET "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Ignored Read -> List(TopicPermission)
        => call!(|api, vhost, user, name| api.topic_permission(vhost, user, Some(name)));
    /// Set a user's permissions on one topic exchange
    #[planned]
    PUT "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Json(TopicPermissionRequest) Audited -> Upserted
        => call!(|api, vhost, user, name| api.planned_put_topic_permission(vhost, user, Some(name)).await);
    /// Revoke a user's permissions on one topic exchange
    #[planned]
    DELETE "/api/topic-permissions/{vhost}/{user}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, user, name| api.planned_delete_topic_permission(vhost, user, Some(name)).await);
    /// Get what the caller may do with some queue or exchange
    GET "/api/warren/access" [Management] Ignored Read -> Object(OwnAccess) => call!(|api| Ok(api.own_access()));
    /// Get what the caller may do with a queue
    GET "/api/warren/access/queues/{vhost}/{queue}" [Management, Vhost] Ignored Read -> Object(OwnAccess)
        => call!(|api, vhost, queue| Ok(api.own_queue_access(vhost, queue).await));
    /// Get what the caller may do with an exchange
    GET "/api/warren/access/exchanges/{vhost}/{exchange}" [Management, Vhost] Ignored Read -> Object(OwnAccess)
        => call!(|api, vhost, exchange| Ok(api.own_exchange_access(vhost, exchange).await));
    /// Count the queues and exchanges that the pattern of a permission or a policy matches
    POST "/api/warren/matches/{vhost}" [Management, Vhost] Json(MatchRequest) Read -> Object(MatchResult)
        => call!(|api, vhost| api.match_pattern(vhost).await);

    // Limits
    /// Count the queues, connections and channels of each vhost and user
    GET "/api/warren/limit-usage" [Management] Ignored Read -> Object(LimitUsage)
        => call!(|api| api.limit_usage().await);
    /// List vhost limits
    GET "/api/vhost-limits" [Management] Ignored Read -> List(VhostLimits)
        => call!(|api| api.vhost_limits(None));
    /// List the limits of a vhost
    GET "/api/vhost-limits/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(VhostLimits)
        => call!(|api, vhost| api.vhost_limits(Some(vhost)));
    /// Set a vhost limit
    #[planned]
    PUT "/api/vhost-limits/{vhost}/{name}" [Administrator] Json(LimitRequest) Audited -> NoContent
        => call!(|api, vhost, name| api.planned_vhost_limit(vhost, name, true).await);
    /// Remove a vhost limit
    #[planned]
    DELETE "/api/vhost-limits/{vhost}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.planned_vhost_limit(vhost, name, false).await);
    /// List user limits
    GET "/api/user-limits" [Administrator] Ignored Read -> List(UserLimits)
        => call!(|api| api.user_limits(None));
    /// List the limits of a user
    GET "/api/user-limits/{user}" [SelfOrMonitoring] Ignored Read -> List(UserLimits)
        => call!(|api, user| api.user_limits(Some(user)));
    /// Set a user limit
    #[planned]
    PUT "/api/user-limits/{user}/{name}" [Administrator] Json(LimitRequest) Audited -> NoContent
        => call!(|api, user, name| api.planned_user_limit(user, name, true).await);
    /// Remove a user limit
    #[planned]
    DELETE "/api/user-limits/{user}/{name}" [Administrator] Ignored Audited -> NoContent
        => call!(|api, user, name| api.planned_user_limit(user, name, false).await);

    // Policies
    /// List policies
    GET "/api/policies" [Management] Ignored Read -> List(Policy) => call!(|api| api.policies(None, false));
    /// List the policies in a vhost
    GET "/api/policies/{vhost}" [Management, Vhost] Ignored Read ?MATCHING -> List(Policy)
        => call!(|api, vhost| api.vhost_policies(vhost));
    /// Get a policy
    GET "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Policy)
        => call!(|api, vhost, name| api.policy(vhost, name, false));
    /// Create or update a policy
    #[planned]
    PUT "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Json(PolicyRequest) Audited ?REPORT
        -> UpsertedOrObject(Preview) => call!(|api, vhost, name| api.put_policy(vhost, name, false).await);
    /// Delete a policy
    #[planned]
    DELETE "/api/policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited ?REPORT
        -> ObjectOrEmpty(Preview) => call!(|api, vhost, name| api.delete_policy(vhost, name, false).await);
    /// List operator policies
    GET "/api/operator-policies" [Management] Ignored Read -> List(Policy)
        => call!(|api| api.policies(None, true));
    /// List the operator policies in a vhost
    GET "/api/operator-policies/{vhost}" [Management, Vhost] Ignored Read -> List(Policy)
        => call!(|api, vhost| api.policies(Some(vhost), true));
    /// Get an operator policy
    GET "/api/operator-policies/{vhost}/{name}" [Policymaker, Vhost] Ignored Read -> Object(Policy)
        => call!(|api, vhost, name| api.policy(vhost, name, true));
    /// Create or update an operator policy
    #[planned]
    PUT "/api/operator-policies/{vhost}/{name}" [Administrator, Vhost] Json(PolicyRequest) Audited ?REPORT
        -> UpsertedOrObject(Preview) => call!(|api, vhost, name| api.put_policy(vhost, name, true).await);
    /// Delete an operator policy
    #[planned]
    DELETE "/api/operator-policies/{vhost}/{name}" [Administrator, Vhost] Ignored Audited ?REPORT
        -> ObjectOrEmpty(Preview) => call!(|api, vhost, name| api.delete_policy(vhost, name, true).await);

    // Parameters. The handlers reserve the component `vhost-limits` for administrators.
    /// List runtime parameters
    GET "/api/parameters" [Policymaker] Ignored AuditedRead -> List(Parameter)
        => call!(|api| api.parameters(None, None));
    /// List a component's parameters
    GET "/api/parameters/{component}" [Policymaker] Ignored AuditedRead -> List(Parameter)
        => call!(|api, component| api.parameters(Some(component), None));
    /// List a component's parameters in a vhost
    GET "/api/parameters/{component}/{vhost}" [Policymaker, Vhost] Ignored AuditedRead -> List(Parameter)
        => call!(|api, component, vhost| api.parameters(Some(component), Some(vhost)));
    /// Get a parameter
    GET "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Ignored AuditedRead -> Object(Parameter)
        => call!(|api, component, vhost, name| api.parameter(component, vhost, name));
    /// Set a parameter
    #[planned]
    PUT "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Json(ParameterRequest) Audited -> Upserted
        => call!(|api, component, vhost, name| api.planned_put_parameter(component, vhost, name).await);
    /// Delete a parameter
    #[planned]
    DELETE "/api/parameters/{component}/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, component, vhost, name| api.planned_delete_parameter(component, vhost, name).await);
    /// List global parameters
    GET "/api/global-parameters" [Policymaker] Ignored Read -> List(GlobalParameter)
        => call!(|api| api.global_parameters());
    /// Get a global parameter
    GET "/api/global-parameters/{name}" [Policymaker] Ignored Read -> Object(GlobalParameter)
        => call!(|api, name| api.global_parameter(name).await);
    /// Set a global parameter
    #[planned]
    PUT "/api/global-parameters/{name}" [Policymaker] Json(ParameterRequest) Audited -> Upserted
        => call!(|api, name| api.planned_put_global_parameter(name).await);
    /// Delete a global parameter
    #[planned]
    DELETE "/api/global-parameters/{name}" [Policymaker] Ignored Audited -> NoContent
        => call!(|api, name| api.planned_delete_global_parameter(name).await);
};
