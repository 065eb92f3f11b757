//! Decides when entries and commit notifications are sent to a follower.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use crate::deadline::Deadline;
use crate::replication::deferred_followers::{FollowerStream, OVERDUE_THRESHOLD};
use crate::types::AppendRequest;

/// The number of entries or bytes at which a request is too large to gain from batching. Requests that follow
/// such a request are not deferred.
const LARGE_ENTRIES: usize = 128;
const LARGE_BYTES: usize = 256 << 10;
/// How long deferral stays disabled after a large request.
const BUSY_PERIOD: Duration = Duration::from_secs(1);

/// Paces the requests of a replication stream.
///
/// A request without entries only carries the commit index. Any later request carries it too, so such a
/// request is delayed briefly in case another one follows. openraft treats a response as acknowledging all
/// earlier requests. The first request is a probe and is never delayed.
struct Requests<S, P> {
    first: Option<AppendRequest>,
    /// The requests from openraft, or `None` once that stream has ended.
    input: Option<S>,
    commit_delay: P,
    /// The pending commit notification, and the time at which it is sent if no other request replaces it.
    waiting: Option<(AppendRequest, Instant)>,
    /// The timer for the pending commit notification. It keeps running while nothing is pending, because
    /// resetting it for each commit costs more than waking early.
    timer: Pin<Box<Sleep>>,
    /// The follower's deferral state, or `None` if the group does not use deferred replication.
    pace: Option<Pacer>,
}

/// Defers entries while a follower is not needed for a majority, and monitors the follower's response time
/// while it is.
struct Pacer {
    follower_stream: Arc<FollowerStream>,
    changes: watch::Receiver<()>,
    /// When the next entries are read, if they are deferred.
    deferral: Deadline,
    /// When a response becomes overdue.
    response_due: Deadline,
    busy_until: Instant,
}

/// Returns a stream that yields each request at the time when it should be sent.
pub(crate) fn paced<S, P>(
    first: AppendRequest,
    input: S,
    commit_delay: P,
    follower_stream: Option<Arc<FollowerStream>>,
) -> impl Stream<Item = AppendRequest>
where
    S: Stream<Item = AppendRequest> + Unpin,
    P: Fn() -> Duration,
{
    let timer = Box::pin(tokio::time::sleep(commit_delay()));
    let pace = follower_stream.map(Pacer::new);
    let requests =
        Requests { first: Some(first), input: Some(input), commit_delay, waiting: None, timer, pace };
    stream::unfold(requests, |mut requests| async move {
        let next = requests.next().await?;
        if let Some(pace) = &mut requests.pace {
            pace.sent(&next);
        }
        Some((next, requests))
    })
}

impl Pacer {
    fn new(follower_stream: Arc<FollowerStream>) -> Self {
        let (changes, deferral, response_due) =
            (follower_stream.changes(), Deadline::default(), Deadline::default());
        Self { follower_stream, changes, deferral, response_due, busy_until: Instant::now() }
    }

    fn sent(&mut self, request: &AppendRequest) {
        let Some(last) = request.entries.last() else { return };
        let now = Instant::now();
        let bytes: usize = request.entries.iter().map(|entry| entry.payload.data().len()).sum();
        if request.entries.len() >= LARGE_ENTRIES || bytes >= LARGE_BYTES {
            self.busy_until = now + BUSY_PERIOD;
        }
        self.changes.mark_unchanged();
        let wait = self.follower_stream.sent(last.log_id.index, now);
        if wait.is_zero() {
            self.response_due.set(now + OVERDUE_THRESHOLD);
        } else if self.busy_until <= now {
            self.response_due.clear();
            self.deferral.set(now + wait);
        }
    }

    /// Checks whether a response is outstanding or overdue.
    fn check_overdue(&mut self) {
        match self.follower_stream.check_overdue(Instant::now()) {
            Some(again) => self.response_due.set(again),
            None => self.response_due.clear(),
        }
    }

    /// Waits until the next entries should be read. Returns the time at which the wait began, or `None` if
    /// the entries were not deferred. Cancel safe.
    async fn deferral(&mut self) -> Option<Instant> {
        let since = self.deferral.is_set().then(Instant::now);
        if since.is_some() {
            tokio::select! {
                () = self.deferral.expired() => {}
                // An error means that the group has stopped.
                _ = self.changes.changed() => {}
            }
            self.deferral.clear();
        }
        since
    }
}

/// Watches for overdue responses. Never returns. Cancel safe.
async fn check_overdue(pace: Option<&mut Pacer>) {
    if let Some(pace) = pace {
        while pace.response_due.is_set() {
            // A commit usually means that the response has arrived, so the timer need not fire.
            pace.check_overdue();
            pace.response_due.expired().await;
            pace.check_overdue();
        }
    }
    std::future::pending().await
}

