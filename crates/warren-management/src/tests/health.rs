//! Tests of probes and health checks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use warren_broker::admin::{Role, StandbyStatus};

use crate::testing::{Client, FakeBroker};

#[tokio::test]
async fn readiness_needs_no_login_and_fails_with_a_reason() {
    for path in
        ["/health/ready", "/api/health/checks/ready-to-serve-clients", "/api/health/checks/is-in-service/"]
    {
        let ready = Client::new(FakeBroker::default()).get(path).await;
        assert_eq!((ready.status.as_u16(), ready.body), (200, json!({ "status": "ok" })), "{path}");
        let fake =
            FakeBroker { ready: Err("no contact with a majority".to_owned()), ..FakeBroker::default() };
        let not = Client::new(fake).get(path).await;
        assert_eq!(not.status, 503, "{path}");
        assert_eq!(not.body, json!({ "status": "failed", "reason": "no contact with a majority" }), "{path}");
        let starting = Client::for_starting_node().get(path).await;
        assert_eq!(
            (starting.status.as_u16(), &starting.body["reason"]),
            (503, &json!("the node is starting")),
            "{path}"
        );
    }
    let alarms = "/api/health/checks/alarms";
    assert_eq!(Client::new(FakeBroker::default()).get(alarms).await.status, 401);
    assert_eq!(Client::of("ann").get(alarms).await.body, json!({ "status": "ok" }));
}

#[tokio::test]
async fn another_nodes_alarm_fails_the_cluster_check_but_not_the_local_one() {
    let other = warren_types::NodeId(0xb);
    let alarms = [(other, warren_broker::AlarmSet { memory: true, disk: true })].into();
    let mon = format!("Basic {}", STANDARD.encode("mon:mon"));
    let client = Client::new(FakeBroker { alarms, ..FakeBroker::default() }).with_authorization(&mon);
    let reply = client.get("/api/health/checks/alarms").await;
    assert_eq!(reply.status, 503);
    assert_eq!(reply.body["status"], "failed");
    assert_eq!(
        reply.body["alarms"],
        json!([
            { "node": "warren@b", "resource": "disk" },
            { "node": "warren@b", "resource": "memory" },
        ])
    );
    assert_eq!(client.get("/api/health/checks/local-alarms").await.body, json!({ "status": "ok" }));
    let nodes = client.get("/api/nodes").await.body;
    assert_eq!((&nodes[0]["disk_free_alarm"], &nodes[1]["disk_free_alarm"]), (&json!(false), &json!(true)));
    assert_eq!(nodes[1]["mem_alarm"], true);
    assert_eq!(nodes[0]["disk_free_limit"], 50_000_000);
}

#[tokio::test]
async fn a_starting_node_passes_only_the_liveness_probe() {
    let starting = Client::for_starting_node();
    assert_eq!(starting.get("/health/live").await.status, 200);
    assert_eq!(starting.get("/api/overview").await.status, 503);
    assert_eq!(starting.get("/api/nothing").await.status, 404);
}

#[tokio::test]
async fn failed_cluster_checks_report_the_cause() {
    let client = Client::of("guest");
    let check = |name: &'static str| {
        let client = &client;
        async move { client.get(&format!("/api/health/checks/{name}")).await }
    };
    // The other of the two nodes is down, so stopping this one would leave none. One shard has no leader.
    let critical = check("node-is-quorum-critical").await;
    assert_eq!((critical.status.as_u16(), &critical.body["status"]), (503, &json!("failed")));
    assert_eq!(critical.body["queues"].as_array().unwrap().len(), 3);
    let leaderless = check("quorum-queues-without-elected-leaders/all-vhosts").await;
    assert_eq!(leaderless.body["queues"], json!([{ "name": "shard 2", "type": "shard" }]));
    assert_eq!(check("reached-target-cluster-size").await.status, 200);
    assert_eq!(check("port-listener/5672").await.body, json!({ "status": "ok", "port": 5672 }));
    assert_eq!(check("port-listener/1").await.status, 503);
    assert_eq!(check("protocol-listener/amqp091").await.status, 200);
    assert_eq!(check("protocol-listener/mqtt").await.status, 503);
    assert_eq!(check("metadata-store/initialized").await.status, 200);
    assert_eq!(client.get("/api/auth/hash_password/x").await.body, json!({ "ok": "hash of x" }));
    assert_eq!(client.send("POST", "/api/rebalance/queues", "").await.status, 204);
}

#[tokio::test]
async fn a_cluster_that_refuses_clients_is_ready_but_not_in_service() {
    for role in [Role::Standby, Role::Yielding, Role::Fenced, Role::Held] {
        let standby = StandbyStatus { role, epoch: 1, ..StandbyStatus::default() }.into();
        let client = Client::new(FakeBroker { standby, ..FakeBroker::default() });
        assert_eq!(client.get("/health/ready").await.body, json!({ "status": "ok", "role": role.as_str() }));
        for path in ["/health/serving", "/api/health/checks/ready-to-serve-clients"] {
            let reply = client.get(path).await;
            assert_eq!(reply.status, 503, "{path}");
            assert!(reply.body["reason"].as_str().unwrap().contains(role.as_str()), "{}", reply.body);
        }
    }
}
