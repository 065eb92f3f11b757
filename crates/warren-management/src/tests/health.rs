//! Tests of probes and health checks.

use serde_json::json;

use crate::testing::{Client, TestNode};

#[tokio::test(flavor = "multi_thread")]
async fn readiness_needs_no_login_and_fails_with_a_reason() {
    let node = TestNode::start().await;
    for path in
        ["/health/ready", "/api/health/checks/ready-to-serve-clients", "/api/health/checks/is-in-service/"]
    {
        let ready = node.anonymous().get(path).await;
        assert_eq!((ready.status.as_u16(), ready.body), (200, json!({ "status": "ok" })), "{path}");
        let starting = Client::for_starting_node().get(path).await;
        assert_eq!(
            (starting.status.as_u16(), &starting.body["reason"]),
            (503, &json!("the node is starting")),
            "{path}"
        );
    }
    let alarms = "/api/health/checks/alarms";
    assert_eq!(node.anonymous().get(alarms).await.status, 401);
    assert_eq!(node.client("ann").get(alarms).await.body, json!({ "status": "ok" }));
}

#[tokio::test]
async fn a_starting_node_passes_only_the_liveness_probe() {
    let starting = Client::for_starting_node();
    assert_eq!(starting.get("/health/live").await.status, 200);
    assert_eq!(starting.get("/api/overview").await.status, 503);
    assert_eq!(starting.get("/api/nothing").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_node_passes_the_checks() {
    let node = TestNode::start().await;
    let client = node.client("guest");
    let check = |name: &'static str| {
        let client = &client;
        async move { client.get(&format!("/api/health/checks/{name}")).await }
    };
    assert_eq!(check("node-is-quorum-critical").await.body["reason"], "single node cluster");
    assert_eq!(check("quorum-queues-without-elected-leaders/all-vhosts").await.status, 200);
    assert_eq!(check("reached-target-cluster-size").await.status, 200);
    assert_eq!(check("port-listener/5672").await.body, json!({ "status": "ok", "port": 5672 }));
    assert_eq!(check("port-listener/1").await.status, 503);
    assert_eq!(check("protocol-listener/amqp091").await.status, 200);
    assert_eq!(check("protocol-listener/mqtt").await.status, 503);
    assert_eq!(check("metadata-store/initialized").await.status, 200);
    let hash = client.get("/api/auth/hash_password/eve").await.body;
    client.call("PUT", "/api/users/eve", json!({ "tags": "management", "password_hash": hash["ok"] })).await;
    assert_eq!(node.client("eve").get("/api/whoami").await.status, 200);
    assert_eq!(client.send("POST", "/api/rebalance/queues", "").await.status, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_refuses_clients_is_ready_but_not_in_service() {
    let (primary, held) =
        tokio::join!(TestNode::empty(|_| ()), TestNode::empty(|config| config.standby = true));
    let standby = primary.start_standby().await;
    let check = async |node: &TestNode, role: &str| {
        let client = node.anonymous();
        client.wait_for("/health/ready", json!({ "status": "ok", "role": role })).await;
        for path in ["/health/serving", "/api/health/checks/ready-to-serve-clients"] {
            let reply = client.get(path).await;
            assert_eq!(reply.status, 503, "{path}");
            assert!(reply.body["reason"].as_str().unwrap().contains(role), "{}", reply.body);
        }
    };
    check(&held, "held").await;
    check(&standby, "standby").await;
    standby.operator().call("POST", "/api/standby/promote", json!({ "force": true })).await;
    check(&primary, "fenced").await;
}
