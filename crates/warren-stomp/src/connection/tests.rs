//! Tests of a connection against a mock broker that accepts everything by default.

use warren_types::{DeliveryCounts, Position, QueueHost, QueueId, ReplyCode, ShardId, ShortStr};

use super::*;

fn settings() -> Settings {
    Settings {
        server: Some("RabbitMQ/4.3.5".into()),
        frame_max_bytes: 4096,
        frame_max_before_login_bytes: 1024,
        transactions_max_bytes: 2048,
        default_vhost: "/".into(),
        topic_exchange: "amq.topic".into(),
        nack_requeues: true,
        implicit_connect: false,
    }
}

/// A client, its connection, and a mock broker.
struct World {
    machine: Connection,
    out: BytesMut,
    /// The actions that the broker received, as text.
    actions: Vec<String>,
    /// Whether queues already exist with different arguments.
    conflicts: bool,
    confirms: bool,
    consumers: u64,
}

impl World {
    fn new(settings: Settings) -> Self {
        let machine = Connection::new(Arc::new(settings), "session-x".into());
        let (out, actions) = (BytesMut::new(), Vec::new());
        Self { machine, out, actions, conflicts: false, confirms: true, consumers: 0 }
    }

    fn connected(version: &str) -> Self {
        let mut world = Self::new(settings());
        let answer = world.send(&format!("CONNECT\naccept-version:{version}\n\n\0"));
        assert!(answer.starts_with("CONNECTED\n"), "{answer}");
        world.actions.clear();
        world
    }

    /// Sends text, and returns the server's output.
    fn send(&mut self, text: &str) -> String {
        let mut input = BytesMut::from(text);
        while let Some(action) = self.machine.next(&mut input, &mut self.out, true) {
            self.act(action);
        }
        self.read()
    }

    fn read(&mut self) -> String {
        String::from_utf8(self.out.split().to_vec()).unwrap().replace('\0', "^")
    }

    fn act(&mut self, action: Action) {
        let description = match action {
            Action::Open { credentials, vhost } => {
                let user = credentials.map_or("nobody".into(), |credentials| credentials.user);
                let refused =
                    (user == "eve").then(|| ErrorFrame::bad_connect("Access refused for user 'eve'"));
                self.machine.on_opened(refused.map_or(Ok(()), Err), &mut self.out);
                format!("open {user} {vhost}")
            }
            Action::Publish { number, message, .. } => {
                if self.confirms {
                    self.machine.on_publish_outcome(number, Outcome::Done, &mut self.out);
                }
                let body = String::from_utf8_lossy(&message.body).into_owned();
                format!("publish {number} {}/{} {body}", message.exchange, message.routing_key)
            }
            Action::Request(request) => {
                let (description, reply) = self.reply(request);
                self.machine.on_response(reply, &mut self.out);
                description
            }
            Action::Settle { outcome, deliveries } => {
                let positions: Vec<u64> = deliveries.iter().map(|delivery| delivery.position.0).collect();
                format!("settle {outcome:?} {positions:?}")
            }
            Action::Cancel(subscription) => format!("cancel {}", subscription.0),
            Action::Close(closing) => format!("close {closing:?}"),
        };
        self.actions.push(description);
    }

    fn reply(&mut self, request: Request) -> (String, Result<Reply, AmqpError>) {
        match request {
            Request::QueueDeclare(declare) => {
                let refused = AmqpError::new(ReplyCode::PreconditionFailed, "inequivalent arg");
                let flags = [
                    (declare.passive, " passive"),
                    (declare.durable, " durable"),
                    (declare.exclusive, " exclusive"),
                    (declare.auto_delete, " auto-delete"),
                ];
                let flags: String = flags.iter().filter(|(set, _)| *set).map(|(_, word)| *word).collect();
                let description = format!("declare {}{flags}", declare.name);
                let name = if declare.name.is_empty() { "amq.gen-1".into() } else { declare.name };
                let declared = Reply::QueueDeclared { name, messages: 0, consumers: 0 };
                (description, if self.conflicts && !declare.passive { Err(refused) } else { Ok(declared) })
            }
            Request::QueueBind(bind) => {
                (format!("bind {} {} {}", bind.queue, bind.exchange, bind.routing_key), Ok(Reply::Done))
            }
            Request::QueueDelete(delete) => (format!("delete {}", delete.queue), Ok(Reply::Deleted(0))),
            Request::Consume(consume) => {
                let description = format!(
                    "consume {} {} {:?} {}",
                    consume.queue, consume.tag, consume.ack_mode, consume.prefetch
                );
                if consume.queue == "none" {
                    return (
                        description,
                        Err(AmqpError::new(ReplyCode::NotFound, "no queue 'none' in vhost '/'")),
                    );
                }
                self.consumers += 1;
                let subscription = SubscriptionId(self.consumers);
                (description, Ok(Reply::Consumed { tag: consume.tag, subscription }))
            }
            other => panic!("no frame asks for {other:?}"),
        }
    }

