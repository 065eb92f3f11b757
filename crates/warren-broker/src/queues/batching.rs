//! Collects the inputs of tasks that many others feed, so that they are processed together.

use tokio::sync::mpsc;

/// After this many consecutive yields that brought no input, most yields are skipped.
const ALONE: u32 = 8;
/// One in so many is then tried all the same.
const TRIED: u32 = 16;

/// Whether a task's feeders send at the same time.
#[derive(Debug, Default)]
pub(crate) struct BatchingHeuristic {
    /// Joins in a row that brought nobody.
    alone: u32,
}

impl BatchingHeuristic {
    /// Yields once, so that other tasks that are ready can run, and adds the inputs that they send, up to `most`.
    ///
    /// Tokio runs a task that another one wakes right after that one, before all others that are ready. With many
    /// publishers that wait for each confirm, every message would make a batch and a record of its own; yielding
    /// in a session and in its host saves a fifth of the CPU per message (`docs/design/sessions.md`). Where nobody
    /// else comes, a yield costs a look at the sockets, and wakes another thread.
    pub(crate) async fn join<T>(&mut self, inputs: &mut mpsc::Receiver<T>, batch: &mut Vec<T>, most: usize) {
        if self.alone < ALONE || self.alone.is_multiple_of(TRIED) {
            tokio::task::yield_now().await;
        }
        let before = batch.len();
        while batch.len() < most
            && let Ok(input) = inputs.try_recv()
        {
            batch.push(input);
        }
        self.alone = if batch.len() > before { 0 } else { self.alone.wrapping_add(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_others_are_about_to_send_is_taken_together_up_to_the_bound() {
        let (sender, mut inputs) = mpsc::channel(8);
        for number in 0..5 {
            let sender = sender.clone();
            tokio::spawn(async move { sender.send(number).await });
        }
        let mut batch = vec![100];
        let mut company = BatchingHeuristic::default();
        company.join(&mut inputs, &mut batch, 4).await;
        assert_eq!(batch, [100, 0, 1, 2]);
        company.join(&mut inputs, &mut batch, 64).await;
        assert_eq!(batch, [100, 0, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn who_is_alone_seldom_waits_and_notices_company_soon() {
        let (sender, mut inputs) = mpsc::channel(8);
        let (mut company, mut batch) = (BatchingHeuristic::default(), Vec::new());
        for _ in 0..20 {
            company.join(&mut inputs, &mut batch, 64).await;
        }
        let mut joins = 0;
        while batch.is_empty() {
            let sender = sender.clone();
            let other = tokio::spawn(async move { sender.send(1).await });
            company.join(&mut inputs, &mut batch, 64).await;
            if batch.is_empty() {
                other.abort();
            }
            joins += 1;
        }
        assert!((2..=16).contains(&joins), "{joins}");
    }
}
