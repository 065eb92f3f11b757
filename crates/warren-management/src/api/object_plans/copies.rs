//! Changes the number of copies of the cluster or of a queue, with a plan: the moves, their size, and the failures that
//! the cluster then tolerates.

use warren_api::problems::CopyProblem;
use warren_api::{VoterCount, tolerated_failures};
use warren_broker::admin::{CopiesForecast, QueueCopiesChange, Subject};

use super::plural;
use crate::api::cluster::node_names::find_node;
use crate::api::plan::Plan;
use crate::api::{ApiRequest, NodeNames};
use crate::error::ApiError;
use crate::request::body;
use crate::response::reply::Reply;

/// Maximum number of shards that a plan describes in one list.
const SHARDS_MAX: usize = 32;

impl ApiRequest<'_> {
    /// Sets the number of copies that every shard should have.
    pub(crate) async fn put_replica_count(&self) -> Result<Reply, ApiError> {
        self.body.require_keys(&["count"])?;
        self.body.deny_unknown_keys(&["count"])?;
        let count = self.count()?;
        let plan = || async move {
            let mut plan = self.plan(Vec::<Subject>::new()).await?;
            let forecast = self.admin.forecast_copies(count).await?;
            plan.depend_on(&(
                forecast.present,
                &forecast.approved.iter().map(|(shard, copies, _)| (shard.0, *copies)).collect::<Vec<_>>(),
            ));
            describe(&mut plan, count, &forecast, &self.node_names());
            Ok(plan)
        };
        let run = |plan: Plan| async move {
            self.require_force(&plan)?;
            self.admin.set_copies(count).await?;
            Ok(Reply::NoContent)
        };
        self.planned(plan, run).await
    }

    /// Changes the number of copies that a queue asks for.
    pub(crate) async fn put_queue_replicas(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["count", "add", "remove"])?;
        let nodes = self.admin.nodes();
        let member = |name| find_node(&nodes, name).map_or(name, |node| node.name.as_str());
        let change = match (self.body.get("count"), self.body.text("add")?, self.body.text("remove")?) {
            (Some(_), None, None) => QueueCopiesChange::RaiseTo(self.count()?),
            (None, Some(node), None) => QueueCopiesChange::Add(member(node)),
            (None, None, Some(node)) => QueueCopiesChange::Remove(member(node)),
            _ => return Err(ApiError::BadRequest("give exactly one of count, add and remove".to_owned())),
        };
        let plan = || async move {
            let mut plan = self.plan(Vec::<Subject>::new()).await?;
            let copies = self.admin.check_queue_copies(vhost, queue, change)?;
            plan.depend_on(&copies);
            if let Some(copies) = copies {
                plan.select([format!("queue '{queue}'")]);
                let sentence = format!("queue '{queue}' then asks for {}", plural(copies, "replica"));
                match change {
                    QueueCopiesChange::Remove(_) => plan.give_up(sentence),
                    QueueCopiesChange::RaiseTo(_) | QueueCopiesChange::Add(_) => {
                        plan.preview.steps = Some(vec![sentence])
                    }
                }
            }
            Ok(plan)
        };
        let run = async move {
            self.admin.change_queue_copies(vhost, queue, change).await?;
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(plan, run).await
    }

    fn count(&self) -> Result<u32, ApiError> {
        let count = self.body.get("count").and_then(body::integer).and_then(|count| count.try_into().ok());
        count.ok_or_else(|| ApiError::BadRequest("count must be a positive integer".to_owned()))
    }
}

fn describe(plan: &mut Plan, count: u32, forecast: &CopiesForecast, names: &NodeNames) {
    let CopiesForecast { present, changes, voters, approved, problems } = forecast;
    let mut steps = vec![match count == *present {
        true => format!("the number of replicas stays {count}"),
        false => format!("the number of replicas changes from {present} to {count}"),
    }];
    let requests = approved.iter().map(|(shard, copies, queue)| {
        format!("shard {shard}: {queue} gets the {copies} replicas that it asks for")
    });
    steps.extend(shortened(requests));
    steps.extend(shortened(changes.iter().map(|change| {
        let list = |verb: &str, nodes: &[_]| {
            (!nodes.is_empty()).then(|| format!("{verb} {}", names.all(nodes).join(", ")))
        };
        let parts =
            Vec::from_iter(list("add", &change.added).into_iter().chain(list("remove", &change.removed)));
        format!("shard {} ({}): {}", change.shard, mebibytes(change.bytes), parts.join("; "))
    })));
    let (added, removed) = changes.iter().fold((0, 0), |(added, removed), change| {
        (added + change.added.len(), removed + change.removed.len())
    });
    let bytes = changes
        .iter()
        .map(|change| change.bytes.saturating_mul(change.added.len() as u64))
        .fold(0, u64::saturating_add);
    steps.push(format!(
        "the moves add {} and remove {removed}, and copy {} ({bytes} bytes)",
        plural(added, "replica"),
        mebibytes(bytes)
    ));
    let groups =
        voters.iter().map(|(total, sound)| VoterCount { total: *total as u64, sound: *sound as u64 });
    let tolerated = tolerated_failures(groups).unwrap_or_default();
    let outcome = format!("the cluster then tolerates {}", plural(tolerated, "node failure"));
    if count < *present {
        plan.lose(format!(
            "every shard keeps {count} instead of {present} replicas, unless a queue asks for more"
        ));
    }
    steps.push(outcome);
    if count.is_multiple_of(2) {
        plan.warn(format!("{count} replicas tolerate no more failures than {}", count - 1));
    }
    let short = problems.iter().filter_map(|problem| match problem {
        CopyProblem::TooFew { shard, replicas, wanted, shortage, .. } => Some(format!(
            "shard {shard} gets only {replicas} of {wanted} replicas, because {}",
            shortage.as_str()
        )),
        _ => None,
    });
    shortened(short).into_iter().for_each(|sentence| plan.warn(sentence));
    plan.preview.steps = Some(steps);
    (plan.preview.bytes_copied, plan.preview.tolerated_failures) = (Some(bytes), Some(tolerated));
}

/// Keeps the first lines about shards, and counts the others.
fn shortened(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    let more = lines.len().saturating_sub(SHARDS_MAX);
    lines.truncate(SHARDS_MAX);
    lines.extend((more > 0).then(|| format!("and {}", plural(more, "more shard"))));
    lines
}

fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10) >> 20;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}
