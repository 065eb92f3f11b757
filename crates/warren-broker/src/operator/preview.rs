//! Previews changes. The catalogue's lock is held only to take a draft, and everything whose cost grows with
//! the number of queues runs on a blocking thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;
use warren_catalogue::preview::{Backlogs, expired_entries_request};
use warren_catalogue::{Catalogue, VhostMetadata, store_default_scope};
use warren_proto::catalogue::Deletion;
use warren_proto::operate::history::{HistoryReply, HistoryRequest, HistorySummary};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::{AmqpError, QueueId, QueueSpec, UnixMillis};

use super::Operator;
use super::admin::{AdminError, Command, CountsTimeout, Effects, Explanation, PolicyInfo, Preview};
use crate::clock;
use crate::context::{Broker, ParkedMessages};

/// Each comparison takes a core and two copies of the catalogue's indexes.
static COMPARISONS: Semaphore = Semaphore::const_new(2);

/// Each history costs a request to its leader, so only this many are counted. The others stay unknown.
const HISTORIES_MAX: usize = 1000;
const CONCURRENT_REQUESTS: usize = 16;
const HISTORIES_TIMEOUT: Duration = Duration::from_secs(2);

/// No method changes anything.
impl Operator {
    /// Builds the command that sets these policies, for [`Self::preview`]. Of two with one name, the later wins.
    ///
    /// # Errors
    /// Returns a 406 error if a policy's `apply_to` is invalid.
    pub fn policy_command(&self, policies: Vec<PolicyInfo>) -> Result<Command, AdminError> {
        let mut records = BTreeMap::new();
        for policy in policies {
            let record = policy.into_record_for(&self.broker.catalogue().read())?;
            records.insert((record.vhost.clone(), record.operator, record.name.clone()), record);
        }
        Ok(Command::SetPolicies(records.into_values().collect()))
    }

    /// Builds the command of an unconditional [`Self::delete_queue`], for [`Self::preview`].
    pub fn deletion_command(&self, queue: QueueId) -> BoxFuture<'_, Command> {
        Box::pin(async move {
            Command::DeleteQueue {
                queue,
                deletion: self.broker.deletion(queue, ParkedMessages::Remove).await,
            }
        })
    }

    /// Builds the command of [`Self::prune_queue`], for [`Self::preview`].
    pub fn prune_command(&self, queue: &QueueSpec) -> Command {
        let kept = || Deletion { user: String::new(), time: clock::now(), limits: None, keeps_parked: true };
        Command::DeleteQueue {
            queue: queue.id,
            deletion: self.broker.catalogue().read().parks(queue).then(kept),
        }
    }

    /// Tries commands on a copy of this node's catalogue, and asks the leaders for the counts of the queues that may
    /// lose data. A leader that does not respond in time leaves its counts unknown.
    ///
    /// The node completes each command as it would before proposing it, for example with a new queue's default type.
    ///
    /// # Errors
    /// Returns the error of the first command that would be refused.
    pub fn preview(
        &self,
        commands: Vec<Command>,
        timeout: CountsTimeout,
    ) -> BoxFuture<'_, Result<Effects, AdminError>> {
        Box::pin(async move {
            let permit = COMPARISONS.acquire().await.map_err(|_| stopping())?;
            let broker = Arc::clone(&self.broker);
            let comparison = warren_raft::blocking(move || {
                // The thread keeps the permit even if the caller gives up.
                let _permit = permit;
                compare(&broker, commands).map(|preview| (preview.queues_at_risk(), preview))
            });
            let (queues, preview) = comparison.await.map_err(|_| stopping())??;
            let now = clock::now();
            let histories = preview.histories_at_risk().take(HISTORIES_MAX);
            let histories = histories.map(|(queue, ttl_ms)| (Arc::clone(queue), ttl_ms)).collect();
            let (counts, histories) =
                tokio::join!(self.counts_of(&queues, timeout), self.summaries(histories, now));
            let effects = warren_raft::blocking(move || {
                let losses = preview.losses(&Backlogs { now, counts, histories });
                Effects { preview, losses }
            });
            effects.await.map_err(|_| stopping())
        })
    }

    /// Counts the history entries of current or deleted queues, without their parked messages. Returns the number that
    /// the leaders have reported in time, and whether that includes every history that is known to exist.
    ///
    /// # Errors
    /// Returns an error if the node is stopping.
    pub fn count_history_entries(
        &self,
        mut queues: Vec<Arc<QueueSpec>>,
    ) -> BoxFuture<'_, Result<(u64, bool), AdminError>> {
        Box::pin(async move {
            let broker = Arc::clone(&self.broker);
            // Matching policies takes time, so the lock is released in between.
            let partition = warren_raft::blocking(move || -> (Vec<_>, Vec<_>) {
                let catalogue = broker.catalogue();
                queues.retain(|queue| catalogue.read().may_have_history(queue.id));
                queues.into_iter().partition(|queue| catalogue.read().history_limits(queue.id).is_some())
            });
            // The others may still have entries from a policy that they have lost.
            let (recording, others) = partition.await.map_err(|_| stopping())?;
            let asked = recording.iter().chain(&others).take(HISTORIES_MAX);
            let asked = asked.map(|queue| (Arc::clone(queue), u64::MAX)).collect();
            let summaries = self.summaries(asked, clock::now()).await;
            let is_complete = recording.iter().all(|queue| summaries.contains_key(&queue.id));
            Ok((summaries.values().map(|summary| summary.messages).sum(), is_complete))
        })
    }

    /// Explains a queue's settings. Returns `None` if the queue does not exist.
    pub fn explain_queue(&self, vhost: &str, name: &str) -> Option<Explanation> {
        let catalogue = self.broker.catalogue().read();
        Some(catalogue.explain_queue(catalogue.queue(vhost, name)?, self.broker.node_defaults()))
    }
}

