//! The fake broker's histories. The queue `hello` and the deleted queue `gone` have one, and `full` takes no messages.

use std::sync::Arc;

use async_trait::async_trait;
use warren_broker::Principal;
use warren_broker::admin::{
    AdminError, BindingInfo, BrowsedMessage, DeletedQueue, Deletion, History, HistoryEntry, HistoryErased,
    HistoryFilter, HistoryListing, HistoryQuery, HistorySummary, Intervals, MessageState, RemovalCount,
    ReplayCursor, ReplayProgress, ReplayRequest, Restorable, Undeleted,
};
use warren_types::history::{Cause, HistoryLimits, RemovalReason};
use warren_types::parking::ParkCause;
use warren_types::{FieldTable, Message, Position, QueueHost, QueueId, QueueSpec, ShardId, UnixMillis};

use super::FakeBroker;

fn find(queue: &str) -> Result<(), AdminError> {
    match queue {
        "hello" | "gone" => Ok(()),
        "orphan" => Err(AdminError::Unavailable("no leader".to_owned())),
        _ => Err(AdminError::NotFound),
    }
}

fn describe(filter: &HistoryFilter) -> String {
    let HistoryFilter { since, until, reasons, search, .. } = filter;
    format!("{:?} {:?} {:x} {search:?}", since.map(|time| time.0), until.map(|time| time.0), reasons.0)
}

fn name(user: Option<&Principal>) -> &str {
    user.map(Principal::name).unwrap_or_default()
}

fn progress(is_full: bool) -> ReplayProgress {
    let next = (!is_full).then_some(ReplayCursor {
        source: QueueId(6),
        position: Some(Position(9)),
        destination: QueueId(7),
        selection: None,
    });
    ReplayProgress {
        replayed: 2,
        skipped: 1,
        oversized: 3,
        superseded: 8,
        missing: 4,
        lost: 1,
        duplicates: 6,
        operations: 2,
        complete_since: None,
        left: 7,
        is_full,
        next,
        until: UnixMillis(5),
    }
}

#[async_trait]
impl History for FakeBroker {
    async fn park(&self, _: &str, queue: &str, _: Vec<Message>, _: ParkCause) -> Result<(), AdminError> {
        find(queue)
    }

    fn history_limits(&self, _: &str, queue: &str) -> Result<Option<HistoryLimits>, AdminError> {
        find(queue).map(|()| Some(HistoryLimits { ttl_ms: 60_000, max_bytes: 1000 }))
    }

    async fn list_history(
        &self,
        _: &str,
        queue: &str,
        query: HistoryQuery,
    ) -> Result<HistoryListing, AdminError> {
        find(queue)?;
        let HistoryQuery { filter, from, count, body_max } = query;
        self.record_change(format!("look {} {from} {count} {body_max}", describe(&filter)));
        let message = BrowsedMessage {
            number: 4,
            state: MessageState::Ready,
            redelivered: false,
            message: Message { body: "job".into(), ..Message::default() },
            body_bytes: 3,
            due_at: None,
        };
        let entry = HistoryEntry {
            number: 11,
            queue: QueueId(6),
            message,
            cause: Cause { deliveries: 2, ..Cause::by_user(RemovalReason::Acked, "ann") },
            arrived_at: UnixMillis(100),
            removed_at: UnixMillis(200),
        };
        Ok(HistoryListing { entries: vec![entry], next: Some(12), searched: 3 })
    }

    async fn summarize_history(
        &self,
        _: &str,
        _: &str,
        intervals: Intervals,
    ) -> Result<HistorySummary, AdminError> {
        let count = |(interval, reason): (u64, _)| RemovalCount {
            time: UnixMillis(intervals.since.0.saturating_add(interval * intervals.interval_ms)),
            reason,
            messages: 2,
        };
        let removals = [
            (0, RemovalReason::Deleted),
            (0, RemovalReason::Moved),
            (0, RemovalReason::QueueDeleted),
            (1, RemovalReason::QueueDeleted),
        ];
        let removals = removals.map(count).into();
        Ok(HistorySummary {
            messages: 8,
            bytes: 24,
            oldest: Some(UnixMillis(200)),
            newest: None,
            last_purge: None,
            removals,
            limits: None,
        })
    }

    async fn erase_history(
        &self,
        user: Option<&Principal>,
        _: &str,
        queue: &str,
        filter: HistoryFilter,
        from: u64,
        dry_run: bool,
    ) -> Result<HistoryErased, AdminError> {
        find(queue)?;
        if !dry_run {
            self.record_change(format!("erase {} {queue} {} {from}", name(user), describe(&filter)));
        }
        Ok(HistoryErased { erased: 2, searched: 3, next: None })
    }

    async fn replay_history(
        &self,
        user: Option<&Principal>,
        _: &str,
        queue: &str,
        request: ReplayRequest,
    ) -> Result<ReplayProgress, AdminError> {
        find(queue)?;
        let ReplayRequest { filter, to, from, dry_run } = request;
        if !dry_run {
            let from = from.map(|cursor| cursor.to_string());
            self.record_change(format!(
                "replay {} {queue} {} {to:?} {from:?}",
                name(user),
                describe(&filter)
            ));
        }
        Ok(progress(to.as_deref() == Some("full")))
    }

    fn deleted_queues(&self, only: Option<&str>) -> Vec<Restorable> {
        let deleted = |(vhost, name, id): (&str, &str, u64)| {
            let spec = QueueSpec {
                id: QueueId(id),
                vhost: vhost.into(),
                name: name.into(),
                host: QueueHost::Shard(ShardId(1)),
                durable: true,
                exclusive: None,
                auto_delete: false,
                arguments: FieldTable::default().into(),
            };
            let deletion =
                Deletion { user: "ann".to_owned(), time: UnixMillis(1), limits: None, keeps_parked: false };
            let queue = Arc::new(DeletedQueue { spec: Arc::new(spec), bindings: Vec::new(), deletion });
            Restorable { queue, until: UnixMillis(2) }
        };
        let all = [("/", "gone", 20), ("other", "secret", 21)].into_iter();
        all.filter(|(vhost, ..)| only.is_none_or(|only| only == *vhost)).map(deleted).collect()
    }

    async fn undelete_queue(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        from: Option<ReplayCursor>,
    ) -> Result<Undeleted, AdminError> {
        find(queue)?;
        self.record_change(format!("undelete {} {queue} {:?} {from:?}", name(user), id.map(|id| id.0)));
        let lost = BindingInfo {
            vhost: vhost.to_owned(),
            source: "logs".to_owned(),
            destination: queue.to_owned(),
            to_queue: true,
            routing_key: "k".to_owned(),
            arguments: FieldTable::default(),
        };
        let (deleted, messages) = (QueueId(20), progress(false));
        Ok(Undeleted { deleted, created: true, bindings: 1, lost_bindings: vec![lost], messages })
    }
}
