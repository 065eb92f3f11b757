//! The routes for shovels, federation, definitions, backups and migration, and for compatibility with tools.

use warren_api::*;

use crate::api::{features, tools};
use crate::response::reply::Reply;
use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    // Shovels and federation
    /// List the status of shovels
    GET "/api/shovels" [Monitoring] Ignored Read -> List(Shovel) => call!(|api| api.shovels(None).await);
    /// List the status of the shovels in a vhost
    GET "/api/shovels/{vhost}" [Monitoring, VhostOrMonitoring] Ignored Read -> List(Shovel)
        => call!(|api, vhost| api.shovels(Some(vhost)).await);
    /// Get a shovel's definition
    GET "/api/shovels/vhost/{vhost}/{name}" [Monitoring, Vhost] Ignored Read -> Object(Parameter)
        => call!(|api, vhost, name| api.shovel(vhost, name));
    /// Delete a shovel
    #[planned]
    DELETE "/api/shovels/vhost/{vhost}/{name}" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.planned_delete_shovel(vhost, name).await);
    /// Restart a shovel
    DELETE "/api/shovels/vhost/{vhost}/{name}/restart" [Policymaker, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name| api.restart_shovel(vhost, name).await);
    /// List federation links
    GET "/api/federation-links" [Monitoring] Ignored Read -> List(FederationLink)
        => call!(|api| api.federation_links(None).await);
    /// List the federation links that are not running
    GET "/api/federation-links/state/down" [Monitoring] Ignored Read -> List(FederationLink)
        => call!(|api| api.federation_links_down(None).await);
    /// List the federation links in a vhost
    GET "/api/federation-links/{vhost}" [Monitoring, VhostOrMonitoring] Ignored Read -> List(FederationLink)
        => call!(|api, vhost| api.federation_links(Some(vhost)).await);
    /// List a vhost's federation links that are not running
    GET "/api/federation-links/{vhost}/state/down" [Monitoring, VhostOrMonitoring] Ignored Read -> List(FederationLink)
        => call!(|api, vhost| api.federation_links_down(Some(vhost)).await);
    // The node is ignored, because the link may have moved since it was listed.
    /// Restart a federation link
    DELETE "/api/federation-links/vhost/{vhost}/{id}/{node}/restart" [Policymaker, Vhost] Ignored Audited
        -> NoContent => call!(|api, vhost, id| api.restart_federation_link(vhost, id).await);

    // Definitions, backups and migration
    /// Export definitions
    GET "/api/definitions" | "/api/all-configuration" [Administrator] Ignored AuditedRead ?EXPORT -> Object(Definitions)
        => call!(|api| api.definitions(None));
    /// Import definitions
    #[planned]
    POST "/api/definitions" | "/api/all-configuration"
        [Administrator] Definitions(ImportRequest) AuditedUnlessDryRun ?IMPORT -> ObjectOrEmpty(ImportResult)
        => call!(|api| api.import(None).await);
    /// Export a vhost's definitions
    GET "/api/definitions/{vhost}" | "/api/all-configuration/{vhost}" [Administrator, Vhost] Ignored AuditedRead ?EXPORT
        -> Object(Definitions) => call!(|api, vhost| api.definitions(Some(vhost)));
    /// Import definitions into a vhost
    #[planned]
    POST "/api/definitions/{vhost}" | "/api/all-configuration/{vhost}"
        [Administrator, Vhost] Definitions(ImportRequest) AuditedUnlessDryRun ?IMPORT
        -> ObjectOrEmpty(ImportResult) => call!(|api, vhost| api.import(Some(vhost)).await);
    /// Compare definitions with the cluster
    POST "/api/warren/diff/definitions" [Administrator] Definitions(ImportRequest) Read ?DIFF
        -> Object(DefinitionsDiff) => call!(|api| api.diff_definitions(None).await);
    /// Compare definitions with a vhost
    POST "/api/warren/diff/definitions/{vhost}" [Administrator, Vhost] Definitions(ImportRequest) Read ?DIFF_VHOST
        -> Object(DefinitionsDiff) => call!(|api, vhost| api.diff_definitions(Some(vhost)).await);
    /// Make the cluster match definitions
    #[planned]
    POST "/api/warren/apply/definitions" [Administrator] Definitions(ImportRequest) AuditedUnlessDryRun ?APPLY
        -> Object(DefinitionsDiff) => call!(|api| api.apply_definitions(None).await);
    /// Make a vhost match definitions
    #[planned]
    POST "/api/warren/apply/definitions/{vhost}" [Administrator, Vhost] Definitions(ImportRequest) AuditedUnlessDryRun
        ?APPLY_VHOST -> Object(DefinitionsDiff) => call!(|api, vhost| api.apply_definitions(Some(vhost)).await);
    /// Start a backup
    POST "/api/warren/backups" [AdministratorReadingAll] Json Operational -> Object(Backup)
        => call!(|api| api.begin_backup().await);
    /// End a backup
    DELETE "/api/warren/backups/{id}" [Administrator] Ignored Operational ?END_BACKUP -> NoContent
        => call!(|api, id| api.end_backup(id).await);
    /// Download a backup's catalogue
    GET "/api/warren/backups/{id}/catalogue" [AdministratorReadingAll] Ignored AuditedRead -> Object(BackupPart)
        => call!(|api, id| api.backup_catalogue(id));
    /// Download a part of a shard; parts are numbered from 1
    GET "/api/warren/backups/{id}/{shard}/{part}" [AdministratorReadingAll] Ignored AuditedRead -> Object(BackupPart)
        => call!(|api, id, shard, part| api.backup_part(id, shard, part).await);
    /// Remove deleted data from all disks; repeat the request with the same hexadecimal ID for its progress
    POST "/api/warren/compactions/{id}" [Administrator] Json Operational -> List(NodeCompaction)
        => call!(|api, id| api.compact(id).await);
    /// Get the migration in progress
    GET "/api/warren/migration" [Administrator] Ignored Read ?MIGRATION -> Object(Migration)
        => call!(|api| api.migration().await);
    /// Start a migration
    PUT "/api/warren/migration" [AdministratorOfAll] Json(StartMigrationRequest) Audited -> Created
        => call!(|api| api.begin_migration().await);
    /// Update the migration
    POST "/api/warren/migration" [AdministratorOfAll] Json(UpdateMigrationRequest) Audited -> NoContent
        => call!(|api| api.update_migration().await);
    /// Compare queues' settings with those on the old broker
    POST "/api/warren/migration/check" [Administrator] Definitions(MigrationCheckRequest) Read -> Object(MigrationCheck)
        => call!(|api| api.check_migration().await);
    /// End the migration
    #[planned]
    DELETE "/api/warren/migration" [AdministratorOfAll] Ignored Audited -> NoContent
        => call!(|api| api.end_migration().await);

    // Routes that RabbitMQ's tools expect, and that have no effect in Warren
    /// List feature flags
    GET "/api/feature-flags" [Management] Ignored Read -> List(FeatureFlag)
        => call!(|_| Ok(features::flags()));
    /// Enable a feature flag; has no effect
    PUT "/api/feature-flags/{name}/enable" [Administrator] Json Read -> NoContent
        => call!(|_, name| features::enable(name));
    /// List deprecated features
    GET "/api/deprecated-features" [Management] Ignored Read -> List(DeprecatedFeature)
        => call!(|api| Ok(api.deprecated_features(false)));
    /// List the deprecated features in use
    GET "/api/deprecated-features/used" [Management] Ignored Read -> List(DeprecatedFeature)
        => call!(|api| Ok(api.deprecated_features(true)));
    /// List UI extensions; always empty
    GET "/api/extensions" [Management] Ignored Read -> List(Table) => call!(|_| Ok(Reply::List(Vec::new())));
    /// Change a queue's replicas; always 405, because Warren places replicas itself
    POST | DELETE "/api/queues/quorum/replicas/on/{node}/grow"
        | "/api/queues/quorum/replicas/on/{node}/shrink" | "/api/queues/quorum/{vhost}/{queue}/replicas/add"
        | "/api/queues/quorum/{vhost}/{queue}/replicas/delete" [Administrator] Ignored Read -> Refused
        => call!(|_| Err(tools::replica_changes_disabled_error()));
    /// Start a vhost or rebalance leaders; has no effect
    POST "/api/vhosts/{vhost}/start/{node}" | "/api/rebalance/queues" [Administrator] Json Read -> NoContent
        => call!(|_| Ok(Reply::NoContent));
    /// Reset statistics; has no effect
    DELETE "/api/reset" [Administrator] Ignored Read -> NoContent => call!(|_| Ok(Reply::NoContent));
    /// Reset a node's statistics; has no effect
    DELETE "/api/reset/{node}" [Administrator] Ignored Read -> NoContent
        => call!(|api, node| api.reset_statistics(node));
};
