//! The pump's connection to the destination. It is opened again after a failure, while the source stays connected.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::end::LinkEnd;
use crate::client::ClientError;
use crate::cluster::Identity;
use crate::reconnect::{Reconnect, is_stable};
use crate::status::{Side, Status};

type Opening<'a, E> = BoxFuture<'a, Result<E, ClientError>>;

/// Opens a link's destination again.
pub(crate) struct Reopener<'a, E> {
    open: Box<dyn Fn() -> Opening<'a, E> + Send + 'a>,
    identity: &'a Identity,
    reconnect: Reconnect,
}

impl<'a, E> Reopener<'a, E> {
    /// Returns `None` if `delay` is zero, which disables reconnecting.
    pub(crate) fn new<F: Future<Output = Result<E, ClientError>> + Send + 'a>(
        identity: &'a Identity,
        delay: Duration,
        open: impl Fn() -> F + Send + 'a,
    ) -> Option<Self> {
        let open = Box::new(move || Box::pin(open()) as Opening<'a, E>);
        (!delay.is_zero()).then(|| Self { open, identity, reconnect: Reconnect::new(delay) })
    }
}

/// A destination that is connected or connecting.
pub(super) struct Destination<'a, E> {
    end: Option<E>,
    connected_at: Instant,
    /// The attempt to connect, while `end` is `None`.
    opening: Opening<'a, E>,
    reopener: Option<Reopener<'a, E>>,
    status: &'a Status,
}

impl<'a, E: LinkEnd + 'a> Destination<'a, E> {
    pub(super) fn new(end: E, reopener: Option<Reopener<'a, E>>, status: &'a Status) -> Self {
        let opening = Box::pin(std::future::pending());
        Self { end: Some(end), connected_at: Instant::now(), opening, reopener, status }
    }

    pub(super) fn end(&self) -> Option<&E> {
        self.end.as_ref()
    }

    pub(super) fn end_mut(&mut self) -> Option<&mut E> {
        self.end.as_mut()
    }

    /// Returns after any progress, which includes a new connection. This method is cancel safe, but
    /// [`Self::reconnect`] must follow an error.
    pub(super) async fn wait(&mut self) -> Result<(), ClientError> {
        if let Some(end) = &mut self.end {
            return end.wait(true).await;
        }
        self.end = Some(self.opening.as_mut().await?);
        self.connected_at = Instant::now();
        self.status.set_reconnected();
        Ok(())
    }

    /// Reports a failure, and starts the next attempt to connect. Returns the reported reason.
    ///
    /// # Errors
    /// Returns `error` if this destination does not reconnect.
    pub(super) fn reconnect(&mut self, error: ClientError) -> Result<String, ClientError> {
        let Some(Reopener { open, identity, reconnect }) = &mut self.reopener else { return Err(error) };
        let (failed, status) = (self.end.take(), self.status);
        let reason = format!("{}: {error}", Side::Destination.name());
        status.set_failed(&reason);
        reconnect.record_failure(failed.is_some() && is_stable(self.connected_at), identity, &reason);
        let (pause, opening) = (reconnect.take_pause(), open());
        self.opening = Box::pin(async move {
            if let Some(failed) = failed {
                failed.close().await;
            }
            tokio::time::sleep(pause).await;
            status.set_starting();
            status.track_request(Side::Destination, opening).await
        });
        Ok(reason)
    }

    pub(super) async fn close(self) {
        if let Some(end) = self.end {
            end.close().await;
        }
    }
}
