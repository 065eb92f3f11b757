//! Retries the parked at-least-once dead letters of the shards that this node leads. Each stays parked until its
//! destinations have stored it, so a new leader continues from the history alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;
use warren_proto::operate::history::HistoryFilter;
use warren_queue::{DeadLetter, DeathReason, PositionSet};
use warren_store::StoreError;
use warren_types::parking::{ParkCause, ParkCauses};
use warren_types::{PositionRange, QueueId, QueueSettings, QueueSpec};

use super::entries::one_by_one;
use super::source::{History, HistorySource, list_queues};
use crate::mailbox::Mailbox;
use crate::publishing::dead_letter::{BACKOFF_MAX, BACKOFF_MIN};
use crate::queues::dead_letter_job::{DeadLetterCompletions, DeadLetterJob};
use crate::queues::inspection::HistoryCommand;
use crate::session::Sessions;

/// The limits of a batch. One message is always allowed.
const BATCH_MESSAGES: usize = 256;
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of queues that have a batch in flight.
const QUEUES_MAX: usize = 16;

/// When and where a queue's retries continue.
#[derive(Clone, Copy)]
struct Schedule {
    /// `None` while an attempt is running.
    due: Option<Instant>,
    backoff: Duration,
    /// The number of the first entry that has had no attempt since the oldest ones last blocked the way.
    later: u64,
}

/// The result of one batch.
struct Sent {
    stored: u64,
    /// Whether a dead letter has failed, or the batch had none.
    is_blocked: bool,
    /// The number of the next entry; `None` at the end of the history.
    next: Option<u64>,
}

/// Runs until it is dropped.
pub(crate) async fn run(sessions: Arc<Sessions>, jobs: Arc<Mailbox<DeadLetterJob>>) {
    let (mut schedules, mut attempts) = (BTreeMap::<QueueId, Schedule>::new(), FuturesUnordered::new());
    let mut next_poll = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some((queue, schedule)) = attempts.next() => {
                schedules.insert(queue, schedule);
            }
            () = tokio::time::sleep_until(next_poll) => {}
        }
        if Instant::now() >= next_poll {
            let command = |answer| HistoryCommand::ListParking { cause: ParkCause::AtLeastOnce, answer };
            let waiting = list_queues(&sessions, command).await;
            schedules
                .retain(|queue, schedule| schedule.due.is_none() || waiting.binary_search(queue).is_ok());
            let first = Schedule { due: Some(Instant::now()), backoff: BACKOFF_MIN, later: 0 };
            waiting.into_iter().for_each(|queue| _ = schedules.entry(queue).or_insert(first));
            next_poll = Instant::now() + BACKOFF_MIN;
        }
        let now = Instant::now();
        let due = schedules.iter_mut().filter(|(_, schedule)| schedule.due.is_some_and(|due| due <= now));
        for (queue, schedule) in due.take(QUEUES_MAX.saturating_sub(attempts.len())) {
            schedule.due = None;
            attempts.push(attempt(&sessions, &jobs, *queue, *schedule));
        }
    }
}

/// Sends a queue's dead letters in order while they are taken, and returns when to try again.
async fn attempt(
    sessions: &Sessions,
    jobs: &Mailbox<DeadLetterJob>,
    queue: QueueId,
    Schedule { backoff, mut later, .. }: Schedule,
) -> (QueueId, Schedule) {
    let mut stored = 0;
    if let Some(retry) = Retry::open(sessions, jobs, queue).await {
        let mut rest = retry.send_from(0, &mut stored).await;
        if let Some(second_batch) = rest.filter(|_| stored == 0) {
            // Later dead letters may have other destinations. Each attempt reaches some more of them.
            rest = retry.send_from(later.max(second_batch), &mut stored).await;
            later = rest.unwrap_or_default();
        }
    }
    let wait = if stored > 0 { BACKOFF_MIN } else { backoff };
    let backoff = wait.saturating_mul(2).min(BACKOFF_MAX);
    (queue, Schedule { due: Some(Instant::now() + wait), backoff, later })
}

struct Retry<'a> {
    jobs: &'a Mailbox<DeadLetterJob>,
    source: HistorySource,
    spec: Arc<QueueSpec>,
    settings: Arc<QueueSettings>,
}

impl<'a> Retry<'a> {
    /// Returns `None` if the queue has no dead-letter exchange at present, or this node no longer leads it.
    async fn open(sessions: &Sessions, jobs: &'a Mailbox<DeadLetterJob>, queue: QueueId) -> Option<Self> {
        let (spec, current) = {
            let catalogue = sessions.cluster.catalogue().read();
            let spec = Arc::clone(catalogue.current_or_deleted_queue(queue)?);
            let current = catalogue.queue_settings(&spec);
            (spec, current)
        };
        current.dead_letter_exchange.as_ref()?;
        let settings =
            Arc::new(QueueSettings { keeps_dead_letters: false, retries_dead_letters: true, ..current });
        Some(Self { jobs, source: HistorySource::open(sessions, queue).await?, spec, settings })
    }

    /// Sends batches from entry number `from` until one has a failure. Returns the number after that batch.
    async fn send_from(&self, mut from: u64, stored: &mut u64) -> Option<u64> {
        loop {
            let sent = self.send_batch(from).await?;
            *stored += sent.stored;
            from = sent.next?;
            if sent.is_blocked {
                return Some(from);
            }
        }
    }

    async fn send_batch(&self, from: u64) -> Option<Sent> {
        let settings = Arc::clone(&self.settings);
        let (letters, next) = self.source.read(move |history| read_batch(history, &settings, from)).await?;
        let (done, count) = (Arc::new(DeadLetterCompletions::new()), letters.len());
        for letter in letters {
            let job = DeadLetterJob::new(Arc::clone(&self.spec), Box::new(letter), None, Arc::clone(&done));
            self.jobs.push(job).then_some(())?;
        }
        let mut results = Vec::new();
        while results.len() < count {
            (done.recv_many(&mut results, count).await > 0).then_some(())?;
        }
        let stored = results.iter().filter(|result| result.failure.is_none());
        let positions: PositionSet = stored.map(|result| PositionRange::one(result.position)).collect();
        let stored = positions.count();
        self.source.unpark(positions, from).await?;
        Some(Sent { stored, is_blocked: stored < count.max(1) as u64, next })
    }
}

/// Reads dead letters from entry number `from`. Also returns the number of the next one.
fn read_batch(
    history: &History,
    settings: &Arc<QueueSettings>,
    from: u64,
) -> Result<(Vec<DeadLetter>, Option<u64>), StoreError> {
    let filter =
        HistoryFilter { parked: Some(ParkCauses::only(ParkCause::AtLeastOnce)), ..HistoryFilter::default() };
    let entries = Vec::from_iter(history.select(&filter, from).flat_map(one_by_one).take(BATCH_MESSAGES + 1));
    let mut count = entries.len().min(BATCH_MESSAGES);
    let mut found = loop {
        let positions = entries.iter().take(count).map(|entry| entry.range).collect();
        let (found, is_complete) = history.load(&positions, BATCH_BYTES)?;
        if is_complete || count <= 1 {
            break found;
        }
        count = found.len().clamp(1, count - 1);
    };
    let letters = entries.iter().take(count).filter_map(|entry| {
        Some(DeadLetter {
            queue: history.queue,
            position: entry.range.first,
            reason: DeathReason::of(entry.cause.reason)?,
            failures: entry.cause.deliveries,
            message: found.remove(&entry.range.first)?.stored.message,
            settings: Arc::clone(settings),
        })
    });
    Ok((letters.collect(), entries.get(count).map(|entry| entry.number)))
}
