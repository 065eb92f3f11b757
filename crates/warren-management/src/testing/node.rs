//! Starts nodes on loopback, and creates the objects that most tests need.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::runtime::{Builder, Runtime};
use warren_broker::{BrokerConfig, MemoryWatermark, Node};
use warren_config::GatewayConfig;
use warren_gateway::Gateway;

use super::{Client, Connection, TIMEOUT, basic, eventually};
use crate::Management;
use crate::prometheus::View;
use crate::server::peer::Peer;

const LOOPBACK: [u8; 4] = [127, 0, 0, 1];
/// The request body for a shovel. The nodes store links, but do not run them.
pub(crate) const SHOVEL: &str = r#"{"value":{"src-uri":"amqp://","dest-uri":"amqp://","src-queue":"q"}}"#;

/// A running node with its HTTP API.
pub(crate) struct TestNode {
    /// The runtime stands in for the process, whose exit ends a stopped node's connections to its peers. This is `None`
    /// only while the node is being dropped.
    running: Option<(Node, Runtime)>,
    pub(crate) management: Management,
    amqp: SocketAddr,
    _port: TcpSocket,
    _directory: TempDir,
}

/// The path and the body of each object that [`TestNode::start`] creates. Each user's password is their name.
fn objects() -> Vec<(&'static str, Value)> {
    let permissions = |configure, read| json!({ "configure": configure, "write": ".*", "read": read });
    let policy =
        json!({ "pattern": "^h", "apply-to": "queues", "priority": 3, "definition": { "max-length": 5 } });
    vec![
        ("vhosts/%2F", json!({})),
        (
            "vhosts/other",
            json!({ "description": "the vhost other", "tags": ["t"], "default_queue_type": "quorum" }),
        ),
        ("users/ann", json!({ "password": "ann", "tags": "management" })),
        ("users/bob", json!({ "password": "bob", "tags": "" })),
        ("users/mon", json!({ "password": "mon", "tags": "monitoring" })),
        ("permissions/%2F/ann", permissions("^ann", "")),
        ("permissions/%2F/bob", permissions(".*", "")),
        ("permissions/%2F/guest", permissions(".*", ".*")),
        ("topic-permissions/%2F/ann", json!({ "exchange": "amq.topic", "write": "^a", "read": ".*" })),
        ("policies/%2F/limit", policy.clone()),
        ("policies/other/theirs", policy.clone()),
        ("operator-policies/%2F/cap", policy),
        ("queues/%2F/hello", json!({ "durable": true })),
        ("queues/%2F/shallow", json!({ "durable": true })),
        ("queues/other/theirs", json!({ "durable": true })),
        ("exchanges/%2F/logs", json!({ "type": "direct", "durable": true })),
        ("parameters/shovel/%2F/move", serde_json::from_str(SHOVEL).unwrap()),
        ("global-parameters/cluster_tags", json!({ "value": { "a": 1 } })),
    ]
}

/// Binds a port without listening on it. The node can bind it too, but the system gives it to no other test.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((LOOPBACK, 0).into()).unwrap();
    socket
}

impl TestNode {
    /// Starts the node `warren@a` with the [`objects`]. The queue `hello` has three messages, and is bound to `logs`.
    /// The vhost `other` is limited to 3 queues, and the user `ann` to 2 connections.
    pub(crate) async fn start() -> Self {
        let node = Self::empty(|_| ()).await;
        node.populate().await;
        node
    }

    /// Starts the node `warren@a` with only the default user and vhost.
    pub(crate) async fn empty(configure: impl FnOnce(&mut BrokerConfig)) -> Self {
        let node = Self::launch("warren@a", reserve_port(), configure).await;
        node.wait_until_ready().await;
        node
    }

    /// Starts a cluster of `warren@a`, `warren@b` and `warren@c`, with the same objects as [`TestNode::start`].
    pub(crate) async fn cluster(replicas: u32) -> [Self; 3] {
        let ports = [(); 3].map(|()| reserve_port());
        let seeds: Vec<String> = ports.iter().map(|port| port.local_addr().unwrap().to_string()).collect();
        let join = |config: &mut BrokerConfig| {
            (config.seeds, config.expect, config.replication_factor) = (seeds.clone(), 3, replicas);
        };
        let [a, b, c] = ports;
        let nodes: [Self; 3] = tokio::join!(
            Self::launch("warren@a", a, join),
            Self::launch("warren@b", b, join),
            Self::launch("warren@c", c, join),
        )
        .into();
        for node in &nodes {
            node.wait_until_ready().await;
        }
        nodes[0].populate().await;
        for node in &nodes {
            node.node().wait_for_current_catalogue().await;
        }
        nodes
    }

    /// Starts a cluster of one node as the standby of this node, and waits for its first cut.
    pub(crate) async fn start_standby(&self) -> Self {
        let standby = Self::empty(|config| config.cluster_name = Some("west".to_owned())).await;
        let (primary, operator) = (self.operator(), standby.operator());
        let offer = operator.call("POST", "/api/standby/offer", json!({ "max_lag_ms": 600_000 })).await;
        let acceptance = primary.call("POST", "/api/standby/accept", offer).await;
        operator.call("POST", "/api/standby/follow", acceptance).await;
        eventually(async || match operator.get("/api/standby").await.body {
            status if status["last_cut"].is_string() && status["stage"] == "following" => Ok(()),
            status => Err(status.to_string()),
        })
        .await;
        standby
    }

