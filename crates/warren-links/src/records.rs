//! The replicated state of links besides their definitions: their owners, the nodes that run them, and restart
//! requests. The records are global parameters whose names start with `internal`. Listings and exports hide
//! such names, even in releases without links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use warren_broker::admin::ParameterRecord;
use warren_broker::interfaces::links::{Owner, RECORD_PREFIX};
use warren_types::NodeId;

/// Identifies a link, or a parameter that defines links, in records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Id(String);

impl Id {
    /// Derives an id by hashing these parts.
    pub(crate) fn of(parts: &[&str]) -> Self {
        let mut digest = Sha256::new();
        for part in parts {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part.as_bytes());
        }
        Self(digest.finalize().iter().take(16).map(|byte| format!("{byte:02x}")).collect())
    }

    /// The eight-digit id of a federation link in RabbitMQ's API.
    pub(crate) fn short(&self) -> &str {
        self.0.get(..8).unwrap_or_default()
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The id under which a parameter's records are stored.
pub(crate) fn parameter_id(component: &str, vhost: &str, name: &str) -> Id {
    Id::of(&[component, vhost, name])
}

/// Returns the two ids under which a vhost parameter's owner can be stored: that of its name, which is used before log
/// format 10, and that of its whole definition.
pub(crate) fn owner_ids(parameter: &ParameterRecord) -> Option<[Id; 2]> {
    let ParameterRecord { vhost, component, name, value } = parameter;
    let vhost = vhost.as_deref()?;
    Some([parameter_id(component, vhost, name), Id::of(&[component.as_str(), vhost, name, value])])
}

/// The node that runs a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    /// The node's id.
    pub(crate) node: NodeId,
    /// Uniquely identifies this assignment.
    pub(crate) token: String,
    /// The token of the previous assignment; empty for the first.
    pub(crate) previous: String,
}

/// The state of a link, as recorded by the last node that ran it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunnerState {
    /// The token of the assignment under which the node ran the link.
    pub(crate) token: String,
    /// Whether the node has stopped the link permanently.
    pub(crate) has_stopped: bool,
}

/// All link records, grouped by kind.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The owner of each parameter.
    pub(crate) owners: BTreeMap<Id, Owner>,
    /// The node that runs each link.
    pub(crate) assignments: BTreeMap<Id, Assignment>,
    /// The state that each link's node recorded last.
    pub(crate) runners: BTreeMap<Id, RunnerState>,
    /// A nonce that changes with each request to restart the link.
    pub(crate) restarts: BTreeMap<Id, String>,
    /// Distinguishes a shovel from a deleted one with the same name.
    pub(crate) generations: BTreeMap<Id, u64>,
}

/// The record kinds, as they appear in parameter names.
const OWNER: &str = "owner";
const NODE: &str = "node";
const RUNNER: &str = "runner";
const RESTART: &str = "restart";
const CLUSTER: &str = "cluster";
const POSITION: &str = "position";
const GENERATION: &str = "generation";
const COUNT: &str = "count";
const QUEUE: &str = "queue";
/// A link can have several claims, so a key follows this prefix.
const CLAIM: &str = "claim-";

fn record(kind: &str, id: &Id, value: &Value) -> ParameterRecord {
    let Id(id) = id;
    ParameterRecord {
        vhost: None,
        component: String::new(),
        name: format!("{RECORD_PREFIX}{kind}_{id}"),
        value: value.to_string(),
    }
}

/// Builds the record of a parameter's owner.
pub(crate) fn owner(parameter: &Id, owner: &Owner) -> ParameterRecord {
    record(OWNER, parameter, &owner_value(owner))
}

/// Returns the name of the record of a parameter's owner.
pub(crate) fn owner_name(parameter: &Id) -> String {
    record(OWNER, parameter, &Value::Null).name
}

/// Encodes an owner for [`read_owner`].
pub(crate) fn owner_value(owner: &Owner) -> Value {
    match owner {
        Owner::Operator | Owner::User(_) => json!(owner.name()),
        Owner::Delegated(delegation) => json!(**delegation),
    }
}

