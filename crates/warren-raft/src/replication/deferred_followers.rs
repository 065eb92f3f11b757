//! Decides which followers receive entries immediately. A confirm only needs a majority. As long as enough
//! followers to form a majority respond in time, entries for the other followers are deferred and batched
//! into one message and one write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replication::commit_waiters::CommitWaiters;

/// The response time above which a follower is no longer relied on for a majority.
pub(crate) const OVERDUE_THRESHOLD: Duration = Duration::from_millis(10);
/// The response time above which deferral is temporarily disabled. Such a delay indicates a lossy link or a
/// stalled disk, so entries go to all followers immediately and the fastest response counts.
const STALL_THRESHOLD: Duration = Duration::from_millis(100);
/// How long a late response is remembered.
const LATE_TTL: Duration = Duration::from_secs(10);
/// Number of responses in the moving average of a follower's latency.
const AVERAGE_WINDOW: u32 = 16;
/// How long deferral is disabled for a leadership transfer.
const TRANSFER_WINDOW: Duration = Duration::from_secs(1);

/// The leader's view of a group's followers, used to decide which of them are deferred.
#[derive(Debug)]
pub(crate) struct DeferredFollowers {
    delay: Duration,
    /// The followers that wait for commits, and so are never deferred.
    commit_waiters: Arc<CommitWaiters>,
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
    disabled_until: Option<Instant>,
}

/// A follower's progress and latency.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The stream's sequence number, which distinguishes it from an earlier stream that has not been dropped
    /// yet.
    stream: u64,
    sent: u64,
    /// `None` until the follower has responded on this stream.
    acknowledged: Option<u64>,
    /// The time since which a response has been outstanding. A partial acknowledgement resets it.
    outstanding_since: Option<Instant>,
    /// The average response time.
    latency: Duration,
    /// When the last late response arrived.
    late_at: Option<Instant>,
    /// Whether the stream was deferred when it last sent entries.
    is_deferred: bool,
}

impl Progress {
    fn is_overdue(&self, now: Instant) -> bool {
        self.outstanding_since.is_some_and(|since| now.saturating_duration_since(since) >= OVERDUE_THRESHOLD)
    }

    fn recently_late_at(&self, now: Instant) -> Option<Instant> {
        self.late_at.filter(|at| now.saturating_duration_since(*at) < LATE_TTL)
    }

    fn responds_in_time(&self, now: Instant) -> bool {
        self.latency < OVERDUE_THRESHOLD && !self.is_overdue(now)
    }

    /// Whether commits can rely on this follower instead of `other`. A deferred follower is not woken when it becomes
    /// preferred, one that has never responded may be hung, and one that is catching up responds quickly without
    /// advancing the commit index.
    fn can_replace(&self, other: &Self, now: Instant) -> bool {
        self.responds_in_time(now)
            && !self.is_deferred
            && self.acknowledged.is_some()
            && self.acknowledged.max(Some(self.sent)) >= other.acknowledged
    }
}

impl State {
    /// Whether this follower is or may be needed for a majority.
    fn needs(&self, follower: u64, commit_waiters: &CommitWaiters, now: Instant) -> bool {
        // The leader and half of the other voters are a majority.
        let majority = self.voters.len().div_ceil(2);
        if !self.voters.contains(&follower) || self.disabled_until.is_some_and(|until| now < until) {
            return true;
        }
        let Some(own) = self.open.get(&follower) else { return true };
        let open = self.voters.iter().filter_map(|voter| Some((*voter, self.open.get(voter)?)));
        let mut order: Vec<(u64, &Progress)> = open.collect();
        // Prefer the follower that was late longest ago, because a lossy link is late often. Then prefer one
        // that receives entries immediately anyway.
        order.sort_by_key(|(voter, progress)| {
            (
                !progress.responds_in_time(now),
                progress.recently_late_at(now),
                !commit_waiters.is_waiting(*voter),
            )
        });
        order.truncate(majority);
        // When all followers are slow, as across regions, the fastest response should count.
        order.iter().any(|(voter, progress)| *voter == follower || !progress.can_replace(own, now))
    }
}

impl DeferredFollowers {
    /// Creates the tracker. Entries for followers that are not needed for a majority are deferred by up to
    /// `delay`. Zero disables deferral.
    pub(crate) fn new(delay: Duration, commit_waiters: Arc<CommitWaiters>) -> Self {
        Self { delay, commit_waiters, state: Mutex::default(), changes: watch::Sender::new(()) }
    }

