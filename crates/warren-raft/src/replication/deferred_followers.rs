//! Decides which followers receive entries immediately. A confirm needs a majority. While enough followers
//! for one respond in time, entries to the others are deferred and batched into one message and one write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replication::commit_waiters::News;
use crate::storage::log_store::Truncations;

/// A follower whose response takes longer is not relied upon.
pub(crate) const OVERDUE: Duration = Duration::from_millis(10);
/// A response this slow disables deferral for a while. A link is lossy or a disk stalls, so the first
/// response from any follower should count.
const SICK: Duration = Duration::from_millis(100);
/// How long a late response is remembered.
const MEMORY: Duration = Duration::from_secs(10);
/// Number of responses in the moving average of a follower's latency.
const ANSWERS: u32 = 16;
/// How long deferral is disabled for a leadership transfer.
const HURRY: Duration = Duration::from_secs(1);

/// One group's followers as its leader sees them.
#[derive(Debug)]
pub(crate) struct SpareCopies {
    delay: Duration,
    truncations: Truncations,
    /// The followers that wait for commits, and so are never deferred.
    news: Arc<News>,
    state: Mutex<State>,
    /// Wakes deferred streams to check whether they are needed.
    changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The voters other than the leader, in order of preference.
    voters: Vec<u64>,
    /// The followers with an open stream.
    open: BTreeMap<u64, Progress>,
    streams: u64,
    hurry_until: Option<Instant>,
}

/// A follower's progress and latency.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Distinguishes this stream from an earlier one that has not been dropped yet.
    stream: u64,
    sent: u64,
    /// Since when a response has been outstanding. A partial response restarts it.
    owes_since: Option<Instant>,
    /// The average response time.
    takes: Duration,
    /// When the last late response arrived.
    late_at: Option<Instant>,
}

impl Progress {
    fn is_overdue(&self, now: Instant) -> bool {
        self.owes_since.is_some_and(|since| now.saturating_duration_since(since) >= OVERDUE)
    }

    fn late_lately(&self, now: Instant) -> Option<Instant> {
        self.late_at.filter(|at| now.saturating_duration_since(*at) < MEMORY)
    }

    fn answers_in_time(&self, now: Instant) -> bool {
        self.takes < OVERDUE && !self.is_overdue(now)
    }
}

impl State {
    /// Whether a majority depends on this follower, or might.
    fn needs(&self, follower: u64, news: &News, now: Instant) -> bool {
        // The leader and half of the other voters are a majority.
        let majority = self.voters.len().div_ceil(2);
        if !self.voters.contains(&follower) || self.hurry_until.is_some_and(|until| now < until) {
            return true;
        }
        let open = self.voters.iter().filter_map(|voter| Some((*voter, self.open.get(voter)?)));
        let mut order: Vec<(u64, &Progress)> = open.collect();
        // Prefer the follower that was late longest ago, because a lossy link is late often. Then prefer one
        // that receives entries immediately anyway.
        order.sort_by_key(|(voter, progress)| {
            (!progress.answers_in_time(now), progress.late_lately(now), !news.is_awaited_by(*voter))
        });
        order.truncate(majority);
        // When all followers are slow, as across regions, the fastest response should count.
        order.iter().any(|(voter, progress)| *voter == follower || !progress.answers_in_time(now))
    }
}

impl SpareCopies {
    /// Entries to followers that are not needed are deferred by up to `delay`. Zero disables deferral.
    pub(crate) fn new(delay: Duration, truncations: Truncations, news: Arc<News>) -> Self {
        Self { delay, truncations, news, state: Mutex::default(), changes: watch::Sender::new(()) }
    }

    /// Sets the other voters, in the order in which they would campaign, so that the next leader has the
    /// longest log. An empty list disables deferral.
    pub(crate) fn set_voters(&self, voters: Vec<u64>) {
        let mut state = self.state.lock();
        if state.voters != voters {
            state.voters = voters;
            drop(state);
            self.changes.send_replace(());
        }
    }