/// A change to a record.
pub(crate) enum Write {
    Set(ParameterRecord),
    Clear(String),
}

/// Returns the writes that must precede that of a definition. Each definition has its own owner record, so setting the
/// parameter switches both atomically, even if requests interleave or fail.
pub(crate) fn bind_owner(
    parameters: &[ParameterRecord],
    definition: &ParameterRecord,
    user: &Owner,
) -> Vec<Write> {
    let Some([by_name, by_definition]) = owner_ids(definition) else { return Vec::new() };
    let find = |id: &Id| {
        let name = owner_name(id);
        parameters.iter().find(|one| one.vhost.is_none() && one.name == name)
    };
    let mut writes = Vec::new();
    // An owner that is stored by name would apply to any definition, so move it to the stored one.
    if let Some(unbound) = find(&by_name) {
        let stored = parameters.iter().filter_map(owner_ids).find(|[id, _]| *id == by_name);
        if let Some([_, id]) = stored.filter(|[_, id]| find(id).is_none()) {
            writes.push(Write::Set(ParameterRecord {
                value: unbound.value.clone(),
                ..record(OWNER, &id, &Value::Null)
            }));
        }
        writes.push(Write::Clear(unbound.name.clone()));
    }
    let bound = owner(&by_definition, user);
    if !parameters.contains(&bound) {
        writes.push(Write::Set(bound));
    }
    writes
}

/// Returns `None` for a record that this release cannot read, so that the link does not run.
pub(crate) fn read_owner(value: &Value) -> Option<Owner> {
    Some(match value.as_str() {
        Some("") => Owner::Operator,
        Some(user) => Owner::User(user.to_owned()),
        None => Owner::Delegated(Arc::new(serde_json::from_value(value.clone()).ok()?)),
    })
}

/// Builds the record that assigns a link to a node.
pub(crate) fn assignment(link: &Id, assignment: &Assignment) -> ParameterRecord {
    let Assignment { node, token, previous } = assignment;
    record(NODE, link, &json!({ "node": format!("{:x}", node.0), "token": token, "previous": previous }))
}

/// Returns the name of the record that assigns a link to a node.
pub(crate) fn assignment_name(link: &Id) -> String {
    record(NODE, link, &Value::Null).name
}

/// Builds the record of a link's state on its node.
pub(crate) fn runner(link: &Id, runner: &RunnerState) -> ParameterRecord {
    record(RUNNER, link, &json!({ "token": runner.token, "left": runner.has_stopped }))
}

/// Builds the record that requests a restart of a link.
pub(crate) fn restart(link: &Id, nonce: &str) -> ParameterRecord {
    record(RESTART, link, &json!(nonce))
}

/// Builds the record that pins the cluster name used in the name of a link's queue on the source.
pub(crate) fn cluster_name(link: &Id, name: &str) -> ParameterRecord {
    record(CLUSTER, link, &json!(name))
}

/// Builds the record of a shovel that is created again at this revision.
pub(crate) fn generation(link: &Id, revision: u64) -> ParameterRecord {
    record(GENERATION, link, &json!(revision))
}

/// Builds the record of a shovel's position in a stream.
pub(crate) fn position(link: &Id, value: &Value) -> ParameterRecord {
    record(POSITION, link, value)
}

/// Builds the record of what a shovel has left to move.
pub(crate) fn count(link: &Id, value: &Value) -> ParameterRecord {
    record(COUNT, link, value)
}

/// Builds the record that marks a shovel which needs a durable queue to read an exchange. An older shovel has none.
pub(crate) fn queue(link: &Id) -> ParameterRecord {
    record(QUEUE, link, &json!(true))
}

/// Builds the record of a queue that a link has bound on its source.
pub(crate) fn claim(link: &Id, key: &Id, value: &Value) -> ParameterRecord {
    record(&format!("{CLAIM}{key}"), link, value)
}