impl Operator {
    /// Returns the summaries that arrive in time. Each queue comes with its history's new TTL.
    async fn summaries(
        &self,
        queues: Vec<(Arc<QueueSpec>, u64)>,
        now: UnixMillis,
    ) -> BTreeMap<QueueId, HistorySummary> {
        let requests: Vec<_> =
            queues.into_iter().map(|(queue, ttl_ms)| self.summary(queue, ttl_ms, now)).collect();
        let responses = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        let responses: Vec<_> = responses.take_until(tokio::time::sleep(HISTORIES_TIMEOUT)).collect().await;
        responses.into_iter().flatten().collect()
    }

    async fn summary(
        &self,
        queue: Arc<QueueSpec>,
        ttl_ms: u64,
        now: UnixMillis,
    ) -> Option<(QueueId, HistorySummary)> {
        let request = HistoryRequest::Summarize(expired_entries_request(queue.id, ttl_ms, now));
        match self.broker.ask_server(&queue, OperatorRequest::History(request)).await {
            Ok(Reply::History(HistoryReply::Summary(summary))) => Some((queue.id, summary)),
            Ok(_) | Err(_) => None,
        }
    }
}

fn compare(broker: &Broker, commands: Vec<Command>) -> Result<Preview, AmqpError> {
    let draft = broker.catalogue().read().draft_for(&commands);
    let before = draft.open();
    let mut after = before.clone();
    for mut command in commands {
        complete(broker, &mut after, &mut command)?;
        after.rehearse(&command)?;
    }
    Ok(Preview::between(&before, &after, broker.node_defaults()))
}

/// Adds what this node adds to a command before it proposes it, as far as that affects settings or data.
fn complete(broker: &Broker, catalogue: &mut Catalogue, command: &mut Command) -> Result<(), AmqpError> {
    if let Command::DeleteQueue { queue, deletion } = command {
        *deletion = catalogue.deletion(*queue, "", clock::now()).or_else(|| deletion.take());
    }
    let Command::DeclareQueue(declare) = command else { return Ok(()) };
    if let Some(default) = broker.config().default_queue_type
        && let Some(stored) = catalogue.vhost_metadata(&declare.vhost)
        && stored.default_queue_type.is_empty()
    {
        let metadata = VhostMetadata { default_queue_type: default.to_owned(), ..stored.clone() };
        catalogue.rehearse(&Command::SetVhostMetadata { vhost: declare.vhost.clone(), metadata })?;
    }
    declare.home = broker.node();
    catalogue.adapt_to_default_type(declare);
    let scope = catalogue.default_deduplication_scope(broker.config().deduplication_scope);
    store_default_scope(scope, &mut declare.arguments);
    Ok(())
}

fn stopping() -> AdminError {
    AdminError::Unavailable("the node is stopping".to_owned())
}
