//! What moving a broker would mean, from what it tells: the definitions as they are taken over here, what will differ,
//! and what is in the way.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::there::{Client, Queue, Told, text};
use warren_config::plugins::is_built_in;

/// Plugins that matter only to the broker that has them.
const OF_NO_MATTER: &[&str] = &[
    "rabbitmq_amqp_client",
    "rabbitmq_aws",
    "rabbitmq_event_exchange",
    "rabbitmq_management_agent",
    "rabbitmq_mqtt",
    "rabbitmq_peer_discovery_aws",
    "rabbitmq_peer_discovery_common",
    "rabbitmq_peer_discovery_consul",
    "rabbitmq_peer_discovery_etcd",
    "rabbitmq_peer_discovery_k8s",
    "rabbitmq_prelaunch",
    "rabbitmq_stomp",
    "rabbitmq_top",
    "rabbitmq_tracing",
    "rabbitmq_web_mqtt",
    "rabbitmq_web_stomp",
];

/// The plan.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) version: String,
    pub(super) cluster: String,
    pub(super) nodes: usize,
    /// The definitions for this cluster.
    pub(super) definitions: Value,
    /// The queues whose messages move: virtual host and name.
    pub(super) queues: Vec<(String, String)>,
    /// Messages in these queues.
    pub(super) messages: u64,
    pub(super) clients: Vec<Client>,
    pub(super) differs: Vec<String>,
    pub(super) blocks: Vec<String>,
}

/// Makes the plan. `vhost`: the only virtual host that moves, if not all do.
pub(super) fn plan(told: Told, vhost: Option<&str>) -> Plan {
    let Told { overview, definitions, nodes, queues, clients } = told;
    let mut plan = Plan {
        version: text(&overview, "rabbitmq_version").to_owned(),
        cluster: text(&overview, "cluster_name").to_owned(),
        nodes: nodes.len(),
        clients,
        ..Plan::default()
    };
    plan.take_definitions(&definitions, vhost);
    plan.look_at_queues(&queues);
    plan.look_at_nodes(&nodes);
    plan.look_at_clients();
    plan
}

fn items<'a>(document: &'a Value, list: &str) -> &'a [Value] {
    document.get(list).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Whether a federation made the object for itself.
fn is_of_a_link(object: &Value) -> bool {
    let arguments = object.get("arguments");
    arguments.is_some_and(|arguments| arguments.get("x-internal-purpose").is_some())
        || text(object, "type") == "x-federation-upstream"
}

impl Plan {
    fn take_definitions(&mut self, document: &Value, only: Option<&str>) {
        let mut kept = Map::new();
        let here = |object: &Value| only.is_none_or(|vhost| text(object, "vhost") == vhost);
        let mut copy = |list: &str, wanted: &mut dyn FnMut(&Value) -> Option<Value>| {
            let items: Vec<Value> = items(document, list).iter().filter_map(wanted).collect();
            kept.insert(list.to_owned(), items.into());
        };
        copy("users", &mut |user| Some(user.clone()));
        copy("vhosts", &mut |vhost| {
            only.is_none_or(|only| text(vhost, "name") == only).then(|| vhost.clone())
        });
        for list in ["permissions", "topic_permissions"] {
            copy(list, &mut |item| here(item).then(|| item.clone()));
        }
        copy("exchanges", &mut |item| (here(item) && !is_of_a_link(item)).then(|| item.clone()));
        let (mut links, mut mirrors) = (Vec::new(), BTreeSet::new());
        copy("parameters", &mut |item| {
            let component = text(item, "component");
            if here(item) && matches!(component, "shovel" | "federation-upstream" | "federation-upstream-set")
            {
                links.push(format!("{component} '{}'", text(item, "name")));
                return None;
            }
            here(item).then(|| item.clone())
        });
        copy("policies", &mut |item| {
            if !here(item) {
                return None;
            }
            let mut policy = item.clone();
            let definition = policy.get_mut("definition").and_then(Value::as_object_mut)?;
            let before = definition.len();
            definition.retain(|key, _| !key.starts_with("ha-") && !key.starts_with("federation-"));
            let (after, is_mirror) = (definition.len(), item.to_string().contains("\"ha-"));
            if after < before && is_mirror {
                mirrors.insert(text(item, "name").to_owned());
            }
            (after > 0).then_some(policy)
        });
        let mut streams = Vec::new();
        copy("queues", &mut |item| {
            if !here(item) || is_of_a_link(item) || text(item, "name").starts_with("amq.") {
                return None;
            }
            let kind =
                item.get("arguments").map(|arguments| text(arguments, "x-queue-type")).unwrap_or_default();
            let (vhost, name) = (text(item, "vhost").to_owned(), text(item, "name").to_owned());
            if kind == "stream" {
                streams.push(name);
            } else if item.get("auto_delete") != Some(&json!(true)) {
                self.queues.push((vhost, name));
            }
            Some(item.clone())
        });
        copy("bindings", &mut |item| {
            let ends = [text(item, "source"), text(item, "destination")];
            let is_own = ends.iter().any(|end| end.starts_with("federation: "));
            (here(item) && !is_own).then(|| item.clone())
        });
        self.definitions = Value::Object(kept);
        self.tell(
            &links,
            "stay there, and do not run here until they are set here",
            "links to other brokers",
        );
        self.tell(
            &mirrors.into_iter().collect::<Vec<_>>(),
            "lose their keys for mirrors: every durable queue has three replicas here",
            "policies",
        );
        self.tell(
            &streams,
            "are made here, empty: let their readers finish there, and their publishers move first",
            "streams",
        );
    }