impl<S: Stream<Item = AppendRequest> + Unpin, P: Fn() -> Duration> Requests<S, P> {
    async fn next(&mut self) -> Option<AppendRequest> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        while let Some(input) = &mut self.input {
            let deferred_since = match &mut self.pace {
                Some(pace) => pace.deferral().await,
                None => None,
            };
            tokio::select! {
                biased;
                request = input.next() => match request {
                    Some(request) => {
                        let commit_delay = if request.entries.is_empty() { (self.commit_delay)() } else { Duration::ZERO };
                        let now = Instant::now();
                        // The commit may have happened at the start of the deferral.
                        let due = deferred_since.unwrap_or(now) + commit_delay;
                        if due <= now {
                            self.waiting = None;
                            return Some(request);
                        }
                        if self.timer.is_elapsed() {
                            self.timer.as_mut().reset(due);
                        }
                        // Keep the deadline of the first pending notification.
                        let due = self.waiting.take().map_or(due, |(_, earlier)| earlier);
                        self.waiting = Some((request, due));
                    }
                    None => self.input = None,
                },
                () = self.timer.as_mut(), if self.waiting.is_some() => match self.waiting.take() {
                    Some((request, due)) if Instant::now() < due => {
                        self.timer.as_mut().reset(due);
                        self.waiting = Some((request, due));
                    }
                    waited => return waited.map(|(request, _)| request),
                },
                () = check_overdue(self.pace.as_mut()) => {}
            }
        }
        self.waiting.take().map(|(request, _)| request)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::stream::BoxStream;
    use tokio::sync::mpsc;

    use super::*;
    use crate::replication::deferred_followers::DeferredFollowers;
    use crate::types::{Entry, Payload, Vote, log_id};

    const FOREVER: Duration = Duration::from_secs(3600);

    fn request(entries: &[u64], committed: u64) -> AppendRequest {
        let entry = |index: &u64| Entry {
            log_id: log_id(1, *index),
            payload: Payload::from_parts(1, Bytes::new()).expect("a blank one"),
        };
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            leader_commit: Some(log_id(1, committed)),
            entries: entries.iter().map(entry).collect(),
        }
    }

    struct Paced {
        given: mpsc::Sender<AppendRequest>,
        sent: BoxStream<'static, AppendRequest>,
    }

    impl Paced {
        fn new(first: AppendRequest, commit_delay: Duration) -> Self {
            Self::to(first, commit_delay, None)
        }

        fn to(
            first: AppendRequest,
            commit_delay: Duration,
            follower_stream: Option<Arc<FollowerStream>>,
        ) -> Self {
            let (given, input) = mpsc::channel(16);
            let input = stream::unfold(input, |mut input: mpsc::Receiver<AppendRequest>| async move {
                let next = input.recv().await?;
                Some((next, input))
            });
            Self { given, sent: paced(first, Box::pin(input), move || commit_delay, follower_stream).boxed() }
        }

        async fn submit(&self, request: AppendRequest) {
            assert!(self.given.send(request).await.is_ok());
        }

        /// Returns the number of entries and the commit index of the next request that is sent.
        async fn next(&mut self) -> Option<(usize, u64)> {
            let request = self.sent.next().await?;
            Some((request.entries.len(), request.leader_commit.map_or(0, |id| id.index)))
        }
    }

    #[tokio::test]
    async fn a_commit_index_is_sent_with_the_next_entries() {
        let mut paced = Paced::new(request(&[5], 4), FOREVER);
        paced.submit(request(&[], 5)).await;
        paced.submit(request(&[6], 5)).await;
        assert_eq!(paced.next().await, Some((1, 4)));
        assert_eq!(paced.next().await, Some((1, 5)));
        paced.submit(request(&[], 6)).await;
        drop(paced.given);
        let mut sent = Vec::new();
        while let Some(request) = paced.sent.next().await {
            sent.push(request.leader_commit.map(|id| id.index));
        }
        assert_eq!(sent, [Some(6)], "nothing is forgotten at the end");
    }

    #[tokio::test]
    async fn a_commit_index_is_sent_alone_if_no_entries_follow() {
        let mut paced = Paced::new(request(&[5], 4), Duration::from_millis(1));
        assert_eq!(paced.next().await, Some((1, 4)));
        for commit in 5..8 {
            paced.submit(request(&[], commit)).await;
            assert_eq!(paced.next().await, Some((0, commit)));
        }
    }

    #[tokio::test]
    async fn probes_and_awaited_commits_are_not_delayed() {
        let mut probe = Paced::new(request(&[], 4), FOREVER);
        assert_eq!(probe.next().await, Some((0, 4)));
        let mut immediate = Paced::new(request(&[], 4), Duration::ZERO);
        for commit in 4..7 {
            assert_eq!(immediate.next().await, Some((0, commit)));
            immediate.submit(request(&[], commit + 1)).await;
        }
    }

    #[tokio::test]
    async fn a_deferred_follower_gets_entries_once_it_is_needed() {
        let copies = Arc::new(DeferredFollowers::new(FOREVER, Arc::default()));
        copies.set_voters(vec![2, 3]);
        let streams = [2, 3].map(|voter| Arc::new(copies.open(voter)));
        for (follower_stream, waits) in streams.iter().zip([false, true]) {
            let mut paced = Paced::to(request(&[5], 4), FOREVER, Some(Arc::clone(follower_stream)));
            assert_eq!(paced.next().await, Some((1, 4)));
            follower_stream.on_response(5, Instant::now());
            paced.submit(request(&[6], 5)).await;
            let next = tokio::time::timeout(Duration::from_millis(20), paced.next()).await;
            assert_eq!(next.is_err(), waits);
            if waits {
                copies.disable_temporarily(Instant::now());
                assert_eq!(paced.next().await, Some((1, 5)));
            }
        }
    }
}
