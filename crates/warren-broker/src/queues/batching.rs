//! Batches the inputs of a task that has many senders, so that the inputs are processed together.

use tokio::sync::mpsc;

/// Yields once so that other ready tasks can run, and adds their inputs to the batch, up to `limit`.
///
/// tokio runs a woken task immediately after the task that woke it. With many synchronous publishers, every message
/// would become its own batch and record (`docs/design/sessions.md`).
pub(crate) async fn extend_batch<T>(inputs: &mut mpsc::Receiver<T>, batch: &mut Vec<T>, limit: usize) {
    tokio::task::yield_now().await;
    while batch.len() < limit
        && let Ok(input) = inputs.try_recv()
    {
        batch.push(input);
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
        extend_batch(&mut inputs, &mut batch, 4).await;
        assert_eq!(batch, [100, 0, 1, 2]);
        extend_batch(&mut inputs, &mut batch, 64).await;
        assert_eq!(batch, [100, 0, 1, 2, 3, 4]);
    }
}
