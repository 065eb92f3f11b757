//! Creates and deletes the JetStream streams and consumers of a run.
//!
//! A queue is modelled as a stream with work-queue retention, which removes messages when they are
//! acknowledged. The stream has one durable push consumer with explicit acknowledgements, and the prefetch
//! count limits its unacknowledged messages.
//!
//! JetStream cannot store one message in several streams, so a fanout is modelled as one stream with a
//! durable consumer per queue. That stream uses interest retention, which keeps a message until all consumers
//! have acknowledged it.

use std::thread;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::amqp::settings::Exchange;
use crate::amqp::wire::Field;
use crate::arguments::{Plan, queues_of};
use crate::clock::{SECOND_NS, monotonic_ns};
use crate::error::BenchError;
use crate::nats::client::Client;

/// The relevant fields of a JetStream API response.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    error: Option<ApiError>,
    cluster: Option<Cluster>,
    state: State,
    num_pending: u64,
    num_ack_pending: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ApiError {
    code: u16,
    err_code: u32,
    description: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Cluster {
    leader: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct State {
    messages: u64,
}

const NOT_FOUND: u16 = 404;
/// The status code for a cluster that has no leader, is not ready or did not respond. The request is retried.
const UNAVAILABLE: u16 = 503;
/// The error code returned by a newly started cluster that has not discovered all of its servers yet. The
/// request is retried.
const NO_SUITABLE_PEERS: u32 = 10_005;
const RETRY_TIMEOUT_S: u64 = 30;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of step-downs while moving a leader. Each one elects a random server.
const MAX_STEP_DOWNS: usize = 40;

impl Plan {
    /// Checks that JetStream supports the plan.
    ///
    /// # Errors
    /// Returns [`BenchError::Usage`] if an option is not supported.
    pub(crate) fn check_for_nats(&self) -> Result<(), BenchError> {
        let usage = |text: &str| Err(BenchError::Usage(text.to_owned()));
        if self.queue_prefix.contains(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-') {
            return usage("with NATS, --queue-prefix may contain only letters, digits and hyphens");
        }
        if self.is_auto_ack() || self.multi_ack > 1 {
            return usage("with NATS, --ack auto and --multi-ack are not supported");
        }
        match self.exchange {
            Exchange::Default | Exchange::Fanout => {}
            Exchange::Direct | Exchange::Topic | Exchange::Headers => {
                return usage("with NATS, --exchange must be default or fanout");
            }
        }
        if self.body_bytes > BODY_MAX {
            return usage("with NATS, --size must be at most 400,000 bytes");
        }
        Ok(())
    }

    /// Returns the single-token subject that producers publish to for the given queue.
    pub(crate) fn subject(&self, queue: usize) -> String {
        self.stream(queue)
    }

    /// Returns the subject on which the given queue's messages are delivered.
    pub(crate) fn deliver_subject(&self, queue: usize) -> String {
        format!("deliver.{}", self.queue_name(queue))
    }

    /// Returns the number of consumers that share the given queue.
    pub(crate) fn consumer_count(&self, queue: usize) -> usize {
        let serves = |consumer: &usize| queues_of(*consumer, self.consumers, self.queues).contains(&queue);
        (0..self.consumers).filter(serves).count()
    }

    fn stream(&self, queue: usize) -> String {
        match self.exchange {
            Exchange::Fanout => format!("{}-fanout", self.queue_prefix),
            Exchange::Default | Exchange::Direct | Exchange::Topic | Exchange::Headers => {
                self.queue_name(queue)
            }
        }
    }

    /// Returns one queue index per distinct stream.
    fn streams(&self) -> std::ops::Range<usize> {
        if self.exchange == Exchange::Fanout { 0..1 } else { 0..self.queues }
    }

    /// Returns a stream's configuration. `--queue-type quorum` selects three replicas, and each `--argument`
    /// is passed through unchanged.
    fn stream_config(&self, queue: usize) -> Value {
        let retention = if self.exchange == Exchange::Fanout { "interest" } else { "workqueue" };
        let mut config = Map::new();
        config.insert("name".to_owned(), json!(self.stream(queue)));
        config.insert("subjects".to_owned(), json!([self.subject(queue)]));
        config.insert("retention".to_owned(), json!(retention));
        config.insert("storage".to_owned(), json!("file"));
        config.insert("num_replicas".to_owned(), json!(1));
        for (name, value) in &self.queue_settings.arguments {
            match (name.as_str(), value) {
                ("x-queue-type", Field::Text(kind)) if kind == "quorum" => {
                    config.insert("num_replicas".to_owned(), json!(REPLICAS));
                }
                ("x-queue-type", _) => {}
                (name, Field::Bool(value)) => {
                    config.insert(name.to_owned(), json!(value));
                }
                (name, Field::Integer(value)) => {
                    config.insert(name.to_owned(), json!(value));
                }
                (name, Field::Text(value)) => {
                    config.insert(name.to_owned(), json!(value));
                }
                (_, Field::Table(_)) => {}
            }
        }
        Value::Object(config)
    }

    /// Returns the configuration of a queue's consumer.
    fn consumer_config(&self, queue: usize) -> Value {
        let consumer_count = self.consumer_count(queue).max(1);
        let max_ack_pending = match self.prefetch {
            0 => -1,
            prefetch => i64::from(prefetch) * i64::try_from(consumer_count).unwrap_or(1),
        };
        let mut config = json!({
            "durable_name": self.queue_name(queue),
            "deliver_subject": self.deliver_subject(queue),
            "deliver_policy": "all",
            "ack_policy": "explicit",
            "replay_policy": "instant",
            "max_ack_pending": max_ack_pending,
        });
        if let (true, Some(fields)) = (consumer_count > 1, config.as_object_mut()) {
            fields.insert("deliver_group".to_owned(), json!(DELIVER_GROUP));
        }
        json!({ "stream_name": self.stream(queue), "config": config })
    }
}

/// The replica count for `--queue-type quorum`.
const REPLICAS: u8 = 3;
/// Maximum body size. Larger messages do not fit in the engine's read buffer.
const BODY_MAX: usize = 400_000;
/// The name of the delivery group for consumers that share a queue.
pub(crate) const DELIVER_GROUP: &str = "bench";

/// Creates the streams and consumers, after deleting any that an earlier run left. With a single stream, the leaders
/// are moved to the connected server, just as a queue is led by the node that declared it. Otherwise the cluster places
/// them.
pub(crate) fn set_up(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
    if plan.force {
        tear_down(plan, client)?;
    }
    let server = client.info().server_name.clone();
    let one_stream = plan.streams().len() == 1;
    for queue in plan.streams() {
        let stream = plan.stream(queue);
        call_api(client, &format!("STREAM.CREATE.{stream}"), &plan.stream_config(queue))?;
        if one_stream {
            move_leader(client, "STREAM", &stream, &server)?;
        }
    }
    for queue in 0..plan.queues {
        let (stream, consumer) = (plan.stream(queue), plan.queue_name(queue));
        let config = plan.consumer_config(queue);
        call_api(client, &format!("CONSUMER.DURABLE.CREATE.{stream}.{consumer}"), &config)?;
        if one_stream {
            move_leader(client, "CONSUMER", &format!("{stream}.{consumer}"), &server)?;
        }
    }
    Ok(())
}

/// Describes a stream of the run that exists already.
pub(crate) fn find_existing(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
    for stream in plan.streams().map(|queue| plan.stream(queue)) {
        if exists(client, &format!("STREAM.INFO.{stream}"))? {
            return Ok(Some(format!("stream '{stream}'")));
        }
    }
    Ok(None)
}

/// Returns a queue that lacks the durable consumer which [`set_up`] creates.
pub(crate) fn find_foreign(plan: &Plan, client: &mut Client) -> Result<Option<String>, BenchError> {
    for queue in 0..plan.queues {
        if !exists(client, &format!("CONSUMER.INFO.{}.{}", plan.stream(queue), plan.queue_name(queue)))? {
            return Ok(Some(plan.queue_name(queue)));
        }
    }
    Ok(None)
}

fn exists(client: &mut Client, request: &str) -> Result<bool, BenchError> {
    match call_api(client, request, &Value::Null) {
        Err(BenchError::Rejected { code: NOT_FOUND, .. }) => Ok(false),
        result => result.map(|_response| true),
    }
}

/// Deletes the streams and their consumers, if they exist.
pub(crate) fn tear_down(plan: &Plan, client: &mut Client) -> Result<(), BenchError> {
    for queue in plan.streams() {
        match call_api(client, &format!("STREAM.DELETE.{}", plan.stream(queue)), &Value::Null) {
            Ok(_) | Err(BenchError::Rejected { code: NOT_FOUND, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the number of messages in the streams, which must exist. For a fanout, sums the pending messages
/// of all consumers.
pub(crate) fn depth(plan: &Plan, client: &mut Client) -> Result<u64, BenchError> {
    if plan.exchange == Exchange::Fanout {
        let pending = |client: &mut Client, queue| {
            let name = format!("CONSUMER.INFO.{}.{}", plan.stream(queue), plan.queue_name(queue));
            call_api(client, &name, &Value::Null)
                .map(|response| response.num_pending + response.num_ack_pending)
        };
        return (0..plan.queues).map(|queue| pending(client, queue)).sum();
    }
    let messages = |client: &mut Client, queue| {
        call_api(client, &format!("STREAM.INFO.{}", plan.stream(queue)), &Value::Null)
            .map(|response| response.state.messages)
    };
    plan.streams().map(|queue| messages(client, queue)).sum()
}

/// Sends a JetStream API request, and retries after transient errors.
fn call_api(client: &mut Client, request: &str, body: &Value) -> Result<Response, BenchError> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let until_ns = monotonic_ns() + RETRY_TIMEOUT_S * SECOND_NS;
    loop {
        let found =
            client.request(&format!("$JS.API.{request}"), body.as_bytes(), "a request to JetStream")?;
        let response = match found {
            Some(json) => serde_json::from_slice::<Response>(&json)
                .map_err(|error| BenchError::protocol(client.address(), &error.to_string()))?,
            None => Response {
                error: Some(ApiError {
                    code: UNAVAILABLE,
                    err_code: 0,
                    description: "no responders".to_owned(),
                }),
                ..Response::default()
            },
        };
        let Some(error) = response.error else {
            return Ok(response);
        };
        let is_transient = error.code == UNAVAILABLE || error.err_code == NO_SUITABLE_PEERS;
        if !is_transient || monotonic_ns() > until_ns {
            return Err(BenchError::Rejected {
                address: client.address().to_owned(),
                request: request.to_owned(),
                code: error.code,
                text: error.description,
            });
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Makes the leaders of a stream or consumer step down until `server` is elected. Does nothing if it is not replicated.
fn move_leader(client: &mut Client, kind: &str, name: &str, server: &str) -> Result<(), BenchError> {
    for _ in 0..MAX_STEP_DOWNS {
        match leader(client, kind, name)? {
            Some(leader) if leader != server => {}
            Some(_) | None => return Ok(()),
        }
        // The response does not name the new leader; the next iteration checks it.
        let subject = format!("$JS.API.{kind}.LEADER.STEPDOWN.{name}");
        client.request(&subject, b"", "a step-down request")?;
    }
    Err(BenchError::Rejected {
        address: client.address().to_owned(),
        request: format!("{kind}.LEADER.STEPDOWN.{name}"),
        code: UNAVAILABLE,
        text: format!("failed to move the leader to {server}"),
    })
}

/// Waits for a leader and returns it. Returns `None` if the stream or consumer is not replicated.
fn leader(client: &mut Client, kind: &str, name: &str) -> Result<Option<String>, BenchError> {
    let until_ns = monotonic_ns() + RETRY_TIMEOUT_S * SECOND_NS;
    loop {
        match call_api(client, &format!("{kind}.INFO.{name}"), &Value::Null)?.cluster {
            None => return Ok(None),
            Some(cluster) if !cluster.leader.is_empty() => return Ok(Some(cluster.leader)),
            Some(_) if monotonic_ns() > until_ns => {
                return Err(BenchError::Timeout {
                    address: client.address().to_owned(),
                    request: "a leader query",
                    waited_s: RETRY_TIMEOUT_S,
                });
            }
            Some(_) => thread::sleep(RETRY_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::RunArguments;
    use crate::uri::Scheme;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        run: RunArguments,
    }

    fn plan(line: &str) -> Plan {
        let words = ["run", "--keep"].into_iter().chain(line.split_whitespace());
        Plan::new(Cli::try_parse_from(words).unwrap().run, Scheme::Nats).unwrap()
    }

    #[test]
    fn quorum_queue_maps_to_a_replicated_stream() {
        let plan = plan("--queue-type quorum --queues 2 --consumers 2 --argument max_bytes=9 --prefetch 7");
        assert_eq!(
            plan.stream_config(1),
            json!({ "name": "bench-1", "subjects": ["bench-1"], "retention": "workqueue", "storage": "file",
                "num_replicas": 3, "max_bytes": 9 })
        );
        let config = plan.consumer_config(1);
        assert_eq!(
            (&config["stream_name"], &config["config"]["max_ack_pending"]),
            (&json!("bench-1"), &json!(7))
        );
        assert_eq!(config["config"]["deliver_group"], Value::Null);
    }

    #[test]
    fn a_fanout_is_one_stream_with_a_consumer_for_each_queue() {
        let plan = plan("--exchange fanout --queues 3 --consumers 3");
        assert_eq!(plan.streams().len(), 1);
        assert_eq!(plan.stream_config(0)["retention"], json!("interest"));
        assert_eq!(plan.subject(0), "bench-fanout");
        for queue in 0..3 {
            let config = plan.consumer_config(queue);
            assert_eq!(config["stream_name"], json!("bench-fanout"));
            assert_eq!(config["config"]["durable_name"], json!(format!("bench-{queue}")));
        }
    }

    #[test]
    fn shared_queue_uses_a_deliver_group_with_summed_prefetch() {
        let config = plan("--consumers 3 --prefetch 10").consumer_config(0);
        assert_eq!(config["config"]["max_ack_pending"], json!(30));
        assert_eq!(config["config"]["deliver_group"], json!(DELIVER_GROUP));
        assert_eq!(plan("--prefetch 0").consumer_config(0)["config"]["max_ack_pending"], json!(-1));
    }

    #[test]
    fn options_that_jetstream_lacks_are_rejected() {
        assert!(plan("").check_for_nats().is_ok());
        for line in ["--queue-prefix a.b", "--ack auto", "--multi-ack 2", "--exchange topic", "--size 500000"]
        {
            assert!(matches!(plan(line).check_for_nats(), Err(BenchError::Usage(_))), "{line}");
        }
    }
}
