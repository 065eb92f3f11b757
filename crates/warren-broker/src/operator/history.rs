//! Lists, replays and erases histories by querying the nodes that serve a name's current and deleted queues.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use warren_catalogue::{Access, Resource, is_stream, no_queue};
use warren_message::{Lineage, Properties, with_header};
use warren_proto::operate::history::{
    EraseHistory, HistoryReply, HistoryRequest, ListHistory, ParkMessages, SummarizeHistory,
};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::history::HistoryLimits;
use warren_types::parking::{ParkCause, ParkCauses};
use warren_types::{AmqpError, Feature, Message, QueueId, QueueSpec, ReplyCode, UnixMillis};

use super::Operator;
use super::admin::{
    AdminError, DeletedQueue, HistoryErased, HistoryFilter, HistoryListing, HistoryQuery, HistorySummary,
    Intervals, RemovalCount, ReplayCursor, ReplayProgress, ReplayRequest, Restorable, Undeleted,
};
use super::clients::check_not_locked;
use super::messages::unexpected;
use crate::access::{Principal, resource_check};
use crate::clock;
use crate::queues::internal::check_not_internal;

/// Maximum number of a name's queues that are asked at a time.
const CONCURRENT_REQUESTS: usize = 8;
/// How often a request is sent before its failure is reported, and the pause in between. Every request about a history
/// is safe to repeat, so a failover need not interrupt the caller.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The size at which a request to park messages is full.
const PARK_BYTES: usize = 1 << 20;
const PARK_MESSAGES: usize = 4096;

/// How a replay changes the size of its virtual host.
#[derive(Clone, Copy)]
pub(super) enum Growth {
    /// It is a dry run.
    None,
    /// It ends the parking of the messages that it has copied. These may be what has filled `max-bytes`.
    Temporary,
    /// It adds copies.
    Lasting,
}

/// The caller must have checked the user's read permission on the queue.
///
/// A name stands for the queue that has it now and for the deleted ones that had it. Every method fails with
/// [`AdminError::NotFound`] if there is none. A queue without a history has only its parked messages.
impl Operator {
    /// Returns the limits of the newest queue with this name, or `None` if it keeps no history.
    pub fn history_limits(&self, vhost: &str, queue: &str) -> Result<Option<HistoryLimits>, AdminError> {
        let newest = self.queues_named(vhost, queue)?.pop();
        Ok(newest.and_then(|spec| self.broker.catalogue().read().history_limits(spec.id)))
    }

