//! Tests of leases whose holder fails, on a real node.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use warren_broker::{BrokerConfig, Node};
use warren_message::PublishId;
use warren_mqtt::stored::will::{LEASE_MS, lease_record};
use warren_mqtt::{Outbound, Qos, Sender};
use warren_types::request::Binding;
use warren_types::{FieldTable, ShortStr, UnixMillis};

use super::reader::Reader;
use super::*;

const CLIENT: &str = "device";
const NUMBER: u64 = 7;
/// The queue that is bound to the will's topic.
const WATCHER: &str = "watcher";

/// A node whose log holds the will of one connected client.
struct Fixture {
    node: Node,
    directory: PathBuf,
    store: Arc<Store>,
    log: Arc<QueueSpec>,
    will: StoredWill,
}

impl Fixture {
    async fn start(delay_s: u32) -> Self {
        let directory = std::env::temp_dir().join(format!("warren-wills-{:x}", getrandom::u64().unwrap()));
        std::fs::create_dir(&directory).unwrap();
        let config = BrokerConfig {
            data_dir: directory.clone(),
            cluster_listen: ([127, 0, 0, 1], 0).into(),
            cluster_advertise: "127.0.0.1:0".into(),
            shards: 1,
            ..BrokerConfig::default()
        };
        let node = Node::start(config).await.unwrap();
        let broker = node.admission().broker;
        let is_ready = async {
            while !broker.has_vhost("/") || !broker.is_admitting_clients() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), is_ready).await.unwrap();
        let store = Stores::new(Sparkplug::Off, Limits { topics: 1, bytes: 1024 }).for_vhost(&broker, "/");
        store.journals.create_queue(WATCHER, &[]).await.unwrap();
        let binding = Binding {
            queue: WATCHER.into(),
            exchange: "amq.topic".into(),
            routing_key: "status".into(),
            arguments: FieldTable::default(),
        };
        store.journals.bind(&binding).await.unwrap();
        let will = will(delay_s);
        store.store_will(NUMBER, &will, oneshot::channel().0).await.unwrap();
        let log = store.journals.with_prefix(names::WILL_LOG).pop().unwrap();
        Self { node, directory, store, log, will }
    }

    /// Leases the will, as a node does for a CONNECT with the same client identifier.
    async fn lease(&self) {
        let taken = self.store.logs.take(&self.log, Some(successor(false)), None).await.unwrap();
        assert_eq!(taken.wills.len(), 1, "the lease is granted");
    }

    /// Ends the client's connection without a DISCONNECT.
    async fn lose_client(&self) {
        self.store.end_will(NUMBER, self.will.clone(), Some(self.will.delay_s)).await;
    }

    /// The number of messages in a queue, or 0 if it does not exist.
    async fn count(&self, queue: &str) -> usize {
        self.store.journals.records(queue, 0).await.map_or(0, |(records, _)| records.len())
    }

    async fn is_delayed(&self) -> bool {
        self.count(&format!("{}{CLIENT}", names::DELAYED_WILL)).await > 0
    }

    /// Whether the log still holds the will, which would be published if this node failed.
    async fn is_pending(&self) -> bool {
        let mut reader = Reader::new(&self.store.journals, &self.log);
        reader.lease(&[NUMBER]).await.unwrap();
        reader.state.get(NUMBER).is_some()
    }

    async fn stop(self) {
        self.node.stop().await;
        std::fs::remove_dir_all(self.directory).unwrap();
    }
}

fn will(delay_s: u32) -> StoredWill {
    let (topic, payload) = ("status".into(), Bytes::from_static(b"offline"));
    let outbound =
        Outbound { topic: &topic, qos: Qos::AtLeastOnce, retain: false, properties: None, payload: &payload };
    let sender = Sender::new(None, ShortStr::try_from("amq.topic").unwrap(), Sparkplug::Off);
    let id = PublishId { client: 1, connection: 1, slot: PublishId::WILL_SLOT, sequence: 0, ttl_s: 600 };
    let message = id.attach_to(&sender.message(outbound, wall_clock()).unwrap());
    StoredWill { user: Journals::AUTHORIZED_USER.into(), client_id: CLIENT.into(), delay_s, message }
}

