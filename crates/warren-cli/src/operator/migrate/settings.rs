//! Has this cluster compare each queue's effective settings on both brokers, before definitions are imported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Map, Value};
use warren_api::migrate::{CONCURRENT_SURVEYS, fingerprint};
use warren_api::{MigrationCheck, MigrationCheckRequest, MigrationLink, OldQueue, QueueCheck};

use super::definitions::{Definition, document};
use super::old_broker::OldBroker;
use super::queue::{QueueName, Role};
use super::text::{flag, number, text};
use crate::operator::api::{Api, Failure, decode};

/// RabbitMQ refreshes a queue's counts and effective policy every 5 seconds.
const STATISTICS_DELAY: Duration = Duration::from_secs(6);
const QUEUES_PER_REQUEST: usize = 2000;
const QUEUES_PATH: &str = "/api/queues?columns=vhost,name,type,exclusive,auto_delete,arguments,effective_policy_definition,\
                           messages,messages_ready,message_bytes,message_bytes_ready";
const LOCAL_QUEUES_PATH: &str = "/api/queues?columns=vhost,name,messages_ready,message_bytes_ready";
/// The remedy for a queue that would lose messages.
pub(super) const DROPS_REMEDY: &str =
    "Change the policy, or consume the messages, or pass `--accept-drops` to `start` or `sync`.";

/// The result for each queue and stream.
pub(super) struct Checks(BTreeMap<QueueName, QueueCheck>);

impl Checks {
    /// Compares the settings that the queues would have after an import of `definitions`.
    pub(super) fn read(
        api: &Api,
        old: &OldBroker,
        definitions: &[Definition],
        stream_address: &str,
        links: &BTreeMap<QueueName, MigrationLink>,
    ) -> Result<Self, Failure> {
        let overview = old.get("/api/overview")?;
        let policies = definitions.iter().filter(|one| matches!(one.kind, "policies" | "parameters"));
        let mut request = MigrationCheckRequest {
            uri: old.uri.clone(),
            stream_address: stream_address.to_owned(),
            version: text(&overview, "rabbitmq_version").to_owned(),
            definitions: decode(document(&Vec::from_iter(policies.cloned())))?,
            queues: Vec::new(),
        };
        let mut compare = || {
            let (listed, mut checks) = (old.list(QUEUES_PATH)?, BTreeMap::new());
            let local: Vec<Value> = api.get_as(LOCAL_QUEUES_PATH)?;
            let local: BTreeMap<_, _> =
                local.iter().map(|queue| (QueueName::of(queue, "name"), queue)).collect();
            for (role, batch_size) in [(Role::Linked, QUEUES_PER_REQUEST), (Role::Stream, CONCURRENT_SURVEYS)]
            {
                for batch in
                    Vec::from_iter(listed.iter().filter(|queue| Role::of(queue) == role)).chunks(batch_size)
                {
                    request.queues = batch.iter().map(|queue| old_queue(queue, &local, links)).collect();
                    let check: MigrationCheck = api.post("/api/warren/migration/check", &request)?;
                    checks.extend(batch.iter().map(|queue| QueueName::of(queue, "name")).zip(check.queues));
                }
            }
            Ok::<_, Failure>(Self(checks))
        };
        let checks = compare()?;
        if text(&overview, "product_name") == "Warren"
            || !checks.0.values().any(|check| check.uses_statistics)
        {
            return Ok(checks);
        }
        std::thread::sleep(STATISTICS_DELAY);
        compare()
    }

    /// Describes the queues whose settings differ.
    pub(super) fn differences(&self) -> impl Iterator<Item = String> {
        let differing = self.0.iter().filter(|(_, check)| !check.differences.is_empty());
        differing.map(|(queue, check)| {
            format!("The settings of {queue} differ: {}.", check.differences.join("; "))
        })
    }

    /// Describes the queues that would lose messages, unless `accepted` has their fingerprints. Also returns the
    /// fingerprints that accept these losses.
    pub(super) fn losses(&self, accepted: &BTreeSet<String>) -> (Vec<String>, Vec<String>) {
        let losing = self.0.iter().filter(|(_, check)| !check.losses.is_empty());
        losing
            .map(|(queue, check)| {
                let line = format!("{queue} would lose messages: {}.", check.losses.join("; "));
                (line, fingerprint("accepted drops", &queue.to_json()))
            })
            .filter(|(_, fingerprint)| !accepted.contains(fingerprint))
            .unzip()
    }

    /// Returns the queues whose AMQP 1.0 messages would be converted, unless `accepted` has their fingerprints. Also returns
    /// the fingerprints that accept this.
    pub(super) fn converting(&self, accepted: &BTreeSet<String>) -> (Vec<&QueueName>, Vec<String>) {
        self.0
            .iter()
            .filter(|(queue, check)| check.converts_amqp10 && !queue.is_mqtt_session())
            .map(|(queue, _)| (queue, fingerprint("accepted conversion", &queue.to_json())))
            .filter(|(_, fingerprint)| !accepted.contains(fingerprint))
            .unzip()
    }
}

/// Returns an object field. RabbitMQ writes an empty one as a list.
fn members(object: &Value, key: &str) -> Map<String, Value> {
    object.get(key).and_then(Value::as_object).cloned().unwrap_or_default()
}

fn old_queue(
    queue: &Value,
    local: &BTreeMap<QueueName, &Value>,
    links: &BTreeMap<QueueName, MigrationLink>,
) -> OldQueue {
    let (name, mut arguments) = (QueueName::of(queue, "name"), members(queue, "arguments"));
    arguments.entry("x-queue-type").or_insert_with(|| text(queue, "type").into());
    // Messages that already wait here count towards the same limit as those that have yet to move.
    let here = local.get(&name).filter(|_| number(queue, "messages") != Some(0));
    let total = |key: &str, local_key: &str| {
        let waiting = here.and_then(|here| number(here, local_key)).unwrap_or_default();
        number(queue, key).map(|count| count.saturating_add(waiting))
    };
    OldQueue {
        is_copied: links.contains_key(&name),
        vhost: name.vhost,
        name: name.name,
        auto_delete: flag(queue, "auto_delete"),
        arguments,
        effective_policy_definition: members(queue, "effective_policy_definition"),
        messages: total("messages", "messages_ready"),
        messages_ready: number(queue, "messages_ready"),
        message_bytes: total("message_bytes", "message_bytes_ready"),
        message_bytes_ready: number(queue, "message_bytes_ready"),
    }
}
