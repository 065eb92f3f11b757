//! A careless operator. It takes one step at a time, and repeats each request through random nodes until it succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::sleep;
use warren_broker::admin::{
    self, AdminError, BindingInfo, Browse, BrowsedMessage, HistoryEntry, HistoryFilter, HistoryQuery, Purge,
    ReplayProgress, ReplayRequest,
};
use warren_types::history::{Reasons, RemovalReason};
use warren_types::{FieldTable, QueueId, UnixMillis};

use super::admin::RETRY_INTERVAL;
use super::ledger::{CUSTOMERS, Selection, customer_tag};
use super::policy::await_upgrade;
use super::{EXCHANGE, HistoryWorkload, QUEUE};
use crate::rng::Rng;

/// The other destinations of replays. They have no consumers and no limits.
const OTHER_QUEUES: [&str; 2] = ["history-copies-0", "history-copies-1"];
/// The number of entries beyond which the operator stops replaying to the queue itself, which can double them.
const MAX_ENTRIES: usize = 400;
/// How often the final check may fail before that counts. A message that has just expired is in neither listing.
const FINAL_ATTEMPTS: u32 = 20;
const FINAL_RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Operator {
    workload: HistoryWorkload,
    rng: Rng,
    /// The id that each name has now.
    ids: BTreeMap<&'static str, QueueId>,
}

impl Operator {
    pub(super) async fn run(workload: HistoryWorkload, rng: Rng) {
        await_upgrade(&workload.context).await;
        let mut operator = Self { workload: workload.clone(), rng, ids: BTreeMap::new() };
        operator.set_up().await;
        while !workload.must_stop() {
            let max_pause_ms = if workload.context.is_light { 500 } else { 2000 };
            sleep(Duration::from_millis(operator.rng.range(0, max_pause_ms))).await;
            match operator.rng.range(0, 10) {
                0 => operator.purge().await,
                1..3 => operator.erase().await,
                3..5 => operator.delete_and_undelete().await,
                5..7 => operator.replay(QUEUE).await,
                _ => operator.replay_to_other_queue().await,
            }
        }
        while !workload.context.controls.drain.load(Ordering::Relaxed) {
            sleep(RETRY_INTERVAL).await;
        }
        operator.check_outcome().await;
    }

    async fn set_up(&mut self) {
        self.declare(QUEUE, self.workload.settings.arguments()).await;
        let binding = BindingInfo {
            vhost: "/".to_owned(),
            source: EXCHANGE.to_owned(),
            destination: QUEUE.to_owned(),
            to_queue: true,
            routing_key: QUEUE.to_owned(),
            arguments: FieldTable::default(),
        };
        self.request("bind", |admin| async move { admin.bind(binding).await }).await;
        drop(tokio::spawn(self.workload.clone().run_publisher(self.rng.fork())));
        for _ in 0..self.rng.of([1, 2]) {
            drop(tokio::spawn(self.workload.clone().run_consumer(self.rng.fork())));
        }
    }

    async fn purge(&self) {
        self.workload.ledger().has_purged = true;
        let purge = |admin: Arc<admin::Operator>| async move {
            let mut purge = Purge::default();
            admin.purge_queue("/", QUEUE, &mut purge).await.map(|()| purge.messages)
        };
        let purged = self.request("purge", purge).await;
        self.workload.ledger().count("HistoryPurged", purged);
    }

    async fn erase(&mut self) {
        let entries = self.list().await;
        let Some(filter) = self.choose_filter(&entries) else { return };
        self.workload.context.trace.record(format_args!("erasing {filter:?}"));
        let mut next = Some(0);
        while let Some(from) = next {
            let filter = filter.clone();
            let erase = move |admin: Arc<admin::Operator>| async move {
                admin.erase_history(None, "/", QUEUE, filter, from, false).await
            };
            next = self.request("erase", erase).await.next;
        }
        self.workload.ledger().erased(&filter);
    }

    async fn replay_to_other_queue(&mut self) {
        let name = self.rng.of(OTHER_QUEUES);
        if !self.ids.contains_key(name) {
            self.declare(name, FieldTable::default()).await;
        }
        self.replay(name).await;
    }