    /// Disables deferral for a while, because a follower is about to lead.
    pub(crate) fn hurry(&self, now: Instant) {
        self.state.lock().hurry_until = Some(now + HURRY);
        self.changes.send_replace(());
    }

    /// Registers a stream to a follower.
    pub(crate) fn open(self: &Arc<Self>, follower: u64) -> Streaming {
        let mut state = self.state.lock();
        state.streams += 1;
        let stream = state.streams;
        state.open.insert(follower, Progress { stream, ..Progress::default() });
        Streaming { copies: Arc::clone(self), follower, stream, truncations: self.truncations.count() }
    }
}

/// An open stream to a follower.
#[derive(Debug)]
pub(crate) struct Streaming {
    copies: Arc<SpareCopies>,
    follower: u64,
    stream: u64,
    /// The truncations before the stream.
    truncations: u64,
}

impl Streaming {
    /// Whether the entries that were to come are gone, since this node does not lead any more.
    pub(crate) fn is_over(&self) -> bool {
        self.copies.truncations.count() != self.truncations
    }

    /// Changes when a deferred follower may have become needed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.copies.changes.subscribe()
    }

    fn progress<'s>(&self, state: &'s mut State) -> Option<&'s mut Progress> {
        state.open.get_mut(&self.follower).filter(|progress| progress.stream == self.stream)
    }

    /// Records that entries up to `last` are being sent. Returns how long the next ones may be deferred.
    pub(crate) fn sent(&self, last: u64, now: Instant) -> Duration {
        let mut state = self.copies.state.lock();
        let Some(progress) = self.progress(&mut state) else { return Duration::ZERO };
        progress.sent = last;
        progress.owes_since.get_or_insert(now);
        let news = &self.copies.news;
        let at_once = news.is_awaited_by(self.follower) || state.needs(self.follower, news, now);
        if at_once { Duration::ZERO } else { self.copies.delay }
    }

    /// Records that the follower has acknowledged entries up to `last`.
    pub(crate) fn answered(&self, last: u64, now: Instant) {
        let mut state = self.copies.state.lock();
        let Some(progress) = self.progress(&mut state) else { return };
        if progress.is_overdue(now) {
            progress.late_at = Some(now);
        }
        if let Some(since) = progress.owes_since {
            let took = now.saturating_duration_since(since);
            progress.takes = (progress.takes * (ANSWERS - 1) + took) / ANSWERS;
            progress.owes_since = (last < progress.sent).then_some(now);
            if took >= SICK {
                state.hurry_until = state.hurry_until.max(Some(now + MEMORY));
            }
        }
    }

    /// Wakes the deferred followers if this one's response is overdue. Returns when to check again.
    pub(crate) fn look(&self, now: Instant) -> Option<Instant> {
        let mut state = self.copies.state.lock();
        let progress = self.progress(&mut state)?;
        let due = progress.owes_since? + OVERDUE;
        if now < due {
            return Some(due);
        }
        drop(state);
        self.copies.changes.send_replace(());
        None
    }
}