    /// Sets the other voters. They must be in the order in which they would campaign, so that the likely next
    /// leader has the longest log. An empty list disables deferral.
    pub(crate) fn set_voters(&self, voters: Vec<u64>) {
        let mut state = self.state.lock();
        if state.voters != voters {
            state.voters = voters;
            drop(state);
            self.changes.send_replace(());
        }
    }

    /// Temporarily disables deferral, because a follower is about to become the leader.
    pub(crate) fn disable_temporarily(&self, now: Instant) {
        self.state.lock().disabled_until = Some(now + TRANSFER_WINDOW);
        self.changes.send_replace(());
    }

    /// Registers a stream to a follower.
    pub(crate) fn open(self: &Arc<Self>, follower: u64) -> FollowerStream {
        let mut state = self.state.lock();
        state.streams += 1;
        let stream = state.streams;
        state.open.insert(follower, Progress { stream, ..Progress::default() });
        drop(state);
        // The new stream may have replaced one on which the majority relied.
        self.changes.send_replace(());
        FollowerStream { deferred_followers: Arc::clone(self), follower, stream }
    }
}

/// An open stream to a follower.
#[derive(Debug)]
pub(crate) struct FollowerStream {
    deferred_followers: Arc<DeferredFollowers>,
    follower: u64,
    stream: u64,
}

impl FollowerStream {
    /// Returns a receiver that is notified when a deferred follower may be needed for a majority.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.deferred_followers.changes.subscribe()
    }

    fn progress<'s>(&self, state: &'s mut State) -> Option<&'s mut Progress> {
        state.open.get_mut(&self.follower).filter(|progress| progress.stream == self.stream)
    }

    /// Records that entries up to `last` are being sent. Returns how long the next ones may be deferred.
    pub(crate) fn sent(&self, last: u64, now: Instant) -> Duration {
        let mut state = self.deferred_followers.state.lock();
        let Some(progress) = self.progress(&mut state) else { return Duration::ZERO };
        progress.sent = last;
        progress.outstanding_since.get_or_insert(now);
        let commit_waiters = &self.deferred_followers.commit_waiters;
        let at_once =
            commit_waiters.is_waiting(self.follower) || state.needs(self.follower, commit_waiters, now);
        if let Some(progress) = self.progress(&mut state) {
            progress.is_deferred = !at_once;
        }
        if at_once { Duration::ZERO } else { self.deferred_followers.delay }
    }

    /// Records that the follower has acknowledged entries up to `last`.
    pub(crate) fn on_response(&self, last: u64, now: Instant) {
        let mut state = self.deferred_followers.state.lock();
        let Some(progress) = self.progress(&mut state) else { return };
        progress.acknowledged = Some(last);
        if progress.is_overdue(now) {
            progress.late_at = Some(now);
        }
        if let Some(since) = progress.outstanding_since {
            let elapsed = now.saturating_duration_since(since);
            progress.latency = (progress.latency * (AVERAGE_WINDOW - 1) + elapsed) / AVERAGE_WINDOW;
            progress.outstanding_since = (last < progress.sent).then_some(now);
            if elapsed >= STALL_THRESHOLD {
                state.disabled_until = state.disabled_until.max(Some(now + LATE_TTL));
            }
        }
    }

    /// Wakes the streams of deferred followers if this follower's response is overdue. Returns when to check
    /// again.
    pub(crate) fn check_overdue(&self, now: Instant) -> Option<Instant> {
        let mut state = self.deferred_followers.state.lock();
        let progress = self.progress(&mut state)?;
        let due = progress.outstanding_since? + OVERDUE_THRESHOLD;
        if now < due {
            return Some(due);
        }
        drop(state);
        self.deferred_followers.changes.send_replace(());
        None
    }
}