    /// Lists entries in the order of their removal. A page may be empty although `next` is set.
    pub fn list_history<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        query: HistoryQuery,
    ) -> BoxFuture<'a, Result<HistoryListing, AdminError>> {
        Box::pin(async move {
            let HistoryQuery { filter, from, count, body_max } = query;
            self.check_filter(&filter)?;
            let request = |queue| {
                HistoryRequest::List(ListHistory { queue, filter: filter.clone(), from, count, body_max })
            };
            let mut all = HistoryListing::default();
            for source in self.sources(vhost, queue).await? {
                let HistoryReply::Listed(listing) =
                    self.ask_about_history(&source, request(source.id)).await?
                else {
                    return Err(wrong_reply());
                };
                all = merge_listings(all, listing, count as usize);
            }
            Ok(all)
        })
    }

    /// Returns the history's size, and counts its entries by time and reason.
    pub fn summarize_history<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        intervals: Intervals,
    ) -> BoxFuture<'a, Result<HistorySummary, AdminError>> {
        Box::pin(async move {
            let Intervals { since, interval_ms, count: intervals } = intervals;
            let request = |queue| {
                HistoryRequest::Summarize(SummarizeHistory {
                    queue,
                    since,
                    interval_ms,
                    intervals,
                    omits_parked: false,
                })
            };
            let (mut all, mut removals) = (HistorySummary::default(), BTreeMap::new());
            for reply in self.ask_all(self.sources(vhost, queue).await?, request).await? {
                let HistoryReply::Summary(summary) = reply else { return Err(wrong_reply()) };
                (all.messages, all.bytes) = (all.messages + summary.messages, all.bytes + summary.bytes);
                all.oldest = all.oldest.into_iter().chain(summary.oldest).min();
                all.newest = all.newest.max(summary.newest);
                all.last_purge = all.last_purge.max(summary.last_purge);
                for RemovalCount { time, reason, messages } in summary.removals {
                    *removals.entry((time, reason)).or_default() += messages;
                }
            }
            let count = |((time, reason), messages)| RemovalCount { time, reason, messages };
            Ok(HistorySummary { removals: removals.into_iter().map(count).collect(), ..all })
        })
    }

    /// Permanently removes entries from number `from`, or only counts them. The user needs configure permission on the
    /// queue; `None` is a local operator. The caller repeats the request with `next`.
    pub fn erase_history<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        filter: HistoryFilter,
        from: u64,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<HistoryErased, AdminError>> {
        Box::pin(async move {
            self.require(user, vhost, Access::Configure, Resource::Queue(queue)).await?;
            self.broker.check_admitting()?;
            self.check_filter(&filter)?;
            let request =
                |queue| HistoryRequest::Erase(EraseHistory { queue, filter: filter.clone(), from, dry_run });
            let mut all = HistoryErased::default();
            for source in self.sources(vhost, queue).await? {
                let HistoryReply::Erased(erased) =
                    self.ask_about_history(&source, request(source.id)).await?
                else {
                    return Err(wrong_reply());
                };
                (all.erased, all.searched) = (all.erased + erased.erased, all.searched + erased.searched);
                // The numbers of a name's queues can overlap, so an erasure continues from the lowest. A dry run would then
                // count the later queues' entries again.
                all.next = all.next.into_iter().chain(erased.next).min();
                if dry_run && all.next.is_some() {
                    break;
                }
            }
            Ok(all)
        })
    }

    /// Replays entries. The user needs write permission on the default exchange. Only an impersonator or an
    /// administrator may replay another user's `user_id` to another queue.
    ///
    /// A message is no longer parked once a durable destination has stored it, if that has the same name or the filter selects
    /// only parked messages.
    pub fn replay_history<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        request: ReplayRequest,
    ) -> BoxFuture<'a, Result<ReplayProgress, AdminError>> {
        Box::pin(async move {
            self.require(user, vhost, Access::Write, Resource::Exchange("")).await?;
            let sources = self.sources(vhost, queue).await?;
            self.check_filter(&request.filter)?;
            let destination = match &request.to {
            Some(name) => self.find(vhost, name).map_err(|_| no_queue(vhost, name))?,
            None => self.find(vhost, queue).map_err(|_| {
                refused(format!("queue '{queue}' in vhost '{vhost}' has been deleted; undelete it, or replay to another queue"))
            })?,
        };
            // The queue itself has accepted each `user_id` before.
            let restricted =
                user.filter(|user| *destination.name != *queue && !self.may_replay_any_user_id(user));
            let user_id = restricted.map(Principal::name);
            self.replay_to(&destination, sources, request, user_id).await
        })
    }

    /// Parks messages in a durable queue's history, and waits until that is committed. It checks no permission, so only the
    /// broker's own components may call it. A repeated call parks the messages again.
    pub fn park<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        messages: Vec<Message>,
        cause: ParkCause,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, queue)?;
            self.broker.check_admitting()?;
            self.check_parking_enabled()?;
            if !self.broker.catalogue().read().parks(&spec) {
                return Err(refused(format!(
                    "queue '{queue}' in vhost '{vhost}' cannot park messages; only durable classic and quorum queues can"
                )));
            }
            if let Some(reason) =
                self.alarm_on(&spec).or_else(|| self.quota_on(&spec).filter(|_| !cause.is_evictable()))
            {
                return Err(AdminError::Unavailable(format!(
                    "cannot park messages while publishers are blocked: {reason}"
                )));
            }
            let mut rest = messages.into_iter().peekable();
            while rest.peek().is_some() {
                let (mut messages, mut bytes) = (Vec::new(), 0);
                while let Some(mut message) =
                    rest.next_if(|_| bytes < PARK_BYTES && messages.len() < PARK_MESSAGES)
                {
                    Lineage::remove_forged(&mut message.properties);
                    // Another broker may deliver the header, which every other way into a queue removes.
                    if Properties::new(&message.properties).header("BCC").is_some() {
                        message.properties = with_header(&message.properties, "BCC", None);
                    }
                    bytes += message.size();
                    messages.push(message);
                }
                let request = HistoryRequest::Park(ParkMessages { queue: spec.id, cause, messages });
                if self.ask_about_history(&spec, request).await? != HistoryReply::Parked {
                    return Err(wrong_reply());
                }
            }
            Ok(())
        })
    }

    /// Returns the deleted queues that can be restored, most recent deletion first.
    pub fn deleted_queues(&self, vhost: Option<&str>) -> Vec<Restorable> {
        let mut found = self.restorable(clock::now(), |spec| vhost.is_none_or(|vhost| *spec.vhost == *vhost));
        found.sort_by_key(|Restorable { queue, .. }| Reverse((queue.deletion.time, queue.spec.id)));
        found
    }

    /// Restores the deleted queue with this `id`, or the last one with this name. The user needs the permissions to
    /// declare it, to bind it and to replay to it.
    pub fn undelete_queue<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        id: Option<QueueId>,
        from: Option<ReplayCursor>,
    ) -> BoxFuture<'a, Result<Undeleted, AdminError>> {
        Box::pin(async move {
            let deleted = self.find_deleted(user, vhost, queue, id, from).await?;
            self.undelete(&deleted, from).await
        })
    }

    /// Returns the queue that [`Self::undelete_queue`] would restore, if the user may do that.
    pub fn find_deleted<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        id: Option<QueueId>,
        from: Option<ReplayCursor>,
    ) -> BoxFuture<'a, Result<Arc<DeletedQueue>, AdminError>> {
        Box::pin(async move {
            let is_meant = |spec: &QueueSpec| {
                *spec.name == *queue && *spec.vhost == *vhost && id.is_none_or(|id| spec.id == id)
            };
            // A restoration that has begun keeps the queue from expiring.
            let now =
                if from.is_some_and(|from| from.selection.is_some()) { UnixMillis(0) } else { clock::now() };
            let deleted = match self.restorable(now, is_meant).pop() {
                Some(restorable) => restorable.queue,
                None => self.last_with_parked(is_meant).await?,
            };
            self.authorize_undelete(user, &deleted).await?;
            Ok(deleted)
        })
    }
}

