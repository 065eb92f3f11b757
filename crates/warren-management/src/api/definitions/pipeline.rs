//! Runs independent changes concurrently, so that the metadata leader commits many of them in one log entry.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

/// Maximum number of changes in flight. It fills one entry, and bounds how long a client's declaration waits behind them.
const IN_FLIGHT_MAX: usize = 256;

/// Runs `change` for each item. After a failure it starts no more, and waits for those in flight.
///
/// # Errors
/// Returns the error of the earliest item that has failed.
pub(super) async fn pipeline<T, E, F>(items: Vec<T>, change: impl Fn(T) -> F) -> Result<(), E>
where
    F: Future<Output = Result<(), E>>,
{
    let (mut items, mut in_flight) = (items.into_iter().enumerate(), FuturesUnordered::new());
    let mut failure: Option<(usize, E)> = None;
    loop {
        while failure.is_none() && in_flight.len() < IN_FLIGHT_MAX {
            let Some((index, item)) = items.next() else { break };
            in_flight.push(numbered(index, change(item)));
        }
        let Some((index, result)) = in_flight.next().await else {
            return failure.map_or(Ok(()), |(_, error)| Err(error));
        };
        if let Err(error) = result
            && failure.as_ref().is_none_or(|(earliest, _)| index < *earliest)
        {
            failure = Some((index, error));
        }
    }
}

async fn numbered<F: Future>(index: usize, future: F) -> (usize, F::Output) {
    (index, future.await)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_failure_stops_new_changes_and_lets_those_in_flight_finish() {
        let (started, finished) = (&Cell::new(0), &Cell::new(0));
        let change = |item: usize| {
            started.set(started.get() + 1);
            async move {
                // Item 1 fails before item 0.
                if item != 1 {
                    tokio::task::yield_now().await;
                }
                finished.set(finished.get() + 1);
                if item < 2 { Err(item) } else { Ok(()) }
            }
        };
        assert_eq!(pipeline((0..10 * IN_FLIGHT_MAX).collect(), change).await, Err(0));
        assert_eq!((started.get(), finished.get()), (IN_FLIGHT_MAX, IN_FLIGHT_MAX));
    }
}
