//! The lease that allows this node to run links. It lasts seven seconds from the start of a linearizable read
//! of the cluster's metadata. Another node waits eight seconds before it starts a reassigned link, so two
//! nodes never run the same link at once.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_broker::admin::Operator;

/// How long the lease lasts after a read.
const LEASE_DURATION: Duration = Duration::from_secs(7);
/// The interval between lease renewals.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout of the metadata read that renews the lease. A retry counts the lease period from its own
/// start.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a link's new node waits if the previous one has not reported that it stopped.
pub(crate) const TAKEOVER_DELAY: Duration = Duration::from_secs(8);

/// This node's lease, shared by all of its links.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    state: Mutex<LeaseState>,
}

#[derive(Debug, Default)]
struct LeaseState {
    until: Option<Instant>,
    /// The token that is cancelled when the lease ends, which stops the running links.
    token: CancellationToken,
}

impl Lease {
    /// Creates a lease that stays valid for the duration of a test.
    #[cfg(test)]
    pub(crate) fn for_test() -> Self {
        let until = Some(Instant::now() + Duration::from_secs(3600));
        Self { state: Mutex::new(LeaseState { until, token: CancellationToken::new() }) }
    }

    /// Whether this node may run links at this moment.
    pub(crate) fn is_valid(&self) -> bool {
        self.state.lock().until.is_some_and(|until| Instant::now() < until)
    }

    /// A token that is cancelled when the lease ends.
    pub(crate) fn token(&self) -> CancellationToken {
        self.state.lock().token.clone()
    }

    /// Reads the cluster's metadata, and extends the lease from the start of that read. Returns false without
    /// a quorum.
    pub(crate) async fn renew(&self, admin: &Operator) -> bool {
        let started = Instant::now();
        if !matches!(tokio::time::timeout(READ_TIMEOUT, admin.linearize()).await, Ok(Ok(()))) {
            return false;
        }
        self.extend(started)
    }

    fn extend(&self, started: Instant) -> bool {
        let mut state = self.state.lock();
        if state.until.is_some_and(|until| until <= Instant::now()) {
            // The lease lapsed in the meantime, so the links that ran under it must stop.
            state.token.cancel();
        }
        if state.token.is_cancelled() {
            state.token = CancellationToken::new();
        }
        state.until = Some(started + LEASE_DURATION);
        started + LEASE_DURATION > Instant::now()
    }

    /// Renews the lease periodically, and stops the links when that fails. Never returns.
    pub(crate) async fn renew_periodically(&self, admin: &Operator) {
        let mut next = Instant::now() + RENEW_INTERVAL;
        loop {
            let until = self.state.lock().until;
            let Some(until) = until else {
                tokio::time::sleep(RENEW_INTERVAL).await;
                continue;
            };
            let renewing = async {
                tokio::time::sleep_until(next).await;
                self.renew(admin).await
            };
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(until) => {
                    let mut state = self.state.lock();
                    state.token.cancel();
                    state.until = None;
                    drop(state);
                    tracing::warn!("lost contact with a majority of nodes; stopping links");
                }
                renewed = renewing => {
                    next = Instant::now() + if renewed { RENEW_INTERVAL } else { Duration::from_millis(200) };
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_counts_from_read_start_and_expiry_cancels_the_token() {
        let lease = Lease::default();
        assert!(!lease.is_valid());
        assert!(lease.extend(Instant::now() - Duration::from_secs(2)));
        let first = lease.token();
        tokio::time::advance(Duration::from_secs(4)).await;
        assert!(lease.is_valid());
        assert!(lease.extend(Instant::now()));
        tokio::time::advance(Duration::from_secs(8)).await;
        assert!(!lease.is_valid() && !first.is_cancelled());
        assert!(lease.extend(Instant::now()));
        assert!(first.is_cancelled() && !lease.token().is_cancelled());
    }
}