impl Drop for Streaming {
    fn drop(&mut self) {
        let mut state = self.copies.state.lock();
        if self.progress(&mut state).is_some() {
            state.open.remove(&self.follower);
            drop(state);
            self.copies.changes.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(50);

    fn copies(voters: &[u64]) -> (Arc<SpareCopies>, Vec<Streaming>) {
        let copies = Arc::new(SpareCopies::new(DELAY, Truncations::default(), Arc::default()));
        copies.set_voters(voters.to_vec());
        let streams = voters.iter().map(|voter| copies.open(*voter)).collect();
        (copies, streams)
    }

    /// How long each follower is deferred, if all respond immediately.
    fn waits(streams: &[Streaming], entry: u64, now: Instant) -> Vec<Duration> {
        let sent = streams.iter().map(|stream| stream.sent(entry, now)).collect();
        streams.iter().for_each(|stream| stream.answered(entry, now));
        sent
    }

    #[test]
    fn as_many_followers_as_a_majority_takes_get_entries_at_once() {
        let now = Instant::now();
        for (voters, needed) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            let (_copies, streams) = copies(&(2..2 + voters).collect::<Vec<u64>>());
            let waits = waits(&streams, 1, now);
            assert_eq!(waits.iter().filter(|wait| wait.is_zero()).count(), needed, "{voters} followers");
            assert!(waits.is_sorted(), "those first that would lead first");
        }
    }

    #[test]
    fn who_waits_for_news_gets_entries_at_once_and_is_counted_upon() {
        let now = Instant::now();
        let (copies, streams) = copies(&[2, 3]);
        copies.news.awaited_by(3);
        assert_eq!(waits(&streams, 1, now), [DELAY, Duration::ZERO]);
        copies.news.awaited_by_all();
        assert_eq!(waits(&streams, 2, now), [Duration::ZERO; 2]);
    }

    #[test]
    fn who_is_late_or_away_is_replaced_at_once() {
        let now = Instant::now();
        let (_copies, mut streams) = copies(&[2, 3]);
        let changes = streams[1].changes();
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO, DELAY]);
        assert_eq!(streams[0].sent(2, now), Duration::ZERO);
        assert_eq!(streams[0].look(now), Some(now + OVERDUE), "there is time");
        assert!(!changes.has_changed().unwrap());
        assert_eq!(streams[0].look(now + OVERDUE), None);
        assert!(changes.has_changed().unwrap(), "who waits looks again");
        assert_eq!(streams[1].sent(2, now + OVERDUE), Duration::ZERO);
        // The first follower responds late, so the other is preferred for a while.
        streams[0].answered(2, now + OVERDUE);
        streams[1].answered(2, now + OVERDUE);
        assert_eq!(waits(&streams, 3, now + OVERDUE), [DELAY, Duration::ZERO]);
        // Then the other one is late, which is the more recent.
        streams[1].sent(4, now + OVERDUE);
        streams[1].answered(4, now + 3 * OVERDUE);
        assert_eq!(waits(&streams, 5, now + 3 * OVERDUE), [Duration::ZERO, DELAY]);
        assert_eq!(waits(&streams, 6, now + 2 * MEMORY), [Duration::ZERO, DELAY]);
        streams.remove(0);
        assert_eq!(waits(&streams, 7, now + 2 * MEMORY), [Duration::ZERO]);
    }

    #[test]
    fn nobody_waits_for_a_while_after_an_answer_that_took_very_long() {
        let now = Instant::now();
        let (_copies, streams) = copies(&[2, 3]);
        streams[1].sent(1, now);
        streams[1].answered(1, now + SICK);
        assert_eq!(waits(&streams, 2, now + SICK), [Duration::ZERO; 2]);
        assert_eq!(waits(&streams, 3, now + SICK + MEMORY), [Duration::ZERO, DELAY]);
    }

    #[test]
    fn nobody_waits_where_all_answers_take_long() {
        let now = Instant::now();
        let (_copies, streams) = copies(&[2, 3]);
        for entry in 1..100 {
            let sent = streams.iter().map(|stream| stream.sent(entry, now)).max();
            assert!(entry < 50 || sent == Some(Duration::ZERO));
            streams.iter().for_each(|stream| stream.answered(entry, now + 2 * OVERDUE));
        }
    }

    #[test]
    fn a_stream_that_ends_late_does_not_end_its_successor() {
        let now = Instant::now();
        let (copies, mut streams) = copies(&[2, 3]);
        let successor = copies.open(2);
        drop(std::mem::replace(&mut streams[0], successor));
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO, DELAY]);
    }

    #[test]
    fn nobody_waits_before_another_member_leads_nor_while_members_change() {
        let now = Instant::now();
        let (copies, streams) = copies(&[2, 3]);
        copies.hurry(now);
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO; 2]);
        assert_eq!(waits(&streams, 2, now + HURRY), [Duration::ZERO, DELAY]);
        copies.set_voters(Vec::new());
        assert_eq!(waits(&streams, 3, now + HURRY), [Duration::ZERO; 2]);
    }
}