    async fn replay(&mut self, to: &'static str) {
        let entries = self.list().await;
        let Some(filter) = self.choose_filter(&entries) else { return };
        if to == QUEUE && entries.len() > MAX_ENTRIES {
            return;
        }
        self.workload.context.trace.record(format_args!("replaying to {to}: {filter:?}"));
        // An impatient operator runs the command twice at the same time.
        let commands = self.rng.of([1, 1, 2]);
        let is_complete = join_all((0..commands).map(|_| self.run_replay(to, &filter))).await.contains(&true);
        let id = self.id(to);
        self.workload.ledger().replayed(
            id,
            Selection::Filter(filter),
            is_complete,
            commands > 1 && to == QUEUE,
        );
    }

    /// Returns whether the destination had space for every message.
    async fn run_replay(&self, to: &'static str, filter: &HistoryFilter) -> bool {
        let mut from = None;
        loop {
            let name = (to != QUEUE).then(|| to.to_owned());
            let request = ReplayRequest { filter: filter.clone(), to: name, from, dry_run: false };
            let replay = |admin: Arc<admin::Operator>| async move {
                admin.replay_history(None, "/", QUEUE, request).await
            };
            let progress = self.request("replay", replay).await;
            self.count_progress(if to == QUEUE { "HistoryReplayed" } else { "HistoryCopied" }, progress);
            self.workload.ledger().count("HistoryLost", progress.lost);
            from = progress.next;
            if from.is_none() {
                return !progress.is_full;
            }
        }
    }

    async fn delete_and_undelete(&mut self) {
        let id = self.id(QUEUE);
        self.workload.ledger().begin_deletion(id);
        self.request("delete", move |admin| async move {
            match find(&admin, QUEUE) {
                Ok(current) if current == id => admin.delete_queue("/", QUEUE, false, false).await,
                // An earlier attempt has deleted it.
                Ok(_) | Err(_) => Ok(()),
            }
        })
        .await;
        match self.rng.range(0, 5) {
            0 => self.erase().await,
            1 => self.replay_to_other_queue().await,
            2 => self.declare(QUEUE, self.workload.settings.arguments()).await,
            _ => sleep(Duration::from_millis(self.rng.of([0, 0, 200]))).await,
        }
        loop {
            let undelete = move |admin: Arc<admin::Operator>| async move {
                let undeleted = admin.undelete_queue(None, "/", QUEUE, Some(id), None).await?;
                Ok((undeleted.messages, find(&admin, QUEUE)?))
            };
            let (progress, restored) = self.request("undelete", undelete).await;
            self.count_progress("HistoryRestored", progress);
            if progress.next.is_none() {
                self.ids.insert(QUEUE, restored);
                return self.workload.ledger().undeleted(id, restored, !progress.is_full);
            }
        }
    }

    /// Reads the queues before the history, so that a message that is removed meanwhile is found at least once.
    async fn check_outcome(&mut self) {
        self.list().await;
        for attempt in 1..=FINAL_ATTEMPTS {
            let mut queued = Vec::new();
            for (name, id) in &self.ids {
                queued.extend(self.browse(name).await.into_iter().map(|message| (*id, message)));
            }
            let queued = self.workload.ledger().browsed(&queued);
            self.list().await;
            let problems = self.workload.ledger().find_problems(&queued);
            if problems.is_empty() {
                break;
            } else if attempt == FINAL_ATTEMPTS {
                problems
                    .iter()
                    .for_each(|text| self.workload.context.history.violation(format_args!("{text}")));
            }
            sleep(FINAL_RETRY_INTERVAL).await;
        }
        self.workload.ledger().is_finished = true;
    }

