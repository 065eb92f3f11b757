//! Passes an operator's requests from the clients' runtime to the nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;
use warren_broker::admin::{AdminError, Operator};

use crate::trace::Trace;

/// The pause before a failed request is repeated.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A request for any node. Dropping it fails it.
type Request = Box<dyn FnOnce(Arc<Operator>) -> BoxFuture<'static, ()> + Send>;

/// The requests that the world has yet to pass to a node. Clones share them.
#[derive(Clone)]
pub(crate) struct AdminClient {
    trace: Trace,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    unsent: Vec<Request>,
    last_failure: String,
}

impl AdminClient {
    pub(crate) fn new(trace: Trace) -> Self {
        Self { trace, state: Arc::default() }
    }

    pub(crate) fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state.lock().unsent)
    }

    pub(crate) fn last_failure(&self) -> String {
        self.state.lock().last_failure.clone()
    }

    /// Repeats a request until it succeeds. Also returns the number of failures.
    pub(super) async fn retry<T, F>(
        &self,
        what: &str,
        request: impl FnOnce(Arc<Operator>) -> F + Clone + Send + 'static,
    ) -> (T, u64)
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let mut failures = 0;
        loop {
            let error = match self.send(request.clone()).await {
                Ok(response) => return (response, failures),
                Err(error) => format!("failed to {what}: {error}"),
            };
            self.trace.record(format_args!("{error}"));
            self.state.lock().last_failure = error;
            failures += 1;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Runs a request on one node. It is never abandoned, because it could then take effect in a later step.
    async fn send<T, F>(
        &self,
        request: impl FnOnce(Arc<Operator>) -> F + Send + 'static,
    ) -> Result<T, AdminError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let (sender, response) = oneshot::channel();
        let run = |admin| async move { drop(sender.send(request(admin).await)) }.boxed();
        self.state.lock().unsent.push(Box::new(run));
        response.await.unwrap_or_else(|_| Err(AdminError::Unavailable("the node is down".to_owned())))
    }
}