    fn deliver(&mut self, subscription: u64, position: u64) -> String {
        let subscription = SubscriptionId(subscription);
        let source = DeliveryRef {
            host: QueueHost::Shard(ShardId(1)),
            queue: QueueId(1),
            position: Position(position),
            subscription: Some(subscription),
        };
        let message = Message {
            routing_key: ShortStr::try_from("a").unwrap(),
            body: Bytes::from_static(b"hi"),
            ..Message::default()
        };
        let counts = DeliveryCounts::default();
        let delivery = Delivery { subscription, source, redelivered: false, counts, message };
        assert!(self.machine.deliver(&delivery, &mut self.out));
        self.read()
    }

    fn actions(&mut self) -> Vec<String> {
        std::mem::take(&mut self.actions)
    }
}

#[test]
fn the_highest_common_version_is_used() {
    for (accepted, version) in [("1.0,1.2", "1.2"), ("1.1,1.0", "1.1"), ("1.0", "1.0"), ("2.0, 1.1", "1.1")] {
        let answer = World::new(settings()).send(&format!("CONNECT\naccept-version:{accepted}\n\n\0"));
        let expected = "CONNECTED\nserver:RabbitMQ/4.3.5\nsession:session-x\nheart-beat:0,0\nversion:";
        assert_eq!(answer, format!("{expected}{version}\n\n^\n"), "{accepted}");
    }
    assert!(World::new(settings()).send("CONNECT\n\n\0").ends_with("version:1.0\n\n^\n"));
}

#[test]
fn a_client_that_is_refused_may_try_again() {
    let mut world = World::new(settings());
    for (text, title) in [
        ("SEND\ndestination:/queue/a\n\n\0", "Illegal command"),
        ("CONNECT\naccept-version:9\n\n\0", "Version mismatch"),
        ("CONNECT\nlogin:eve\npasscode:x\n\n\0", "Bad CONNECT"),
    ] {
        let answer = world.send(text);
        assert!(answer.starts_with(&format!("ERROR\nmessage:{title}\n")), "{answer}");
    }
    assert!(world.send("STOMP\nlogin:bob\nhost:v\n\n\0").starts_with("CONNECTED"));
    assert_eq!(world.actions(), ["open eve /", "open bob v"]);
}

#[test]
fn implicit_connect_allows_any_first_frame() {
    let mut world = World::new(Settings { implicit_connect: true, ..settings() });
    assert_eq!(world.send("SEND\ndestination:/topic/a\nreceipt:1\n\nx\0"), "RECEIPT\nreceipt-id:1\n\n^\n");
    assert_eq!(world.actions(), ["open nobody /", "publish 1 amq.topic/a x"]);
}

#[test]
fn a_queue_is_declared_once_and_before_the_message() {
    let mut world = World::connected("1.2");
    world.send(
        "SEND\ndestination:/queue/a\n\n1\0SEND\ndestination:a\n\n2\0SEND\ndestination:/amq/queue/b\n\n3\0",
    );
    assert_eq!(world.actions(), ["declare a durable", "publish 1 /a 1", "publish 2 /a 2", "publish 3 /b 3"]);
}

#[test]
fn an_inequivalent_existing_queue_is_used_unchanged() {
    let mut world = World::connected("1.2");
    world.conflicts = true;
    assert_eq!(world.send("SEND\ndestination:/queue/a\n\n1\0"), "");
    assert_eq!(world.actions(), ["declare a durable", "declare a passive durable", "publish 1 /a 1"]);
}

