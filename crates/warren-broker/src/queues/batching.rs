//! Batches the inputs of a task that has many senders, so that the inputs are processed together.

use tokio::sync::mpsc;

/// The number of consecutive yields without new input after which most yields are skipped.
const EMPTY_YIELDS_MAX: u32 = 8;
/// While yields are being skipped, one call in this many still yields to probe for input.
const PROBE_EVERY: u32 = 16;

/// Tracks whether yielding has recently produced larger batches.
#[derive(Debug, Default)]
pub(crate) struct BatchingHeuristic {
    /// Number of consecutive calls that found no further input.
    empty_yields: u32,
}

impl BatchingHeuristic {
    /// Yields once so that other ready tasks can run, and adds their inputs to the batch, up to `limit`.
    ///
    /// tokio runs a woken task immediately after the task that woke it. With many synchronous publishers, every message
    /// would become its own batch and record. Yielding in the session and its host saves a fifth of the CPU per message
    /// (`docs/design/sessions.md`). Without other senders, a yield only polls the sockets and wakes another thread.
    pub(crate) async fn join<T>(&mut self, inputs: &mut mpsc::Receiver<T>, batch: &mut Vec<T>, limit: usize) {
        if self.empty_yields < EMPTY_YIELDS_MAX || self.empty_yields.is_multiple_of(PROBE_EVERY) {
            tokio::task::yield_now().await;
        }
        let before = batch.len();
        while batch.len() < limit
            && let Ok(input) = inputs.try_recv()
        {
            batch.push(input);
        }
        self.empty_yields = if batch.len() > before { 0 } else { self.empty_yields.wrapping_add(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn inputs_of_ready_tasks_are_batched_up_to_the_limit() {
        let (sender, mut inputs) = mpsc::channel(8);
        for number in 0..5 {
            let sender = sender.clone();
            tokio::spawn(async move { sender.send(number).await });
        }
        let mut batch = vec![100];
        let mut batching = BatchingHeuristic::default();
        batching.join(&mut inputs, &mut batch, 4).await;
        assert_eq!(batch, [100, 0, 1, 2]);
        batching.join(&mut inputs, &mut batch, 64).await;
        assert_eq!(batch, [100, 0, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn a_single_sender_rarely_yields_and_a_second_one_is_detected_soon() {
        let (sender, mut inputs) = mpsc::channel(8);
        let (mut batching, mut batch) = (BatchingHeuristic::default(), Vec::new());
        for _ in 0..20 {
            batching.join(&mut inputs, &mut batch, 64).await;
        }
        let mut joins = 0;
        while batch.is_empty() {
            let sender = sender.clone();
            let other = tokio::spawn(async move { sender.send(1).await });
            batching.join(&mut inputs, &mut batch, 64).await;
            if batch.is_empty() {
                other.abort();
            }
            joins += 1;
        }
        assert!((2..=16).contains(&joins), "{joins}");
    }
}