    async fn launch(name: &str, port: TcpSocket, configure: impl FnOnce(&mut BrokerConfig)) -> Self {
        let (directory, address) = (tempfile::tempdir().unwrap(), port.local_addr().unwrap());
        let mut config = BrokerConfig {
            data_dir: directory.path().to_owned(),
            node_name: name.to_owned(),
            cluster_name: Some("test".to_owned()),
            cluster_listen: address,
            cluster_advertise: address.to_string(),
            shards: 1,
            shutdown_timeout_ms: 1000,
            // The limits must not depend on the machine.
            memory_high_watermark: MemoryWatermark::Bytes(1 << 40),
            disk_free_limit_bytes: 50_000_000,
            ..BrokerConfig::default()
        };
        configure(&mut config);
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let node = runtime.spawn(Node::start(config)).await.unwrap().unwrap();
        let gateway = GatewayConfig { amqp_listen: vec![(LOOPBACK, 0).into()], ..GatewayConfig::default() };
        let (listeners, ..) = Gateway::open(gateway).unwrap().serve(&node.admission());
        let management = Management {
            plugins: &["rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_shovel"],
            ..Management::default()
        };
        management.attach(node.admin(), &warren_links::LinkOperations);
        // The API only reports these addresses.
        management.add_listener("amqp", (LOOPBACK, 5672).into(), None);
        management.add_listener("http", (LOOPBACK, 15672).into(), None);
        let (running, amqp) = (Some((node, runtime)), listeners[0].address);
        Self { running, management, amqp, _port: port, _directory: directory }
    }

    async fn wait_until_ready(&self) {
        self.anonymous().wait_for("/health/ready", json!({ "status": "ok" })).await;
    }

    pub(crate) async fn wait_until_serving(&self) {
        let broker = self.node().admission().broker;
        eventually(async || {
            if broker.is_admitting_clients() { Ok(()) } else { Err("the node refuses clients".to_owned()) }
        })
        .await;
    }

    async fn populate(&self) {
        let operator = self.operator();
        self.wait_until_serving().await;
        self.restore_objects().await;
        operator.call("PUT", "/api/vhost-limits/other/max-queues", json!({ "value": 3 })).await;
        operator.call("PUT", "/api/user-limits/ann/max-connections", json!({ "value": 2 })).await;
        for payload in ["grün".as_bytes(), b"\xff\x00\x01", b"three"] {
            self.client("guest").publish("hello", payload).await;
        }
    }

    /// Creates those of the [`objects`] that do not exist, and the binding.
    pub(crate) async fn restore_objects(&self) {
        let operator = self.operator();
        for (path, body) in objects() {
            let path = format!("/api/{path}");
            if operator.get(&path).await.status == 404 {
                operator.call("PUT", &path, body).await;
            }
        }
        let bindings = "/api/bindings/%2F/e/logs/q/hello";
        if operator.get(&format!("{bindings}/a%252Fb")).await.status == 404 {
            operator.call("POST", bindings, json!({ "routing_key": "a/b" })).await;
        }
    }

    pub(crate) fn node(&self) -> &Node {
        &self.running.as_ref().unwrap().0
    }

    /// Returns a client on loopback without credentials.
    pub(crate) fn anonymous(&self) -> Client {
        Client::new(&self.management, IpAddr::from(LOOPBACK).into())
    }

    /// Returns a client on loopback that logs in as `user`.
    pub(crate) fn client(&self, user: &str) -> Client {
        self.anonymous().with_authorization(&basic(user, user))
    }

    /// Returns a client on the admin socket.
    pub(crate) fn operator(&self) -> Client {
        Client::new(&self.management, Peer::Operator(0))
    }

    pub(crate) async fn connect(&self, user: &str) -> Connection {
        Connection::open(self.amqp, user).await
    }

    /// Returns the state that requests can change, so that a test can check that a request has changed nothing.
    pub(crate) async fn state(&self) -> Value {
        let operator = self.operator();
        let get = async |path: &str| operator.get(&format!("/api/{path}")).await.body;
        let queue = get("queues/%2F/hello").await;
        json!({
            "definitions": get("definitions").await,
            "hello": [queue["messages"], queue["state"]],
            "drained": get("nodes/warren@a").await["being_drained"],
            "hosts": get("warren/admitted-hosts").await,
            "role": get("standby").await["state"],
        })
    }

    /// Renders a metrics page.
    pub(crate) async fn metrics(&self, view: View) -> String {
        let Management { metrics_pages, stats, .. } = &self.management;
        let page = metrics_pages.page(&self.node().admin(), stats, view).await.unwrap();
        String::from_utf8(axum::body::to_bytes(page, usize::MAX).await.unwrap().to_vec()).unwrap()
    }

    /// Renders a metrics page until it has all of these lines, and returns it.
    pub(crate) async fn wait_for_metrics(&self, view: impl Fn() -> View, lines: &[&str]) -> String {
        eventually(async || {
            let page = self.metrics(view()).await;
            let missing = Vec::from_iter(lines.iter().filter(|line| !page.lines().any(|one| one == **line)));
            if missing.is_empty() { Ok(page) } else { Err(format!("{missing:#?} in\n{page}")) }
        })
        .await
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let Some((node, runtime)) = self.running.take() else { return };
        // The store must be closed before its directory is deleted.
        let stop = async { tokio::time::timeout(TIMEOUT, node.stop()).await };
        let stopped = tokio::task::block_in_place(|| runtime.block_on(stop));
        runtime.shutdown_background();
        assert!(stopped.is_ok() || std::thread::panicking(), "the node did not stop");
    }
}
