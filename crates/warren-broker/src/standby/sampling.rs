//! Samples a cut of this cluster's logs.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Cut, Sample, Sampled, Samples};
use warren_standby::cut;
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::{GroupId, NodeId};

use super::calls::{self, QUICK_TIMEOUT};
use super::state::StandbyNode;
use crate::clock;

/// Returns a cut, and the lowest seal of its shards. Unless `digests` is 0, the leaders also start to compute digests.
pub(super) async fn sample(standby: &StandbyNode, digests: u64) -> Result<(Cut, u64), String> {
    let (time, shards) = (clock::now(), standby.broker.catalogue().read().shard_count());
    let first = sample_shards(standby, shards, digests).await?;
    let request = Kind::Sample(Sample { is_metadata: true, digests });
    let metadata: Samples = calls::call_leader(standby, GroupId::METADATA, request, QUICK_TIMEOUT).await?;
    if metadata.shards != shards {
        return Err("shards are being added".to_owned());
    }
    let metadata = cut::collect(metadata.groups, 0, 0)?.first().map_or(0, |sample| sample.index);
    let second = match is_bug_injected(InjectedBug::TornCut) {
        true => first.clone(),
        false => sample_shards(standby, shards, 0).await?,
    };
    let seal = first.iter().map(|sample| sample.seal).min().unwrap_or(0);
    Ok((Cut { digests, ..cut::assemble(time.0, &first, metadata, &second) }, seal))
}

async fn sample_shards(standby: &StandbyNode, shards: u32, digests: u64) -> Result<Vec<Sampled>, String> {
    let leaders: BTreeSet<NodeId> =
        (1..=shards).filter_map(|shard| standby.broker.leader_of(GroupId(shard))).collect();
    let request = Kind::Sample(Sample { is_metadata: false, digests });
    let requests =
        leaders.into_iter().map(|node| calls::call::<Samples>(standby, node, request.clone(), QUICK_TIMEOUT));
    let responses = join_all(requests).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    cut::collect(responses.into_iter().flat_map(|response| response.groups), 1, shards)
}
