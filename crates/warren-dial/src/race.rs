//! Staggers connection attempts over several addresses (RFC 8305 §5). hyper's connector staggers only the two address
//! families, so a silent address would still hide the others of its family.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};

/// How long an attempt runs alone before the next one starts, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

pub(crate) enum Outcome<T> {
    /// `silent` lists the earlier addresses that had not responded by then.
    Connected {
        stream: T,
        address: SocketAddr,
        silent: Vec<SocketAddr>,
    },
    Failed(Vec<(SocketAddr, io::Error)>),
}

/// Returns the first connection. An attempt starts when the previous one fails or is slow, and the slow one continues.
/// A refusal at the `decisive` address ends all attempts.
pub(crate) async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: &[SocketAddr],
    decisive: Option<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> Outcome<T> {
    let (mut waiting, mut attempts) = (addresses.iter().copied(), FuturesUnordered::new());
    let mut failures: Vec<(SocketAddr, io::Error)> = Vec::new();
    loop {
        if let Some(address) = waiting.next() {
            let connecting = attempt(address);
            attempts.push(async move { (address, connecting.await) });
        }
        let finished = if waiting.len() == 0 {
            Ok(attempts.next().await)
        } else {
            tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await
        };
        match finished {
            Ok(Some((address, Ok(stream)))) => {
                failures.retain(|(_, error)| error.kind() != io::ErrorKind::TimedOut);
                let earlier = addresses.iter().copied().take_while(|earlier| *earlier != address);
                let silent = earlier.filter(|earlier| failures.iter().all(|(failed, _)| failed != earlier));
                return Outcome::Connected { stream, address, silent: silent.collect() };
            }
            Ok(Some((address, Err(error)))) => {
                let is_final = decisive == Some(address) && error.kind() == io::ErrorKind::ConnectionRefused;
                failures.push((address, error));
                if is_final {
                    return Outcome::Failed(failures);
                }
            }
            Ok(None) => return Outcome::Failed(failures),
            Err(_slow) => {}
        }
    }
}
