//! Chooses the retained MQTT messages to copy, and waits for the cluster to copy them.
//!
//! Warren matches retained messages against wildcards. RabbitMQ returns one only to a subscriber that names its topic,
//! and cannot list the topics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use warren_api::{RetainedCopy, RetainedTopics, UpdateMigrationRequest};

use super::old_broker::OldBroker;
use super::queue::QueueName;
use super::state::{State, no_migration, update};
use super::streams::listener_port;
use super::text::{read_file, text};
use crate::operator::api::{Api, Failure};
use crate::operator::print_stdout;

const FILTERS_PER_REQUEST: usize = 2000;
const COPY_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments that select the retained messages.
#[derive(Debug, Default, Args)]
pub(crate) struct RetainedArguments {
    /// MQTT listener of the old broker [default: the URI's host, with the port that the old broker reports]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    mqtt_address: Option<String>,
    /// File with additional MQTT topics whose retained messages are copied, one per line.
    #[arg(long, value_name = "FILE")]
    retained_topics: Option<PathBuf>,
}

fn parse_address(address: &str) -> Result<String, String> {
    warren_api::migrate::parse_address(address).map(|_| address.to_owned())
}

/// The topic filters to read, by virtual host.
#[derive(Debug, Default)]
pub(super) struct Topics {
    address: Option<String>,
    filters: BTreeMap<String, BTreeSet<String>>,
}

impl Topics {
    /// Finds the topics. `earlier` has the copies that this migration has made.
    pub(super) fn find(
        old: &OldBroker,
        arguments: &RetainedArguments,
        earlier: &[RetainedCopy],
    ) -> Result<Self, Failure> {
        let overview = old.get("/api/overview")?;
        let reported =
            listener_port(&overview, "mqtt", old.uses_tls).map(|port| format!("{}:{port}", old.host));
        let address = arguments
            .mqtt_address
            .as_ref()
            .or_else(|| earlier.first().map(|copy| &copy.address))
            .cloned()
            .or(reported);
        let mut filters: BTreeMap<_, BTreeSet<_>> =
            earlier.iter().map(|copy| (copy.vhost.clone(), BTreeSet::new())).collect();
        if text(&overview, "product_name") == "Warren" {
            for queue in old.queues()?.into_iter().filter(|queue| queue.name.is_mqtt_retained()) {
                filters.entry(queue.name.vhost).or_default().insert("#".to_owned());
            }
        } else if address.is_some() {
            for binding in old.list("/api/bindings")? {
                let (queue, key) = (QueueName::of(&binding, "destination"), text(&binding, "routing_key"));
                if queue.is_mqtt_session()
                    && !text(&binding, "source").is_empty()
                    && !key.is_empty()
                    && !key.contains(['*', '#'])
                {
                    filters.entry(queue.vhost).or_default().insert(key.replace('.', "/"));
                }
            }
        }
        if let Some(path) = &arguments.retained_topics {
            let listed = read_file(path)?;
            for vhost in old.list("/api/vhosts")?.iter().map(|vhost| text(vhost, "name")) {
                if old.vhost.as_deref().is_none_or(|only| only == vhost) {
                    let topics = listed.lines().filter(|line| !line.is_empty()).map(str::to_owned);
                    filters.entry(vhost.to_owned()).or_default().extend(topics);
                }
            }
        }
        Ok(Self { address, filters })
    }

    /// Copies the messages, and returns a description of each failure.
    pub(super) fn copy(self, api: &Api) -> Result<Vec<String>, Failure> {
        if self.filters.is_empty() {
            return Ok(Vec::new());
        }
        let Some(address) = self.address else {
            return Ok(vec!["Retained MQTT messages stay on the old broker, which reports no MQTT listener. See `--mqtt-address`.".to_owned()]);
        };
        for (vhost, filters) in self.filters {
            let mut rest = filters.into_iter();
            for _ in 0..rest.len().div_ceil(FILTERS_PER_REQUEST).max(1) {
                let filters = rest.by_ref().take(FILTERS_PER_REQUEST).collect();
                let retained =
                    Some(RetainedTopics { vhost: vhost.clone(), address: address.clone(), filters });
                update(api, &UpdateMigrationRequest { retained, ..Default::default() })
                    .map_err(no_migration)?;
            }
        }
        let copies = wait_for_copies(api)?;
        let copied: u64 = copies.iter().filter_map(|copy| copy.copied).sum();
        print_stdout(&format!("Copied {copied} retained MQTT messages.\n"));
        let describe = |RetainedCopy { vhost, reason, .. }: &RetainedCopy| {
            let reason = reason.as_deref().unwrap_or("timed out");
            format!(
                "Failed to copy the retained MQTT messages of virtual host '{vhost}': {reason}. They stay on the old broker."
            )
        };
        Ok(copies.iter().filter(|copy| copy.copied.is_none()).map(describe).collect())
    }
}

fn wait_for_copies(api: &Api) -> Result<Vec<RetainedCopy>, Failure> {
    let started = Instant::now();
    loop {
        let copies = State::read(api)?.retained;
        if copies.iter().all(|copy| copy.copied.is_some() || copy.reason.is_some())
            || started.elapsed() > COPY_TIMEOUT
        {
            return Ok(copies);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