#[test]
fn subscriptions_declare_what_rabbitmq_declares() {
    let table: [(&str, &[&str]); 7] = [
        ("destination:/queue/a", &["declare a durable", "consume a T_1 Automatic 0"]),
        (
            "destination:/queue/a\ndurable:false",
            &["declare a exclusive auto-delete", "consume a T_1 Automatic 0"],
        ),
        ("destination:/amq/queue/a\nack:client\nprefetch-count:5", &["consume a T_1 Manual 5"]),
        (
            "destination:/topic/a.*\nx-queue-name:q",
            &["declare q exclusive auto-delete", "bind q amq.topic a.*", "consume q T_1 Automatic 0"],
        ),
        (
            "destination:/topic/a.*\nx-queue-name:q\ndurable:true",
            &["declare q durable auto-delete", "bind q amq.topic a.*", "consume q T_1 Automatic 0"],
        ),
        (
            "destination:/topic/a.*\nx-queue-name:q\npersistent:true\nauto-delete:false",
            &["declare q durable", "bind q amq.topic a.*", "consume q T_1 Automatic 0"],
        ),
        (
            "destination:/exchange/x/k\nx-queue-name:q\ndurable:true\nauto-delete:false",
            &["declare q durable exclusive", "bind q x k", "consume q T_1 Automatic 0"],
        ),
    ];
    for (headers, expected) in table {
        let mut world = World::connected("1.2");
        assert_eq!(
            world.send(&format!("SUBSCRIBE\nid:1\n{headers}\nreceipt:r\n\n\0")),
            "RECEIPT\nreceipt-id:r\n\n^\n"
        );
        assert_eq!(world.actions(), expected, "{headers}");
    }
}

#[test]
fn a_delivery_is_a_message_frame() {
    let mut world = World::connected("1.2");
    world
        .send("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:client\n\n\0SUBSCRIBE\ndestination:/queue/b\n\n\0");
    assert_eq!(
        world.deliver(1, 7),
        "MESSAGE\nsubscription:1\ndestination:/queue/a\nmessage-id:T_1@@session-x@@1\nredelivered:false\n\
         ack:T_1@@session-x@@1\ncontent-length:2\n\nhi^\n"
    );
    assert_eq!(
        world.deliver(2, 8),
        "MESSAGE\ndestination:/queue/a\nmessage-id:Q_/queue/b@@session-x@@2\nredelivered:false\n\
         content-length:2\n\nhi^\n"
    );
}

#[test]
fn the_ack_mode_determines_what_an_ack_covers() {
    let mut world = World::connected("1.2");
    world.send("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:client\n\n\0");
    world.send("SUBSCRIBE\nid:2\ndestination:/queue/a\nack:client-individual\n\n\0");
    for (subscription, position) in [(1, 11), (2, 12), (2, 13), (1, 14), (1, 15), (2, 16)] {
        world.deliver(subscription, position);
    }
    world.actions();
    let ack = |command: &str, number: u64| format!("{command}\nid:T_1@@session-x@@{number}\n\n\0");
    world.send(&ack("ACK", 3));
    world.send(&ack("NACK", 4));
    world.send(&format!("NACK\nrequeue:false\nid:T_2@@session-x@@6\n\n\0{}", ack("ACK", 5)));
    assert_eq!(
        world.actions(),
        [
            "settle Ack [13]",
            "settle Requeue { failed: false } [11, 12, 14]",
            "settle Discard [16]",
            "settle Ack [15]"
        ]
    );
    assert!(world.send(&ack("ACK", 5)).contains("message:Message not found\n"));
}

#[test]
fn version_1_1_acknowledges_by_message_id() {
    let mut world = World::connected("1.1");
    world.send("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:client\n\n\0");
    assert!(!world.deliver(1, 7).contains("\nack:"));
    world.actions();
    world.send("ACK\nsubscription:1\nmessage-id:T_1@@session-x@@1\n\n\0");
    assert_eq!(world.actions(), ["settle Ack [7]"]);
}

