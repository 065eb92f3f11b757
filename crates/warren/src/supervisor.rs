//! Reports the node's state to systemd, or to another supervisor that implements `sd_notify`. Without
//! `NOTIFY_SOCKET`, it does nothing.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the startup timeout is extended. Replaying a long log can take a while.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
/// The length of each extension, in microseconds.
const EXTENSION_US: u32 = 30_000_000;
/// How long a node waits for its peers before it reports readiness anyway. Otherwise, hosts that are started one
/// after another would deadlock.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of notifications that are buffered for an unresponsive supervisor. Further ones are dropped.
const BUFFER_MAX: usize = 64;

/// A message to the supervisor.
enum Notification {
    Ready,
    Stopping,
    Status(String),
    Watchdog,
    ExtendTimeout,
}

/// The connection to the supervisor.
#[derive(Debug)]
pub(crate) struct Supervisor {
    since: Instant,
    /// Cancelled when startup is over, which stops extending the startup timeout.
    started: CancellationToken,
    sender: Option<SyncSender<Notification>>,
}

impl Supervisor {
    /// Starts extending the startup timeout and sending watchdog notifications.
    pub(crate) fn start() -> Self {
        let started = CancellationToken::new();
        let sender = std::env::var_os("NOTIFY_SOCKET").and_then(|_| {
            let (sender, receiver) = sync_channel(BUFFER_MAX);
            // Sending blocks if the supervisor does not read, so it has a thread of its own.
            let thread =
                std::thread::Builder::new().name("supervisor".to_owned()).spawn(move || forward(&receiver));
            thread.ok().map(|_| sender)
        });
        if let Some(sender) = &sender {
            let extend = repeat(sender.clone(), EXTEND_INTERVAL, || Notification::ExtendTimeout);
            tokio::spawn(started.clone().run_until_cancelled_owned(extend));
            if let Some(period) = sd_notify::watchdog_enabled() {
                tokio::spawn(repeat(sender.clone(), period / 3, || Notification::Watchdog));
            }
        }
        Self { since: Instant::now(), started, sender }
    }

    /// Reports that the node serves clients.
    pub(crate) fn notify_ready(&self) {
        self.started.cancel();
        self.send_all([Notification::Status("serving clients".to_owned()), Notification::Ready]);
    }

    /// Reports why the node does not serve clients yet.
    pub(crate) fn notify_waiting(&self, reason: &str) {
        if !self.started.is_cancelled() && self.since.elapsed() >= PEER_TIMEOUT {
            self.started.cancel();
            self.send_all([
                Notification::Status(format!("not serving clients yet: {reason}")),
                Notification::Ready,
            ]);
        }
    }

    /// Reports that the node is shutting down.
    pub(crate) fn notify_stopping(&self) {
        self.started.cancel();
        self.send_all([
            Notification::Status("transferring leadership and closing connections".to_owned()),
            Notification::Stopping,
        ]);
    }

    fn send_all(&self, all: [Notification; 2]) {
        let Some(sender) = &self.sender else { return };
        for notification in all {
            send(sender, notification);
        }
    }
}

fn send(sender: &SyncSender<Notification>, notification: Notification) {
    if sender.try_send(notification).is_err() {
        tracing::debug!("the supervisor is not reading notifications; dropping one");
    }
}

/// Sends a notification periodically, which also proves that the runtime is not stalled.
async fn repeat(sender: SyncSender<Notification>, period: Duration, notification: impl Fn() -> Notification) {
    let mut interval = tokio::time::interval(period.max(Duration::from_millis(100)));
    loop {
        interval.tick().await;
        send(&sender, notification());
    }
}

fn forward(receiver: &Receiver<Notification>) {
    while let Ok(notification) = receiver.recv() {
        let state = match &notification {
            Notification::Ready => NotifyState::Ready,
            Notification::Stopping => NotifyState::Stopping,
            Notification::Status(text) => NotifyState::Status(text),
            Notification::Watchdog => NotifyState::Watchdog,
            Notification::ExtendTimeout => NotifyState::ExtendTimeoutUsec(EXTENSION_US),
        };
        if let Err(error) = sd_notify::notify(&[state]) {
            tracing::debug!(%error, "failed to notify the supervisor");
        }
    }
}
