//! Worker threads for the benchmarks that use blocking connections: churn and connection setup.

use std::thread;

use crate::error::BenchError;

/// Runs `work` for each index in `0..count` on its own thread, and returns the results in order.
///
/// # Errors
/// Returns the error of the first failed worker. The other workers still run to completion.
pub(crate) fn run_workers<T: Send>(
    count: usize,
    work: impl Fn(usize) -> Result<T, BenchError> + Sync,
) -> Result<Vec<T>, BenchError> {
    let work = &work;
    thread::scope(|scope| {
        let workers: Vec<_> = (0..count).map(|index| scope.spawn(move || work(index))).collect();
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|panicked| std::panic::resume_unwind(panicked)))
            .collect()
    })
}

/// Returns the share of `total` for worker `index` of `count`.
pub(crate) fn worker_share(total: u64, index: usize, count: usize) -> u64 {
    let (index, count) = (index as u64, count.max(1) as u64);
    total / count + u64::from(index < total % count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_differ_by_one_at_most() {
        for (total, count) in [(0, 3), (2, 3), (10, 3), (9, 3), (1, 1)] {
            let shares: Vec<u64> = (0..count).map(|index| worker_share(total, index, count)).collect();
            assert_eq!(shares.iter().sum::<u64>(), total);
            assert!(shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1);
        }
    }

    #[test]
    fn results_come_in_order_and_an_error_is_not_swallowed() {
        assert_eq!(run_workers(4, Ok).unwrap(), [0, 1, 2, 3]);
        let failing = |index| if index == 2 { Err(BenchError::Usage("two".to_owned())) } else { Ok(index) };
        assert_eq!(run_workers(4, failing).unwrap_err().to_string(), "two");
    }
}