#[test]
fn a_send_receipt_waits_for_the_confirm_and_a_rejection_is_reported() {
    let mut world = World::connected("1.2");
    world.confirms = false;
    let text = "SEND\ndestination:/topic/a\nreceipt:1\n\n\0SEND\ndestination:/topic/a\nreceipt:2\n\n\0";
    assert_eq!(world.send(text), "");
    world.machine.on_publish_outcome(2, Outcome::Refused, &mut world.out);
    let refused = world.read();
    assert!(refused.starts_with("ERROR\nmessage:Message refused\n"), "{refused}");
    assert!(refused.contains("\nreceipt-id:2\n"), "{refused}");
    world.machine.on_publish_outcome(1, Outcome::Done, &mut world.out);
    assert_eq!(world.read(), "RECEIPT\nreceipt-id:1\n\n^\n");
}

#[test]
fn disconnect_waits_for_outstanding_publishes() {
    let mut world = World::connected("1.2");
    world.confirms = false;
    assert_eq!(world.send("SEND\ndestination:/topic/a\n\n\0DISCONNECT\nreceipt:bye\n\n\0"), "");
    world.machine.on_publish_outcome(1, Outcome::Done, &mut world.out);
    assert_eq!(world.send(""), "RECEIPT\nreceipt-id:bye\n\n^\n");
    assert_eq!(world.actions(), ["publish 1 amq.topic/a ", "close Graceful"]);
    assert_eq!(world.send("SEND\ndestination:/topic/a\n\n\0"), "");
    assert_eq!(world.actions(), [""; 0]);
}

#[test]
fn a_transaction_is_applied_at_commit() {
    let mut world = World::connected("1.2");
    world.send("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:client\n\n\0");
    world.deliver(1, 7);
    world.actions();
    world.confirms = false;
    let send = |body: &str| format!("SEND\ntransaction:t\ndestination:/topic/a\n\n{body}\0");
    let ack = "ACK\ntransaction:t\nid:T_1@@session-x@@1\n\n\0";
    world.send(&format!("BEGIN\ntransaction:t\n\n\0{}ABORT\ntransaction:t\n\n\0", send("dropped")));
    world.send(&format!("BEGIN\ntransaction:t\n\n\0{}{ack}{ack}{}", send("1"), send("2")));
    assert_eq!(world.actions(), [""; 0]);
    assert!(world.machine.held_bytes() > 0);
    assert_eq!(world.send("COMMIT\ntransaction:t\nreceipt:c\n\n\0"), "");
    assert_eq!(world.actions(), ["publish 1 amq.topic/a 1", "settle Ack [7]", "publish 2 amq.topic/a 2"]);
    assert_eq!(world.machine.held_bytes(), 0);
    world.machine.on_publish_outcome(2, Outcome::Done, &mut world.out);
    assert_eq!(world.read(), "");
    world.machine.on_publish_outcome(1, Outcome::Done, &mut world.out);
    assert_eq!(world.read(), "RECEIPT\nreceipt-id:c\n\n^\n");
}

#[test]
fn transactions_have_limits() {
    let mut world = World::connected("1.2");
    let body = "x".repeat(900);
    let send = format!("SEND\ntransaction:t\ndestination:/topic/a\n\n{body}\0");
    assert_eq!(world.send("BEGIN\ntransaction:t\n\n\0"), "");
    assert_eq!(world.send(&send), "");
    assert!(world.send(&send).contains("message:Transaction too large\n"));
    assert!(world.send("BEGIN\ntransaction:t\n\n\0").contains("message:Bad transaction\n"));
    let begin: String = (0..70).map(|number| format!("BEGIN\ntransaction:{number}\n\n\0")).collect();
    assert!(world.send(&begin).contains("message:Transaction limit exceeded\n"));
}

#[test]
fn replies_arrive_in_a_private_queue() {
    let mut world = World::connected("1.2");
    let send = "SEND\ndestination:/topic/a\nreply-to:/temp-queue/foo\n\n\0";
    world.send(send);
    world.send(send);
    assert_eq!(
        world.actions(),
        [
            "declare  exclusive auto-delete",
            "consume amq.gen-1 T_/temp-queue/foo Automatic 0",
            "publish 1 amq.topic/a ",
            "publish 2 amq.topic/a "
        ]
    );
    assert!(world.deliver(1, 1).starts_with("MESSAGE\nsubscription:/temp-queue/foo\n"));
}

