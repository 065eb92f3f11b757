//! Retries, progress reports and cancellation for commands that send many requests.

mod bar;
mod interrupt;

use std::time::{Duration, Instant};

pub(crate) use self::bar::ProgressBar;
pub(crate) use self::interrupt::{interruptible, is_interrupted};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure};

/// How long a request is retried. This is enough for an election or a node's restart.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The minimum time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Sends a request, and retries it after a 503, a timeout or a connection error.
pub(crate) fn retry<T>(api: &Api, mut request: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut first_failure = None;
    loop {
        let failure = match request() {
            Err(failure) if is_transient(api, &failure) => failure,
            result => return result,
        };
        let since = first_failure.get_or_insert_with(|| {
            eprintln!("{}; retrying for up to {} s", escaped(&failure.to_string()), RETRY_PERIOD.as_secs());
            Instant::now()
        });
        if since.elapsed() >= RETRY_PERIOD || is_interrupted() {
            return Err(failure);
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

pub(crate) fn is_transient(api: &Api, failure: &Failure) -> bool {
    matches!(failure, Failure::Refused { status: 503, .. } | Failure::Timeout { .. })
        || (matches!(failure, Failure::Unreachable { .. }) && !failure.is_unknown_ca())
        // This is how the admin socket reports a node that stopped during the request.
        || (matches!(failure, Failure::InvalidResponse(_)) && api.socket().is_some())
}

/// Prints the progress of a long command to stderr.
pub(crate) struct Progress {
    printed: Instant,
    /// The result so far; `None` before the first response.
    summary: Option<String>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { printed: Instant::now(), summary: None }
    }

    pub(crate) fn update(&mut self, summary: String) {
        if self.printed.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("{summary}");
            self.printed = Instant::now();
        }
        self.summary = Some(summary);
    }

    /// Like [`retry`], and prints the result so far if the request fails permanently.
    pub(crate) fn send<T>(
        &self,
        api: &Api,
        request: impl FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.send_once(|| retry(api, request))
    }

    /// Sends a request unless Ctrl-C has stopped the command, and prints the result so far if it fails.
    pub(crate) fn send_once<T>(&self, request: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
        if is_interrupted() {
            let summary = self.summary.as_deref().unwrap_or("nothing was changed");
            return Err(Failure::Failed(format!("cancelled: {summary}")));
        }
        request().inspect_err(|_| {
            if let Some(summary) = &self.summary {
                eprintln!("before the error: {summary}");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_failures_are_retried() {
        let api = Api::new("127.0.0.1:1", "guest:guest", 1, None).unwrap();
        let unreachable =
            |reason: &str| Failure::Unreachable { node: String::new(), reason: reason.to_owned() };
        for (failure, is_retried) in [
            (Failure::Refused { status: 503, reason: String::new() }, true),
            (unreachable("connection reset"), true),
            (unreachable("UnknownIssuer"), false),
            (Failure::Refused { status: 400, reason: String::new() }, false),
            (Failure::AccessDenied(String::new()), false),
        ] {
            let (context, mut first) = (format!("{failure:?}"), Some(failure));
            assert_eq!(retry(&api, || first.take().map_or(Ok(()), Err)).is_ok(), is_retried, "{context}");
        }
    }
}