fn successor(is_aborted: bool) -> Successor {
    Successor { client_id: CLIENT.into(), own_will: None, is_aborted: Arc::new(AtomicBool::new(is_aborted)) }
}

#[tokio::test]
async fn a_leased_will_is_published_once_whether_or_not_the_holder_publishes_it() {
    let fixture = Fixture::start(0).await;
    fixture.lease().await;
    fixture.lose_client().await;
    assert_eq!((fixture.count(WATCHER).await, fixture.is_pending().await), (1, false));
    // The holder was only slow.
    fixture.store.publish_before_connack(&fixture.log, NUMBER, fixture.will.clone()).await.unwrap();
    assert_eq!(fixture.count(WATCHER).await, 1);
    fixture.stop().await;
}

#[tokio::test]
async fn a_leased_will_is_removed_from_the_log_by_a_disconnect() {
    let fixture = Fixture::start(0).await;
    fixture.lease().await;
    // This makes the node read the lease record.
    fixture.store.logs.is_own(NUMBER, &fixture.will).await;
    fixture.store.end_will(NUMBER, fixture.will.clone(), None).await;
    assert_eq!((fixture.count(WATCHER).await, fixture.is_pending().await), (0, false));
    fixture.stop().await;
}

#[tokio::test]
async fn a_delayed_will_moves_to_its_timer_when_the_lease_expires() {
    let fixture = Fixture::start(3600).await;
    let expiry = wall_clock().0 + 300;
    let lease = lease_record(NUMBER, 1, UnixMillis(expiry - LEASE_MS));
    assert!(fixture.store.journals.append(&fixture.log.name, vec![lease]).await.unwrap());
    fixture.lose_client().await;
    assert!(wall_clock().0 >= expiry);
    assert_eq!((fixture.is_delayed().await, fixture.count(WATCHER).await), (true, 0));
    fixture.stop().await;
}

#[tokio::test]
async fn a_delayed_will_that_a_slow_holder_cancels_stays_cancelled() {
    let fixture = Fixture::start(3600).await;
    fixture.lease().await;
    let cancel = async {
        sleep(3 * RETRY_DELAY).await;
        fixture.store.logs.end(&fixture.log, NUMBER).await.unwrap();
    };
    tokio::join!(fixture.lose_client(), cancel);
    assert_eq!((fixture.is_delayed().await, fixture.count(WATCHER).await), (false, 0));
    fixture.stop().await;
}

#[tokio::test]
async fn an_aborted_connect_takes_no_will() {
    let fixture = Fixture::start(0).await;
    let result = fixture.store.resolve_previous(&successor(true), true, &[], |_| async { Ok(()) }).await;
    assert_eq!((result.is_err(), fixture.count(WATCHER).await), (true, 0));
    fixture.lease().await;
    fixture.stop().await;
}

#[tokio::test]
async fn an_aborted_connect_cancels_no_timer() {
    let fixture = Fixture::start(3600).await;
    fixture.lose_client().await;
    let result = fixture.store.resolve_previous(&successor(true), false, &[], |_| async { Ok(()) }).await;
    assert_eq!((result.is_err(), fixture.is_delayed().await), (true, true));
    fixture.stop().await;
}

/// A deposed leader cannot commit, so it cannot respond with a log that lacks its successor's records.
#[tokio::test]
async fn will_logs_and_session_logs_are_read_after_a_commit() {
    let fixture = Fixture::start(0).await;
    let (journals, admin) = (&fixture.store.journals, fixture.node.admin());
    let session_log = names::session_log(CLIENT);
    journals.create_queue(&session_log, &[]).await.unwrap();
    let commits = async || admin.figures().await.commits.classes.iter().sum::<u64>();
    for log in [&*fixture.log.name, &session_log] {
        let before = commits().await;
        for _ in 0..10 {
            journals.records(log, 0).await.unwrap();
        }
        assert!(commits().await >= before + 10, "{log}");
    }
    fixture.stop().await;
}