#[test]
fn a_durable_subscription_is_deleted_by_unsubscribe_with_durable() {
    let mut world = World::connected("1.2");
    let subscribe = "SUBSCRIBE\nid:d\ndestination:/topic/a.*\ndurable:true\n\n\0";
    world.send(subscribe);
    world.send(&format!("UNSUBSCRIBE\nid:d\n\n\0{subscribe}UNSUBSCRIBE\nid:d\ndurable:true\n\n\0"));
    let actions = world.actions();
    assert_eq!(actions.iter().filter(|actions| actions.starts_with("cancel")).count(), 2);
    assert_eq!(actions.last().unwrap(), "delete stomp-subscription-oskObA_QBGrDEp1Df0Yh0w");
}

#[test]
fn client_errors_get_rabbitmqs_texts_and_leave_the_connection_open() {
    let table = [
        ("SEND\n\n", "Missing destination", "\"SEND\" must include a 'destination' header\n"),
        ("SEND\nmessage-id:1\n\n", "Invalid header", "'message-id' is not allowed on 'SEND'.\n"),
        (
            "SUBSCRIBE\nid:1\ndestination:/temp-queue/x\n\n",
            "Invalid destination",
            "'/temp-queue/x' is not a valid destination for 'SUBSCRIBE'\n",
        ),
        (
            "SUBSCRIBE\ndestination:/topic/x\ndurable:true\n\n",
            "Missing Header",
            "Header 'id' is required for durable subscriptions",
        ),
        ("ACK\n\n", "Missing header", "\"ACK\" must include the \"id\" header\n"),
        ("NACK\nid:x\n\n", "Invalid header", "\"NACK\" must include a valid \"id\" header\n"),
        (
            "ACK\nid:T_1@@session-y@@5\n\n",
            "Subscription not found",
            "Message with id \"T_1@@session-y@@5\" has no subscription",
        ),
        (
            "UNSUBSCRIBE\n\n",
            "Missing destination or id",
            "UNSUBSCRIBE must include a 'destination' or 'id' header",
        ),
        (
            "UNSUBSCRIBE\nid:9\n\n",
            "No subscription found",
            "UNSUBSCRIBE must refer to an existing subscription.\nSubscription to \"id='9'\" not found.\n",
        ),
        (
            "UNSUBSCRIBE\nid:/temp-queue/x\n\n",
            "Invalid id",
            "UNSUBSCRIBE 'id' may not start with /temp-queue/\n",
        ),
        ("BEGIN\n\n", "Missing transaction", "\"BEGIN\" must include a 'transaction' header\n"),
        ("COMMIT\ntransaction:z\n\n", "Bad transaction", "Invalid transaction identifier: \"z\"\n"),
        ("FOO\n\n", "Bad command", "Could not interpret command \"FOO\"\n"),
        (
            "SEND\ndestination:/topic/a\npriority:x\n\n",
            "Invalid header",
            "'priority' must be a number, not 'x'\n",
        ),
    ];
    let mut world = World::connected("1.2");
    for (text, title, detail) in table {
        let expected = format!(
            "ERROR\nmessage:{title}\ncontent-type:text/plain\nversion:1.0,1.1,1.2\ncontent-length:{}\n\n{detail}^\n",
            detail.len()
        );
        assert_eq!(world.send(&format!("{text}\0")), expected, "{text}");
    }
    assert_eq!(world.actions(), [""; 0]);
}

#[test]
fn broker_errors_and_duplicate_ids_close_the_connection() {
    let subscribe = "SUBSCRIBE\nid:1\ndestination:/queue/a\n\n\0";
    for (text, title) in [
        ("SUBSCRIBE\nid:1\ndestination:/amq/queue/none\n\n\0", "not_found"),
        (&format!("{subscribe}{subscribe}"), "Duplicated subscription identifier"),
        ("SEND\nabc\n\n\0", "Malformed frame"),
        ("CONNECT\n\n\0", "Illegal command"),
    ] {
        let mut world = World::connected("1.2");
        let answer = world.send(text);
        assert!(answer.contains(&format!("ERROR\nmessage:{title}\n")), "{answer}");
        assert_eq!(world.actions().last().unwrap(), "close Failed", "{text}");
    }
}

