//! Compares the digests of both clusters at one cut.

use std::collections::BTreeMap;
use std::time::Duration;

use warren_proto::standby::remote_request::Kind;
use warren_proto::standby::{Comparison, Cut, Digest, Digests, Encoding as _, RemoteRequest};
use warren_rpc::remote::{Keys, RemoteClient};

use super::calls;
use super::state::StandbyNode;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the digests that both clusters' leaders are computing, and compares them.
pub(super) async fn compare(
    standby: &StandbyNode,
    cut: &Cut,
    address: &str,
    keys: &Keys,
) -> Result<Comparison, String> {
    let client = RemoteClient::new(standby.broker.peers());
    let request = RemoteRequest { kind: Some(Kind::Digests(cut.digests)) }.encode_to_vec();
    let (own, primary) = loop {
        let own = calls::collect_digests(standby, cut.digests).await?;
        let response = client.call(address, keys, request.clone().into(), POLL_TIMEOUT).await;
        let primary = Digests::decode(response.map_err(|error| error.to_string())?)
            .map_err(|error| error.to_string())?;
        if own.is_done && primary.is_done {
            break (by_group(own), by_group(primary));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let mut comparison = Comparison { cut_ms: cut.time_ms, ..Comparison::default() };
    for (_, group) in cut.indexes.iter().zip(0..) {
        let (Some(own), Some(primary)) = (own.get(&group), primary.get(&group)) else {
            return Err("a node has failed during the comparison; try again".to_owned());
        };
        comparison.shards = group;
        comparison.messages += primary.messages;
        comparison.differing.extend((own != primary).then_some(group));
    }
    Ok(comparison)
}

fn by_group(digests: Digests) -> BTreeMap<u32, Digest> {
    digests.digests.into_iter().map(|digest| (digest.group, digest)).collect()
}