    fn tell(&mut self, names: &[String], what: &str, whose: &str) {
        if !names.is_empty() {
            self.differs.push(format!("{whose} {what}: {}", listed(names)));
        }
    }

    fn look_at_queues(&mut self, queues: &[Queue]) {
        let moving: BTreeSet<(&str, &str)> =
            self.queues.iter().map(|(vhost, name)| (vhost.as_str(), name.as_str())).collect();
        let (mut messages, mut left, mut down) = (0, Vec::new(), Vec::new());
        for queue in queues {
            let count = queue.messages.unwrap_or_default();
            if moving.contains(&(queue.vhost.as_str(), queue.name.as_str())) {
                messages += count;
                if matches!(queue.state.as_str(), "down" | "minority" | "stopped" | "crashed") {
                    down.push(format!("{} ({})", queue.name, queue.state));
                }
            } else if count > 0 {
                left.push(queue.name.clone());
            }
        }
        self.messages = messages;
        self.tell(
            &left,
            "are their clients' own, or end with their last consumer: what is in them stays there",
            "queues",
        );
        if !down.is_empty() {
            self.blocks.push(format!("queues that cannot be read there: {}", listed(&down)));
        }
    }

    fn look_at_nodes(&mut self, nodes: &[Value]) {
        let mut plugins = BTreeSet::new();
        for node in nodes {
            for alarm in ["mem_alarm", "disk_free_alarm"] {
                if node.get(alarm) == Some(&json!(true)) {
                    self.differs.push(format!(
                        "{} has an alarm ({alarm}): its publishers are blocked until it ends",
                        text(node, "name")
                    ));
                }
            }
            plugins.extend(items(node, "enabled_plugins").iter().filter_map(Value::as_str));
        }
        let missing = plugins.into_iter().filter(|name| !is_built_in(name) && !OF_NO_MATTER.contains(name));
        let missing: Vec<String> = missing.map(str::to_owned).collect();
        self.tell(&missing, "have no counterpart here", "plugins");
    }

    fn look_at_clients(&mut self) {
        let mut strange: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for client in &self.clients {
            let is_known = client.protocol.contains("0-9-1")
                || client.protocol.contains("0-9")
                || client.protocol.contains("MQTT")
                || client.protocol.contains("STOMP");
            if !is_known && !client.protocol.is_empty() {
                strange.entry(&client.protocol).or_default().push(shown(client));
            }
        }
        let blocks: Vec<String> = strange
            .into_iter()
            .map(|(protocol, clients)| {
                format!("clients that speak {protocol}, which is not spoken here: {}", listed(&clients))
            })
            .collect();
        self.blocks.extend(blocks);
    }
}