#[test]
fn a_subscription_ends_with_its_queue_and_the_next_send_declares_the_queue_again() {
    let mut world = World::connected("1.2");
    world.send("SUBSCRIBE\nid:z\ndestination:/queue/a\n\n\0");
    world.machine.on_consumer_cancelled(SubscriptionId(1), &mut world.out);
    assert_eq!(
        world.read(),
        "ERROR\nmessage:Server cancelled subscription\ncontent-type:text/plain\nversion:1.0,1.1,1.2\n\
         subscription:z\ncontent-length:89\n\nThe server has canceled a subscription.\n\
         No more messages will be delivered for \"id='z'\".\n^\n"
    );
    world.actions();
    world.send("SEND\ndestination:/queue/a\n\n\0");
    assert_eq!(world.actions(), ["declare a durable", "publish 1 /a "]);
}

#[test]
fn only_publishing_frames_wait_for_capacity() {
    let mut world = World::connected("1.2");
    let mut input = BytesMut::from("BEGIN\ntransaction:t\nreceipt:b\n\n\0SEND\ndestination:/topic/a\n\n\0");
    assert_eq!(world.machine.next(&mut input, &mut world.out, false), None);
    assert_eq!(world.read(), "RECEIPT\nreceipt-id:b\n\n^\n");
    assert!(!world.machine.wants_input());
    let action = world.machine.next(&mut input, &mut world.out, true);
    assert!(matches!(action, Some(Action::Publish { .. })), "{action:?}");
    assert!(world.machine.wants_input());
}

#[test]
fn a_send_to_a_deleted_queue_declares_it_again_before_the_receipt() {
    let mut world = World::connected("1.2");
    world.confirms = false;
    world.send("SEND\ndestination:/queue/a\nreceipt:r\n\nx\0");
    let first = std::mem::take(&mut world.actions);
    world.machine.on_publish_outcome(1, Outcome::Unroutable, &mut world.out);
    assert_eq!(world.send(""), "");
    assert_eq!((world.actions.len(), &world.actions), (2, &first));
    world.machine.on_publish_outcome(1, Outcome::Done, &mut world.out);
    assert!(world.read().starts_with("RECEIPT"));
}

#[test]
fn the_login_times_out_whatever_the_client_sends() {
    use std::time::Duration;
    use warren_types::connection::{Credentials, Step};

    let login_timeout = Duration::from_secs(10);
    let peer = crate::Peer { default_login: Credentials::Anonymous, login_timeout, is_websocket: false };
    let mut machine = crate::Machine::new(Connection::new(Arc::new(settings()), "s".into()), peer);
    let (mut input, mut out) = (BytesMut::from("CONN"), BytesMut::new());
    for (now, expected) in [(login_timeout / 2, false), (login_timeout, true)] {
        machine.handle_read(now);
        machine.handle_timeout(now, &mut out);
        let mut steps = std::iter::from_fn(|| machine.poll(now, &mut input, &mut out, true));
        assert_eq!(steps.any(|step| matches!(step, Step::Finish)), expected);
    }
}

#[test]
fn only_a_client_with_no_reason_to_read_is_losing_publishes_during_a_drain() {
    for (frame, is_losing) in [
        ("SEND\ndestination:/topic/a\n\n\0", true),
        ("SEND\ndestination:/topic/a\nreceipt:1\n\n\0", false),
        ("SEND\ndestination:/topic/a\nreply-to:/temp-queue/r\n\n\0", false),
        ("SUBSCRIBE\ndestination:/topic/a\nid:1\n\n\0", false),
    ] {
        let mut world = World::connected("1.2");
        world.send(frame);
        assert!(!world.machine.is_losing_publishes(), "{frame:?}");
        world.machine.drain();
        assert_eq!(world.machine.is_losing_publishes(), is_losing, "{frame:?}");
    }
}