/// Returns the link that has made a claim, or `None` for any other parameter.
pub(crate) fn claimant(parameter: &ParameterRecord) -> Option<Id> {
    kind_and_id(parameter).filter(|(kind, _)| kind.starts_with(CLAIM)).map(|(_, id)| id)
}

/// Returns the names of the records that do not belong to any of the given links or parameters.
pub(crate) fn stale(
    parameters: &[ParameterRecord],
    links: &BTreeSet<Id>,
    parameter_ids: &BTreeSet<Id>,
) -> Vec<String> {
    let records = parameters.iter().filter_map(|one| Some((one, kind_and_id(one)?)));
    let is_stale =
        |kind: &str, id: &Id| if kind == OWNER { !parameter_ids.contains(id) } else { !links.contains(id) };
    records.filter(|(_, (kind, id))| is_stale(kind, id)).map(|(one, _)| one.name.clone()).collect()
}

fn kind_and_id(parameter: &ParameterRecord) -> Option<(&str, Id)> {
    let (kind, id) = parameter.name.strip_prefix(RECORD_PREFIX)?.split_once('_')?;
    parameter.vhost.is_none().then(|| (kind, Id(id.to_owned())))
}

impl Records {
    /// Reads the records from the list of all parameters. Other parameters and unknown record kinds are skipped.
    pub(crate) fn read(parameters: &[ParameterRecord]) -> Self {
        let mut records = Self::default();
        for parameter in parameters {
            let Some((kind, id)) = kind_and_id(parameter) else { continue };
            let value: Value = serde_json::from_str(&parameter.value).unwrap_or_default();
            let text = |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
            let string = || value.as_str().unwrap_or_default().to_owned();
            match kind {
                OWNER => records.owners.extend(read_owner(&value).map(|owner| (id, owner))),
                RESTART => drop(records.restarts.insert(id, string())),
                GENERATION => drop(records.generations.insert(id, value.as_u64().unwrap_or_default())),
                RUNNER => {
                    let has_stopped = value.get("left").and_then(Value::as_bool).unwrap_or_default();
                    records.runners.insert(id, RunnerState { token: text("token"), has_stopped });
                }
                NODE => {
                    if let Ok(node) = u64::from_str_radix(&text("node"), 16) {
                        let (token, previous) = (text("token"), text("previous"));
                        records.assignments.insert(id, Assignment { node: NodeId(node), token, previous });
                    }
                }
                _ => {}
            }
        }
        for [by_name, by_definition] in parameters.iter().filter_map(owner_ids) {
            if let Some(owner) = records.owners.remove(&by_definition) {
                records.owners.insert(by_name, owner);
            }
        }
        records
    }

    /// Returns a shovel's generation, which is 0 unless it was created again.
    pub(crate) fn generation(&self, link: &Id) -> u64 {
        self.generations.get(link).copied().unwrap_or_default()
    }

