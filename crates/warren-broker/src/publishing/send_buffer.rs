//! Sends batches to a bounded channel in order, without blocking the caller.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The items that wait for capacity in one channel. The caller must limit the number of items in flight.
pub(super) struct SendBuffer<T>(Arc<Mutex<Option<Vec<T>>>>);

impl<T> Default for SendBuffer<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(None)))
    }
}

impl<T: Send + 'static> SendBuffer<T> {
    /// Sends the batch, or appends it to the one that is waiting. A closed channel drops it.
    pub(super) fn send<M: Send + 'static>(
        &self,
        channel: &mpsc::Sender<M>,
        batch: Vec<T>,
        wrap: fn(Vec<T>) -> M,
    ) {
        let mut waiting = self.0.lock();
        if let Some(earlier) = waiting.as_mut() {
            earlier.extend(batch);
        } else if let Ok(permit) = channel.try_reserve() {
            permit.send(wrap(batch));
        } else {
            *waiting = Some(batch);
            let (buffer, channel) = (Arc::clone(&self.0), channel.clone());
            tokio::spawn(async move {
                let permit = channel.reserve_owned().await;
                // The lock is held during the send, so that the next batch cannot overtake this one.
                let mut waiting = buffer.lock();
                if let (Ok(permit), Some(batch)) = (permit, waiting.take()) {
                    permit.send(wrap(batch));
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_batch_does_not_overtake_one_that_waits_for_capacity() {
        let (channel, mut received) = mpsc::channel::<Vec<u8>>(1);
        let buffer = SendBuffer::<u8>::default();
        let send = |item: u8| buffer.send(&channel, vec![item], std::convert::identity);
        send(1);
        send(2);
        assert_eq!(received.try_recv().unwrap(), [1]);
        // The channel has capacity again, but the task for the second batch has not run yet.
        send(3);
        assert_eq!(received.recv().await.unwrap(), [2, 3]);
        send(4);
        assert_eq!(received.try_recv().unwrap(), [4]);
    }
}