    /// Chooses a filter that ends before the latest removal, so that it selects only entries that have been listed.
    fn choose_filter(&mut self, entries: &[HistoryEntry]) -> Option<HistoryFilter> {
        let mut times = Vec::from_iter(entries.iter().map(|entry| entry.removed_at));
        times.sort_unstable();
        let until = UnixMillis(times.last()?.0 - 1);
        let since = times.iter().rev().nth(self.rng.of([10, 30, 100])).copied();
        let reason = entries.get(self.rng.index(entries.len()))?.cause.reason;
        let reasons = match self.rng.range(0, 4) {
            0 => Reasons::only(reason),
            1 => Reasons::only(reason).union(Reasons::only(RemovalReason::Acked)),
            _ => Reasons::ALL,
        };
        let search = self.rng.chance_permille(300).then(|| customer_tag(self.rng.index(CUSTOMERS)));
        Some(HistoryFilter {
            since,
            until: Some(until),
            reasons,
            search: search.unwrap_or_default().into(),
            ..HistoryFilter::default()
        })
    }

    /// Lists the whole history, and has the ledger check it.
    async fn list(&mut self) -> Vec<HistoryEntry> {
        let (mut entries, mut next, count) = (Vec::new(), Some(0), self.rng.of([25, 1000, 1000]));
        while let Some(from) = next {
            let query = HistoryQuery { filter: HistoryFilter::default(), from, count, body_max: u64::MAX };
            let list =
                |admin: Arc<admin::Operator>| async move { admin.list_history("/", QUEUE, query).await };
            let page = self.request("list", list).await;
            entries.extend(page.entries);
            next = page.next;
        }
        self.workload.ledger().listed(&entries);
        entries
    }

    async fn browse(&self, name: &'static str) -> Vec<BrowsedMessage> {
        let (mut messages, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            let browse = Browse {
                queue: self.id(name),
                from,
                from_time: None,
                count: 1000,
                search: Bytes::new(),
                ignore_case: false,
                body_max: u64::MAX,
                scheduled_only: false,
            };
            let page =
                self.request("browse", move |admin| async move { admin.look("/", name, browse).await }).await;
            messages.extend(page.messages);
            next = page.next;
        }
        messages
    }

    async fn declare(&mut self, name: &'static str, arguments: FieldTable) {
        let declare = move |admin: Arc<admin::Operator>| async move {
            admin.declare_queue("/", name, true, false, arguments).await?;
            find(&admin, name)
        };
        let id = self.request("declare", declare).await;
        self.ids.insert(name, id);
    }

    fn id(&self, name: &str) -> QueueId {
        self.ids.get(name).copied().unwrap_or(QueueId(0))
    }

    /// Repeats a request until it succeeds on a node whose catalogue is current.
    async fn request<T, F>(
        &self,
        what: &str,
        request: impl FnOnce(Arc<admin::Operator>) -> F + Clone + Send + 'static,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let (workload, is_change) = (self.workload.clone(), !matches!(what, "list" | "browse"));
        let synced = move |admin: Arc<admin::Operator>| async move {
            // After a change of its own, the node knows every queue that has had the name.
            admin.create_vhost("history", None).await?;
            workload.ledger().changes += usize::from(is_change);
            request(admin).await
        };
        let (response, failures) = self.workload.admin.retry(what, synced).await;
        self.workload.context.trace.record(format_args!("{QUEUE}: {what} succeeded"));
        let is_replay = matches!(what, "replay" | "undelete");
        self.workload
            .ledger()
            .count(if is_replay { "HistoryReplayRetries" } else { "HistoryRetries" }, failures);
        response
    }

    fn count_progress(&self, counter: &str, progress: ReplayProgress) {
        self.workload.context.trace.record(format_args!("{progress:?}"));
        let mut ledger = self.workload.ledger();
        ledger.count(counter, progress.replayed);
        ledger.count("HistorySkipped", progress.skipped);
        ledger.count("HistoryDuplicates", progress.duplicates);
        ledger.count("HistoryFullDestinations", progress.is_full.into());
    }
}

fn find(admin: &admin::Operator, name: &str) -> Result<QueueId, AdminError> {
    let specs = admin.queue_specs(Some("/"));
    specs.iter().find(|spec| *spec.name == *name).map(|spec| spec.id).ok_or(AdminError::NotFound)
}