/// A client in a few words.
pub(super) fn shown(client: &Client) -> String {
    let Client { name, user, address, .. } = client;
    if name.starts_with(address.as_str()) {
        format!("{address} (user {user})")
    } else {
        format!("{name} at {address} (user {user})")
    }
}

/// The first names, and how many more there are.
pub(super) fn listed(names: &[String]) -> String {
    const SHOWN: usize = 10;
    let mut text = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > SHOWN {
        text.push_str(&format!(" and {} more", names.len() - SHOWN));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(definitions: Value) -> Told {
        let nodes =
            vec![json!({ "name": "rabbit@a", "enabled_plugins": ["rabbitmq_shovel", "rabbitmq_stream"] })];
        let queue = |name: &str, messages, state: &str| Queue {
            vhost: "/".to_owned(),
            name: name.to_owned(),
            messages: Some(messages),
            state: state.to_owned(),
        };
        let client = |protocol: &str| Client {
            name: "app".to_owned(),
            user: "u".to_owned(),
            vhost: "/".to_owned(),
            address: "10.0.0.1:5".to_owned(),
            protocol: protocol.to_owned(),
            consumes: Vec::new(),
            publishes: true,
        };
        Told {
            overview: json!({ "rabbitmq_version": "3.10.8", "cluster_name": "old" }),
            definitions,
            nodes,
            queues: vec![queue("q", 7, "running"), queue("amq.gen-1", 2, "running"), queue("d", 0, "down")],
            clients: vec![client("AMQP 0-9-1"), client("AMQP 1-0")],
        }
    }

    #[test]
    fn what_differs_and_what_blocks_is_named() {
        let definitions = json!({
            "users": [{ "name": "u" }],
            "vhosts": [{ "name": "/" }],
            "policies": [
                { "vhost": "/", "name": "mirrors", "definition": { "ha-mode": "all" } },
                { "vhost": "/", "name": "both", "definition": { "ha-mode": "all", "max-length": 5 } },
            ],
            "parameters": [{ "vhost": "/", "component": "shovel", "name": "s", "value": {} }],
            "exchanges": [{ "vhost": "/", "name": "federation: x -> b A", "type": "x-federation-upstream" }],
            "queues": [
                { "vhost": "/", "name": "q", "arguments": {} },
                { "vhost": "/", "name": "d", "arguments": {} },
                { "vhost": "/", "name": "log", "arguments": { "x-queue-type": "stream" } },
                { "vhost": "/", "name": "short", "auto_delete": true, "arguments": {} },
            ],
        });
        let plan = plan(told(definitions), None);
        assert_eq!(plan.queues, [("/".to_owned(), "q".to_owned()), ("/".to_owned(), "d".to_owned())]);
        assert_eq!((plan.messages, plan.nodes), (7, 1));
        assert_eq!(
            plan.definitions["policies"],
            json!([
                { "vhost": "/", "name": "both", "definition": { "max-length": 5 } }
            ])
        );
        assert_eq!(plan.definitions["queues"].as_array().map(Vec::len), Some(4));
        assert_eq!(
            (&plan.definitions["parameters"], &plan.definitions["exchanges"]),
            (&json!([]), &json!([]))
        );
        for wanted in ["shovel 's'", "both, mirrors", "log", "amq.gen-1", "rabbitmq_stream"] {
            assert!(plan.differs.iter().any(|text| text.contains(wanted)), "{wanted}: {:?}", plan.differs);
        }
        for wanted in ["d (down)", "AMQP 1-0"] {
            assert!(plan.blocks.iter().any(|text| text.contains(wanted)), "{wanted}: {:?}", plan.blocks);
        }
    }

    #[test]
    fn only_the_virtual_host_of_the_uri_moves() {
        let queue = |vhost: &str| json!({ "vhost": vhost, "name": "q", "arguments": {} });
        let definitions =
            json!({ "vhosts": [{ "name": "a" }, { "name": "b" }], "queues": [queue("a"), queue("b")] });
        let plan = plan(told(definitions), Some("b"));
        assert_eq!(plan.queues, [("b".to_owned(), "q".to_owned())]);
        assert_eq!(plan.definitions["vhosts"], json!([{ "name": "b" }]));
    }
}
