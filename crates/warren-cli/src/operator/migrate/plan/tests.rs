//! Tests of the findings that need no broker.

use super::*;

#[test]
fn a_plan_lists_all_differences_and_blockers() {
    let queues = json!([
        { "vhost": "/", "name": "q", "messages": 7, "arguments": { "x-message-ttl": 5 } },
        { "vhost": "/", "name": "d", "state": "down" },
        { "vhost": "/", "name": "log", "type": "stream" },
        { "vhost": "/", "name": "short", "auto_delete": true },
        { "vhost": "/", "name": "amq.gen-1", "messages": 0 },
        { "vhost": "closed", "name": "c" },
    ]);
    let binding = |source: &str, queue: &str| json!({ "vhost": "/", "source": source, "destination": queue });
    let client = |protocol: &str| Client { protocol: protocol.to_owned(), ..Client::default() };
    let inventory = Inventory {
        definitions: json!({
            "users": [{ "name": "u" }], "permissions": [{ "user": "u", "vhost": "/" }], "queues": queues,
        }),
        nodes: vec![
            json!({ "enabled_plugins": ["rabbitmq_shovel", "rabbitmq_sharding", "rabbitmq_mqtt"] }),
            json!({ "enabled_plugins": ["rabbitmq_auth_backend_cache", "rabbitmq_auth_backend_ldap"] }),
        ],
        queues: queues.as_array().unwrap().iter().map(Queue::read).collect(),
        bindings: vec![
            binding("", "amq.gen-1"),
            binding("prices", "amq.gen-1"),
            binding("amq.rabbitmq.event", "q"),
        ],
        clients: vec![client("AMQP 0-9-1"), client("AMQP 1-0"), client("stream"), client("XMPP")],
        ..Inventory::default()
    };
    let plan = Plan::of(&inventory, None, "u");
    assert_eq!((plan.queues.len(), plan.messages, plan.nodes), (4, 7, 2));
    let differences = plan.differences.join("\n");
    for wanted in [
        "copy is complete: log.",
        "to move: q.",
        "disconnects: short.",
        "connected to: amq.gen-1 on prices.",
        "q on amq.rabbitmq.event",
        "Retained MQTT messages",
        "backends does not move: ldap.",
        "does not support: rabbitmq_sharding.",
    ] {
        assert!(differences.contains(wanted), "{wanted}: {differences}");
    }
    assert_eq!(plan.blockers.len(), 3, "{:?}", plan.blockers);
    for (line, wanted) in plan.blockers.iter().zip(["d (down)", "old broker: closed.", "use XMPP"]) {
        assert!(line.contains(wanted), "{wanted}: {line}");
    }
}

#[test]
fn a_warren_broker_has_only_the_backends_that_it_selects() {
    let plugins = ["http", "ldap", "oauth2"].map(|name| format!("rabbitmq_auth_backend_{name}"));
    let configuration = "http_listen = \"x\"\n# auth_backends.1 = \"cache\"  # /etc/oauth2.conf:1\n\
                         # auth_cache.cached_backend = \"ldap\"  # /etc/oauth2.conf:2";
    let inventory = Inventory {
        nodes: vec![json!({ "enabled_plugins": plugins })],
        configuration: Some(configuration.to_owned()),
        ..Inventory::default()
    };
    let described = Plan::of(&inventory, None, "u").describe();
    assert!(described.contains("backends does not move: ldap. "), "{described}");
}

#[test]
fn amqp10_clients_are_warned_about_addresses_unless_the_old_broker_denies_version_1() {
    for (protocol, state, expected) in [
        ("AMQP 1-0", "permitted", true),
        ("AMQP 1.0", "", true),
        ("Web AMQP 1-0", "denied", false),
        ("AMQP 0-9-1", "permitted", false),
        ("STOMP 1.0", "permitted", false),
    ] {
        let inventory = Inventory {
            clients: vec![Client { protocol: protocol.to_owned(), ..Client::default() }],
            deprecated_features: vec![json!({ "name": "amqp_address_v1", "state": state })],
            ..Inventory::default()
        };
        let plan = Plan::of(&inventory, None, "u");
        let mentions = |text| plan.describe().contains(text);
        assert_eq!(mentions("amqp10_address_v1"), expected, "{protocol}");
        assert!(plan.blockers.is_empty(), "{protocol}");
    }
}

#[test]
fn the_deduplication_plugin_is_detected() {
    let inventory = Inventory {
        nodes: vec![json!({ "enabled_plugins": ["rabbitmq_message_deduplication"] })],
        ..Inventory::default()
    };
    assert!(Plan::of(&inventory, None, "u").uses_deduplication_plugin);
    assert!(!Plan::of(&Inventory::default(), None, "u").uses_deduplication_plugin);
}

#[test]
fn new_administrators_are_listed_with_guest_first() {
    let users = json!([
        { "name": "admin", "tags": ["administrator"] },
        { "name": "app", "tags": ["management"] },
        { "name": "deploy", "tags": "monitoring, administrator" },
        { "name": "guest", "tags": ["administrator"] },
    ]);
    let inventory = Inventory { definitions: json!({ "users": users }), ..Inventory::default() };
    let mut plan = Plan::of(&inventory, None, "u");
    plan.check_administrators(users.as_array().unwrap());
    assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
    plan.check_administrators(&[
        json!({ "name": "admin", "tags": ["administrator"] }),
        json!({ "name": "deploy" }),
    ]);
    assert!(plan.warnings.concat().contains("passwords: guest, deploy."), "{:?}", plan.warnings);
}

#[test]
fn a_plain_broker_has_no_differences_and_a_misspelt_vhost_blocks_the_migration() {
    let definitions = json!({ "vhosts": [{ "name": "/" }], "queues": [{ "vhost": "/", "name": "q" }] });
    let inventory = Inventory { definitions, ..Inventory::default() };
    assert!(Plan::of(&inventory, None, "u").describe().contains("Differs: nothing"));
    assert_eq!(
        Plan::of(&inventory, Some("shpo"), "u").blockers,
        ["The old broker has no virtual host 'shpo'."]
    );
}
