//! Runs the system's resolver, and remembers each name's last addresses.
//!
//! A lookup blocks its thread for as long as the name servers are silent, and cannot be cancelled. Lookups therefore
//! have their own threads instead of tokio's blocking pool, which the store needs, and callers share a lookup.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::outcomes::Outcomes;

/// Maximum number of concurrent lookups. Further ones wait.
const LOOKUPS_MAX: usize = 64;
/// Maximum number of remembered names. The one with the oldest lookup is evicted.
const NAMES_MAX: usize = 1024;
/// The texts of `EAI_AGAIN` in glibc and musl. The standard library does not expose the code.
const TEMPORARY_FAILURES: [&str; 2] = ["Temporary failure", "Try again"];

/// A host name and a port.
pub(crate) type Target = (String, u16);
/// A blocking lookup.
pub(crate) type Lookup = dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type Outcome = Result<Vec<SocketAddr>, LookupError>;

#[derive(Clone, Debug)]
pub(crate) enum LookupError {
    /// No name server gave a result, so the last addresses are still the best guess (RFC 8767).
    Unavailable(String),
    /// The name does not exist. Its last addresses may belong to another host by now.
    NotFound(String),
}

impl From<io::Error> for LookupError {
    fn from(error: io::Error) -> Self {
        let text = error.to_string();
        let reason = text.trim_start_matches("failed to lookup address information: ").to_owned();
        if error.raw_os_error().is_some() || TEMPORARY_FAILURES.iter().any(|known| reason.contains(known)) {
            Self::Unavailable(reason)
        } else {
            Self::NotFound(reason)
        }
    }
}

pub(crate) struct Resolver {
    lookup: Box<Lookup>,
    threads: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    in_flight: HashMap<Target, watch::Receiver<Option<Outcome>>>,
    known: HashMap<Target, Known>,
}

struct Known {
    addresses: Vec<SocketAddr>,
    resolved: Instant,
    outcomes: Outcomes,
}

impl Resolver {
    pub(crate) fn new(lookup: Box<Lookup>) -> Arc<Self> {
        Arc::new(Self { lookup, threads: Arc::new(Semaphore::new(LOOKUPS_MAX)), state: Mutex::default() })
    }

    /// Returns the result of a new lookup, or of the one in flight. If the caller stops waiting, the lookup continues
    /// and its result is remembered.
    pub(crate) async fn resolve(self: &Arc<Self>, target: &Target) -> Outcome {
        let interrupted = || LookupError::Unavailable("the lookup was interrupted".to_owned());
        let in_flight = self.state.lock().in_flight.get(target).cloned();
        let mut outcome = match in_flight {
            Some(outcome) => outcome,
            None => {
                let permit = Arc::clone(&self.threads).acquire_owned().await.map_err(|_| interrupted())?;
                self.start(target, permit)?
            }
        };
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(interrupted()))
    }

    /// Returns the addresses from the last successful lookup, unless that is older than `max_age`.
    pub(crate) fn last_addresses(&self, target: &Target, max_age: Duration) -> Option<Vec<SocketAddr>> {
        let state = self.state.lock();
        let known = state.known.get(target).filter(|known| known.resolved.elapsed() <= max_age);
        known.map(|known| known.addresses.clone())
    }

    /// Gives access to the outcomes of earlier attempts to connect to a target. An unknown target has none.
    pub(crate) fn with_outcomes<T>(&self, target: &Target, access: impl FnOnce(&mut Outcomes) -> T) -> T {
        let mut state = self.state.lock();
        match state.known.get_mut(target) {
            Some(known) => access(&mut known.outcomes),
            None => access(&mut Outcomes::default()),
        }
    }

    fn start(
        self: &Arc<Self>,
        target: &Target,
        permit: OwnedSemaphorePermit,
    ) -> Result<watch::Receiver<Option<Outcome>>, LookupError> {
        let mut state = self.state.lock();
        // Another caller may have started the lookup while this one waited for its permit.
        if let Some(outcome) = state.in_flight.get(target) {
            return Ok(outcome.clone());
        }
        let (sender, receiver) = watch::channel(None);
        let (resolver, owned) = (Arc::clone(self), target.clone());
        std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            let outcome = (resolver.lookup)(&owned.0, owned.1).map_err(LookupError::from);
            resolver.state.lock().finish(owned, &outcome);
            sender.send_replace(Some(outcome));
            drop(permit);
        })?;
        state.in_flight.insert(target.clone(), receiver.clone());
        Ok(receiver)
    }
}

impl State {
    fn finish(&mut self, target: Target, outcome: &Outcome) {
        self.in_flight.remove(&target);
        match outcome {
            Ok(addresses) => {
                let mut outcomes = self.known.remove(&target).map(|known| known.outcomes).unwrap_or_default();
                outcomes.retain(addresses);
                if self.known.len() >= NAMES_MAX {
                    let oldest = self.known.values().map(|known| known.resolved).min();
                    self.known.retain(|_, known| Some(known.resolved) != oldest);
                }
                let known = Known { addresses: addresses.clone(), resolved: Instant::now(), outcomes };
                self.known.insert(target, known);
            }
            Err(LookupError::NotFound(_)) => drop(self.known.remove(&target)),
            Err(LookupError::Unavailable(_)) => {}
        }
    }
}