    /// Whether the assigned node may start the link without the takeover delay. This is the case if the node
    /// already runs the link, if the link has never run, or if the previous node has stopped it.
    pub(crate) fn can_start_immediately(&self, link: &Id, assignment: &Assignment) -> bool {
        match self.runners.get(link) {
            None => assignment.previous.is_empty(),
            Some(runner) if runner.token == assignment.token => true,
            Some(runner) => runner.has_stopped && runner.token == assignment.previous,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_have_hidden_names() {
        let link = Id::of(&["shovel", "/", "move"]);
        let assigned = Assignment { node: NodeId(u64::MAX), token: "t".to_owned(), previous: String::new() };
        let state = RunnerState { token: "t".to_owned(), has_stopped: true };
        let parameters = [
            owner(&link, &Owner::User("ann".to_owned())),
            assignment(&link, &assigned),
            runner(&link, &state),
            restart(&link, "r"),
        ];
        assert!(parameters.iter().all(|one| one.name.starts_with("internal") && one.vhost.is_none()));
        let records = Records::read(&parameters);
        assert_eq!(records.owners.get(&link).map(Owner::name), Some("ann"));
        assert_eq!(records.assignments.get(&link), Some(&assigned));
        assert_eq!(records.runners.get(&link), Some(&state));
        assert_eq!(records.restarts.get(&link).map(String::as_str), Some("r"));
        let (none, all) = (BTreeSet::new(), BTreeSet::from([link]));
        assert_eq!(stale(&parameters, &all, &all).len(), 0);
        assert_eq!(stale(&parameters, &none, &all).len(), 3);
        assert_ne!(Id::of(&["a", "bc"]), Id::of(&["ab", "c"]));
    }

    /// A shovel whose value is its author's name.
    fn definition(author: &str) -> ParameterRecord {
        let (component, name) = ("shovel".to_owned(), "move".to_owned());
        ParameterRecord { vhost: Some("/".to_owned()), component, name, value: author.to_owned() }
    }

    #[test]
    fn a_definition_has_its_author_as_owner_at_every_step_of_concurrent_requests() {
        let [by_name, by_definition] = owner_ids(&definition("root")).unwrap();
        let user = |name: &str| Owner::User(name.to_owned());
        // A request has one read and up to four writes. Each bit of a schedule selects the request that runs next.
        let schedules = (0..1_u32 << 10).filter(|schedule| schedule.count_ones() == 5);
        for (schedule, id) in
            schedules.flat_map(|schedule| [(schedule, &by_name), (schedule, &by_definition)])
        {
            let mut stored = vec![definition("root"), owner(id, &user("root"))];
            let mut requests = BTreeMap::<&str, std::vec::IntoIter<Write>>::new();
            for step in 0..10 {
                let author = if schedule & (1 << step) == 0 { "ann" } else { "bob" };
                match requests.get_mut(author).map(Iterator::next) {
                    None => {
                        let mut writes = bind_owner(&stored, &definition(author), &user(author));
                        writes.push(Write::Set(definition(author)));
                        requests.insert(author, writes.into_iter());
                    }
                    Some(Some(Write::Set(record))) => {
                        stored.retain(|one| one.name != record.name);
                        stored.push(record);
                    }
                    Some(Some(Write::Clear(name))) => stored.retain(|one| one.name != name),
                    Some(None) => {}
                }
                let current = stored.iter().find(|one| one.vhost.is_some()).unwrap();
                assert_eq!(Records::read(&stored).owners[&by_name].name(), current.value, "{schedule:b}");
            }
            let ids = stored.iter().filter_map(owner_ids).flatten().collect();
            assert_eq!(stale(&stored, &BTreeSet::new(), &ids).len(), 2);
            stored.retain(|one| one.vhost.is_none());
            stored.push(definition("unrecorded"));
            assert!(!Records::read(&stored).owners.contains_key(&by_name));
        }
    }

    #[test]
    fn a_link_starts_at_once_only_if_its_previous_node_has_stopped_it() {
        let link = Id::of(&["x"]);
        let assigned = |token: &str, previous: &str| Assignment {
            node: NodeId(1),
            token: token.to_owned(),
            previous: previous.to_owned(),
        };
        let runner_state =
            |token: &str, has_stopped: bool| RunnerState { token: token.to_owned(), has_stopped };
        for (runner, assignment, can_start_immediately) in [
            (None, assigned("1", ""), true),
            (None, assigned("2", "1"), false),
            (Some(runner_state("1", false)), assigned("1", ""), true),
            (Some(runner_state("1", false)), assigned("2", "1"), false),
            (Some(runner_state("1", true)), assigned("2", "1"), true),
            (Some(runner_state("1", true)), assigned("3", "2"), false),
            (Some(runner_state("1", true)), assigned("1", ""), true),
        ] {
            let runners = runner.iter().map(|runner| (link.clone(), runner.clone())).collect();
            let records = Records { runners, ..Records::default() };
            assert_eq!(
                records.can_start_immediately(&link, &assignment),
                can_start_immediately,
                "{runner:?} {assignment:?}"
            );
        }
    }
}
