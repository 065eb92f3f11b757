//! The routes for replication to a standby cluster.

use warren_api::*;

use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    /// Get the cluster's role and the state of its replication
    GET "/api/standby" [Monitoring] Ignored Read -> Object(StandbyStatus)
        => call!(|api| api.standby_status().await);
    /// Make a primary forget its standby
    #[planned]
    DELETE "/api/standby" [Administrator] Ignored Operational -> NoContent
        => call!(|api| api.standby_remove().await);
    /// Pairing, step 1: get the offer of a future standby
    POST "/api/standby/offer" [Administrator] Json(StandbyOfferRequest) Operational -> Object(StandbyToken)
        => call!(|api| api.standby_offer().await);
    /// Pairing, step 2: accept an offer on the primary
    POST "/api/standby/accept" [AdministratorReadingAll] Json(StandbyAcceptRequest) Operational -> Object(StandbyToken)
        => call!(|api| api.standby_accept().await);
    /// Pairing, step 3: discard this cluster's data and follow the primary that sent the acceptance
    #[planned]
    POST "/api/standby/follow" [AdministratorOfAll] Json(StandbyToken) Operational -> NoContent
        => call!(|api| api.standby_follow().await);
    /// Stop a former primary from serving, given the new primary's acceptance
    #[planned]
    POST "/api/standby/fence" [Administrator] Json(StandbyToken) Operational -> NoContent
        => call!(|api| api.standby_fence().await);
    /// Promote a standby
    #[planned]
    POST "/api/standby/promote" [Administrator] Json(StandbyPromoteRequest) Operational
        -> Object(StandbyStatus) => call!(|api| api.standby_promote().await);
    /// Abort a planned promotion
    #[planned]
    POST "/api/standby/abort" [Administrator] Json(StandbyAbortRequest) Operational -> NoContent
        => call!(|api| api.standby_abort().await);
    /// Release a held cluster, so that it serves clients and runs its links
    POST "/api/standby/release" [Administrator] Ignored Operational -> NoContent
        => call!(|api| api.standby_release().await);
    /// Compare a standby with its primary
    POST "/api/standby/verify" [Administrator] Json(StandbyVerifyRequest) Operational
        -> Object(StandbyVerification) => call!(|api| api.standby_verify().await);
    /// Download a page of a fenced cluster's unshipped messages, or of all messages of a held cluster
    GET "/api/standby/unshipped" [AdministratorReadingAll] Ignored Read ?UNSHIPPED -> Object(UnshippedPage)
        => call!(|api| api.unshipped().await);
    /// Append unshipped messages to their queues
    POST "/api/standby/replay" [Administrator] Replay(ReplayRequest) Audited -> Object(ReplayResult)
        => call!(|api| api.replay().await);
};