impl Operator {
    /// Returns the wanted deleted queues that have not expired at `now`, in the order of their declaration.
    fn restorable(&self, now: UnixMillis, is_wanted: impl Fn(&QueueSpec) -> bool) -> Vec<Restorable> {
        let catalogue = self.broker.catalogue();
        let wanted: Vec<_> =
            catalogue.read().deleted_queues().filter(|deleted| is_wanted(&deleted.spec)).cloned().collect();
        // Matching policies takes time, so the lock is released in between.
        let with_expiry =
            |queue: Arc<DeletedQueue>| Restorable { until: catalogue.read().restorable_until(&queue), queue };
        wanted.into_iter().map(with_expiry).filter(|restorable| restorable.until > now).collect()
    }

    /// Returns the last of the wanted deleted queues that has parked messages. They need a queue to return to.
    async fn last_with_parked(
        &self,
        is_wanted: impl Fn(&QueueSpec) -> bool,
    ) -> Result<Arc<DeletedQueue>, AdminError> {
        let wanted: Vec<_> = self
            .broker
            .catalogue()
            .read()
            .deleted_queues()
            .filter(|deleted| is_wanted(&deleted.spec))
            .cloned()
            .collect();
        for deleted in wanted.into_iter().rev() {
            let filter = HistoryFilter { parked: Some(ParkCauses::ALL), ..HistoryFilter::default() };
            let list = ListHistory { queue: deleted.spec.id, filter, from: 0, count: 1, body_max: 0 };
            let reply = self.ask_about_history(&deleted.spec, HistoryRequest::List(list)).await?;
            if matches!(reply, HistoryReply::Listed(listing) if !listing.entries.is_empty()) {
                return Ok(deleted);
            }
        }
        Err(AdminError::NotFound)
    }

    fn check_parking_enabled(&self) -> Result<(), AdminError> {
        let catalogue = self.broker.catalogue().read();
        catalogue
            .require(Feature::Parking)
            .map_err(|awaiting| refused(format!("no message is parked until {awaiting}")))
    }

    /// Release 0.4.0 would ignore the condition for parked messages, and select too much.
    fn check_filter(&self, filter: &HistoryFilter) -> Result<(), AdminError> {
        if filter.parked.is_some() { self.check_parking_enabled() } else { Ok(()) }
    }

    /// Publishing needs the tag `impersonator`, but an administrator can grant themselves that.
    pub(super) fn may_replay_any_user_id(&self, user: &Principal) -> bool {
        let catalogue = self.broker.catalogue().read();
        let stored = catalogue.user(user.name()).filter(|_| user.is_internal());
        let tags = stored.map_or_else(|| user.tags(), |stored| stored.tags.to_vec());
        user.may_impersonate(&catalogue) || tags.iter().any(|tag| tag == "administrator")
    }

    /// Checks a permission. Without a `user`, the caller is a local operator and has all of them.
    pub(super) async fn require(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        access: Access,
        resource: Resource<'_>,
    ) -> Result<(), AdminError> {
        let Some(user) = user else { return Ok(()) };
        Ok(self.broker.authenticator.authorize(user, &resource_check(vhost, access, resource)).await?)
    }

