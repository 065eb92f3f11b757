//! Finds the seeds of a cluster through the address records of one DNS name.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use warren_broker::BrokerConfig;

const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive lookups that must agree. Nodes that start together appear in DNS one after another, and a
/// node that saw only itself would form a cluster of its own.
const STABLE_LOOKUPS: usize = 4;
/// Number of lookups between two log lines.
const LOG_EVERY: usize = 15;

/// Sets the seeds to the addresses of `name`, which is `HOST:PORT`. A new node waits until there are at least
/// `expect` of them. An existing member knows its peers, and does not wait.
pub(crate) async fn resolve_seeds(name: &str, config: &mut BrokerConfig) {
    let is_member = warren_config::data_files::has_store(&config.data_dir);
    let (mut seeds, mut agreeing) = (Vec::new(), 0);
    for attempt in 0_usize.. {
        let addresses = tokio::net::lookup_host(name).await.into_iter().flatten().collect();
        // Binding succeeds only for an address of this host.
        let is_own = |address: &SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
        let found = to_seeds(addresses, &config.cluster_advertise, is_own);
        agreeing = if found == seeds { agreeing + 1 } else { 1 };
        seeds = found;
        if is_member || (agreeing >= STABLE_LOOKUPS && seeds.len() >= config.expect) {
            break;
        }
        if attempt % LOG_EVERY == 0 {
            tracing::info!(
                name,
                found = seeds.len(),
                expected = config.expect,
                "waiting for peers to appear in DNS"
            );
        }
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
    tracing::info!(name, ?seeds, "discovered peers in DNS");
    config.expect = config.expect.max(seeds.len());
    config.seeds = seeds;
}

/// Converts resolved addresses to seeds, listing each node once. If there are any IPv4 addresses, only those
/// are used. This node is listed by its advertised address.
fn to_seeds(
    mut addresses: Vec<SocketAddr>,
    advertised: &str,
    is_own: impl Fn(&SocketAddr) -> bool,
) -> Vec<String> {
    if addresses.iter().any(SocketAddr::is_ipv4) {
        addresses.retain(SocketAddr::is_ipv4);
    }
    let seed =
        |address: &SocketAddr| if is_own(address) { advertised.to_owned() } else { address.to_string() };
    addresses.iter().map(seed).collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_becomes_one_seed() {
        let addresses =
            ["10.0.0.2:1", "[fd00::2]:1", "10.0.0.1:1", "10.0.0.2:1"].map(|text| text.parse().unwrap());
        let seeds = to_seeds(addresses.to_vec(), "own:1", |address| *address == addresses[2]);
        assert_eq!(seeds, ["10.0.0.2:1", "own:1"]);
    }
}