impl Drop for FollowerStream {
    fn drop(&mut self) {
        let mut state = self.deferred_followers.state.lock();
        if self.progress(&mut state).is_some() {
            state.open.remove(&self.follower);
            drop(state);
            self.deferred_followers.changes.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const DELAY: Duration = Duration::from_millis(50);

    fn deferred_followers(voters: &[u64]) -> (Arc<DeferredFollowers>, Vec<FollowerStream>) {
        let deferred_followers = Arc::new(DeferredFollowers::new(DELAY, Arc::default()));
        deferred_followers.set_voters(voters.to_vec());
        let streams: Vec<_> = voters.iter().map(|voter| deferred_followers.open(*voter)).collect();
        streams.iter().for_each(|stream| stream.on_response(0, Instant::now()));
        (deferred_followers, streams)
    }

    /// Returns how long each follower is deferred, assuming that all respond immediately.
    fn waits(streams: &[FollowerStream], entry: u64, now: Instant) -> Vec<Duration> {
        let sent = streams.iter().map(|stream| stream.sent(entry, now)).collect();
        streams.iter().for_each(|stream| stream.on_response(entry, now));
        sent
    }

    #[test]
    fn enough_followers_for_a_majority_get_entries_immediately() {
        let now = Instant::now();
        for (voters, needed) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            let (_copies, streams) = deferred_followers(&(2..2 + voters).collect::<Vec<u64>>());
            let waits = waits(&streams, 1, now);
            assert_eq!(waits.iter().filter(|wait| wait.is_zero()).count(), needed, "{voters} followers");
            assert!(waits.is_sorted(), "those first that would lead first");
        }
    }

    #[test]
    fn a_follower_that_waits_for_commits_is_never_deferred() {
        let now = Instant::now();
        let (deferred_followers, streams) = deferred_followers(&[2, 3]);
        deferred_followers.commit_waiters.register(3);
        assert_eq!(waits(&streams, 1, now), [DELAY, Duration::ZERO]);
        deferred_followers.commit_waiters.register_all();
        assert_eq!(waits(&streams, 2, now), [Duration::ZERO; 2]);
    }

    #[test]
    fn a_late_or_absent_follower_is_replaced_immediately() {
        let now = Instant::now();
        let (_copies, mut streams) = deferred_followers(&[2, 3]);
        let changes = streams[1].changes();
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO, DELAY]);
        assert_eq!(streams[0].sent(2, now), Duration::ZERO);
        assert_eq!(streams[0].check_overdue(now), Some(now + OVERDUE_THRESHOLD), "there is time");
        assert!(!changes.has_changed().unwrap());
        assert_eq!(streams[0].check_overdue(now + OVERDUE_THRESHOLD), None);
        assert!(changes.has_changed().unwrap(), "deferred streams are woken");
        assert_eq!(streams[1].sent(2, now + OVERDUE_THRESHOLD), Duration::ZERO);
        // The first follower responds late, so the other is preferred for a while.
        streams[0].on_response(2, now + OVERDUE_THRESHOLD);
        streams[1].on_response(2, now + OVERDUE_THRESHOLD);
        assert_eq!(waits(&streams, 3, now + OVERDUE_THRESHOLD), [DELAY, Duration::ZERO]);
        // Then the second follower is late. That is more recent, so the first is preferred again.
        streams[1].sent(4, now + OVERDUE_THRESHOLD);
        streams[1].on_response(4, now + 3 * OVERDUE_THRESHOLD);
        assert_eq!(waits(&streams, 5, now + 3 * OVERDUE_THRESHOLD), [Duration::ZERO, DELAY]);
        assert_eq!(waits(&streams, 6, now + 2 * LATE_TTL), [Duration::ZERO, DELAY]);
        streams.remove(0);
        assert_eq!(waits(&streams, 7, now + 2 * LATE_TTL), [Duration::ZERO]);
    }

    #[test]
    fn a_follower_is_not_deferred_until_its_replacement_has_resumed() {
        let now = Instant::now();
        let (_copies, streams) = deferred_followers(&[2, 3]);
        waits(&streams[1..], 1, now);
        streams[0].sent(1, now);
        let now = now + OVERDUE_THRESHOLD;
        streams[0].on_response(1, now);
        assert_eq!(waits(&streams[1..], 2, now), [Duration::ZERO]);
        assert_eq!(waits(&streams[..1], 2, now), [DELAY]);
        // The late response is forgotten, so the first follower is preferred again.
        let now = now + LATE_TTL;
        assert_eq!(waits(&streams[1..], 3, now), [Duration::ZERO]);
        assert_eq!(waits(&streams, 4, now), [Duration::ZERO, DELAY]);
    }

    #[test]
    fn a_reconnected_follower_replaces_another_only_once_it_has_responded_and_caught_up() {
        let now = Instant::now();
        let (deferred_followers, mut streams) = deferred_followers(&[2, 3]);
        assert_eq!(waits(&streams, 900, now), [Duration::ZERO, DELAY]);
        streams[0] = deferred_followers.open(2);
        streams[0].sent(900, now);
        assert_eq!(waits(&streams[1..], 900, now), [Duration::ZERO], "it may be hung");
        streams[0] = deferred_followers.open(2);
        waits(&streams[..1], 300, now);
        assert_eq!(waits(&streams[1..], 901, now), [Duration::ZERO], "it is catching up");
        assert_eq!(waits(&streams, 902, now), [Duration::ZERO, DELAY]);
    }

    #[derive(Clone, Debug)]
    enum Step {
        Send,
        Respond,
        CheckOverdue,
        Reconnect,
        Wait(Duration),
    }

    fn step() -> impl Strategy<Value = Step> {
        let waits = vec![OVERDUE_THRESHOLD / 4, OVERDUE_THRESHOLD, STALL_THRESHOLD, LATE_TTL];
        prop_oneof![
            6 => Just(Step::Send),
            6 => Just(Step::Respond),
            1 => Just(Step::CheckOverdue),
            1 => Just(Step::Reconnect),
            2 => prop::sample::select(waits).prop_map(Step::Wait),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn deferral_never_leaves_too_few_responding_followers_for_a_majority(
            voters in prop::sample::subsequence(vec![2, 3, 4, 5, 6, 7], 2..=6),
            steps in prop::collection::vec((any::<prop::sample::Index>(), step()), 0..80),
        ) {
            let (mut now, mut entry) = (Instant::now(), 0);
            let (deferred_followers, mut streams) = deferred_followers(&voters);
            // The receiver on which each deferred stream waits.
            let mut deferrals: Vec<Option<watch::Receiver<()>>> = vec![None; voters.len()];
            let mut has_responded = vec![true; voters.len()];
            let is_deferred = |deferral: &Option<watch::Receiver<()>>| {
                deferral.as_ref().is_some_and(|changes| !changes.has_changed().unwrap())
            };
            for (at, step) in steps {
                let at = at.index(voters.len());
                match step {
                    Step::Send => {
                        entry += 1;
                        let changes = streams[at].changes();
                        deferrals[at] = (!streams[at].sent(entry, now).is_zero()).then_some(changes);
                    }
                    Step::Respond => {
                        streams[at].on_response(entry, now);
                        has_responded[at] = true;
                    }
                    Step::CheckOverdue => _ = streams[at].check_overdue(now),
                    Step::Reconnect => {
                        streams[at] = deferred_followers.open(voters[at]);
                        (deferrals[at], has_responded[at]) = (None, false);
                    }
                    Step::Wait(duration) => now += duration,
                }
                let responding = || (0..voters.len()).filter(|at| has_responded[*at]);
                let immediate = responding().filter(|at| !is_deferred(&deferrals[*at])).count();
                prop_assert!(immediate >= voters.len().div_ceil(2).min(responding().count()));
            }
        }
    }

    #[test]
    fn a_very_slow_response_disables_deferral_for_a_while() {
        let now = Instant::now();
        let (_copies, streams) = deferred_followers(&[2, 3]);
        streams[1].sent(1, now);
        streams[1].on_response(1, now + STALL_THRESHOLD);
        assert_eq!(waits(&streams, 2, now + STALL_THRESHOLD), [Duration::ZERO; 2]);
        assert_eq!(waits(&streams, 3, now + STALL_THRESHOLD + LATE_TTL), [Duration::ZERO, DELAY]);
    }

    #[test]
    fn nothing_is_deferred_if_all_followers_are_slow() {
        let now = Instant::now();
        let (_copies, streams) = deferred_followers(&[2, 3]);
        for entry in 1..100 {
            let sent = streams.iter().map(|stream| stream.sent(entry, now)).max();
            assert!(entry < 50 || sent == Some(Duration::ZERO));
            streams.iter().for_each(|stream| stream.on_response(entry, now + 2 * OVERDUE_THRESHOLD));
        }
    }

    #[test]
    fn dropping_a_stale_stream_keeps_its_replacement() {
        let now = Instant::now();
        let (deferred_followers, mut streams) = deferred_followers(&[2, 3]);
        let successor = deferred_followers.open(2);
        drop(std::mem::replace(&mut streams[0], successor));
        streams[0].on_response(0, now);
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO, DELAY]);
    }

    #[test]
    fn nothing_is_deferred_during_a_transfer_or_membership_change() {
        let now = Instant::now();
        let (deferred_followers, streams) = deferred_followers(&[2, 3]);
        deferred_followers.disable_temporarily(now);
        assert_eq!(waits(&streams, 1, now), [Duration::ZERO; 2]);
        assert_eq!(waits(&streams, 2, now + TRANSFER_WINDOW), [Duration::ZERO, DELAY]);
        deferred_followers.set_voters(Vec::new());
        assert_eq!(waits(&streams, 3, now + TRANSFER_WINDOW), [Duration::ZERO; 2]);
    }
}