    pub(super) fn check_replayable(&self, destination: &QueueSpec, growth: Growth) -> Result<(), AdminError> {
        let QueueSpec { vhost, name, .. } = destination;
        check_not_locked(destination)?;
        check_not_internal(vhost, name)?;
        self.broker.check_admitting()?;
        if is_stream(&destination.arguments) {
            return Err(refused(format!(
                "queue '{name}' in vhost '{vhost}' is a stream; messages can be replayed only to a queue"
            )));
        }
        let reason = match growth {
            Growth::None => None,
            Growth::Temporary => self.alarm_on(destination),
            Growth::Lasting => self.alarm_on(destination).or_else(|| self.quota_on(destination)),
        };
        match reason {
            Some(reason) => {
                Err(AdminError::Unavailable(format!("cannot replay while publishers are blocked: {reason}")))
            }
            None => Ok(()),
        }
    }

    /// Returns the alarm that blocks publishes to a queue, if there is one.
    fn alarm_on(&self, queue: &QueueSpec) -> Option<Arc<str>> {
        let blocked = self.broker.alarms.blocked()?;
        blocked.all_publishers.as_ref().or(blocked.hosts.get(&queue.host)).cloned()
    }

    /// Likewise for a limit of its virtual host.
    fn quota_on(&self, queue: &QueueSpec) -> Option<Arc<str>> {
        self.broker.quotas.get(&queue.vhost)?.blocking_reason()
    }

    /// Returns the current and the deleted queues with a name, oldest first.
    fn queues_named(&self, vhost: &str, name: &str) -> Result<Vec<Arc<QueueSpec>>, AdminError> {
        check_not_internal(vhost, name)?;
        let catalogue = self.broker.catalogue().read();
        let deleted = catalogue.deleted_queues().map(|deleted| &deleted.spec);
        let deleted = deleted.filter(|spec| *spec.name == *name && *spec.vhost == *vhost);
        let found: Vec<_> = deleted.chain(catalogue.queue(vhost, name)).cloned().collect();
        if found.is_empty() { Err(AdminError::NotFound) } else { Ok(found) }
    }

    /// Like [`Self::queues_named`], for the queues that may have entries.
    async fn sources(&self, vhost: &str, name: &str) -> Result<Vec<Arc<QueueSpec>>, AdminError> {
        if !self.broker.is_read_only() {
            self.broker.check_admitting()?;
            // With an older catalogue, an erasure would miss the name's newest queue and still succeed.
            self.broker.linearize().await?;
        }
        let mut sources = self.queues_named(vhost, name)?;
        let catalogue = self.broker.catalogue().read();
        sources.retain(|spec| catalogue.may_have_history(spec.id));
        Ok(sources)
    }

    pub(super) async fn ask_all(
        &self,
        sources: Vec<Arc<QueueSpec>>,
        request: impl Fn(QueueId) -> HistoryRequest,
    ) -> Result<Vec<HistoryReply>, AdminError> {
        let requests: Vec<_> =
            sources.iter().map(|source| self.ask_about_history(source, request(source.id))).collect();
        stream::iter(requests).buffered(CONCURRENT_REQUESTS).try_collect().await
    }

    pub(super) async fn ask_about_history(
        &self,
        source: &QueueSpec,
        request: HistoryRequest,
    ) -> Result<HistoryReply, AdminError> {
        let mut attempts = 1;
        loop {
            let reason =
                match self.broker.ask_server(source, OperatorRequest::History(request.clone())).await {
                    Ok(Reply::History(HistoryReply::Failed(reason)))
                    | Err(AdminError::Unavailable(reason)) => reason,
                    Ok(Reply::History(reply)) => return Ok(reply),
                    Ok(other) => return Err(unexpected(&other)),
                    Err(error) => return Err(error),
                };
            if attempts == ATTEMPTS {
                return Err(AdminError::Unavailable(reason));
            }
            attempts += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Merges the pages of two queues into one of at most `count` entries, except that it never separates equal numbers.
fn merge_listings(mut all: HistoryListing, other: HistoryListing, count: usize) -> HistoryListing {
    all.entries.extend(other.entries);
    all.entries.sort_by_key(|entry| entry.number);
    let last = all.entries.get(count.saturating_sub(1)).map(|entry| entry.number);
    let surplus =
        all.entries.iter().map(|entry| entry.number).find(|number| last.is_some_and(|last| *number > last));
    let next = [all.next, other.next, surplus].into_iter().flatten().min();
    all.entries.retain(|entry| next.is_none_or(|next| entry.number < next));
    HistoryListing { entries: all.entries, next, searched: all.searched + other.searched }
}

pub(super) fn refused(text: String) -> AdminError {
    AmqpError::new(ReplyCode::PreconditionFailed, text).into()
}

pub(super) fn wrong_reply() -> AdminError {
    AdminError::Unavailable("unexpected response from the queue's node".to_owned())
}
