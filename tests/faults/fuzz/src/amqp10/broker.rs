//! A model of the broker for one AMQP 1.0 connection. It responds to commands in order, fails some of them, and keeps
//! track of the deliveries that the connection holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use warren_types::connection::{Command, ConsumerTimeouts, Deliveries, Delivery, DeliveryOrigin, Event};
use warren_types::link::{LinkCommand, LinkEvent, LinkReply, LinkRequest, QueueDetails, QueueType};
use warren_types::request::{Grant, Publish, Reply, Request};
use warren_types::{
    AckMode, AmqpError, ChannelNumber, ConnectionId, DeliveryRef, FieldTable, Message, Position,
    PublishToken, QueueHost, QueueId, QueueSpec, ReplyCode, ShardId, SubscriptionId,
};

use crate::mutate::Rng;

const HOST: QueueHost = QueueHost::Shard(ShardId(1));
const QUEUE: QueueId = QueueId(1);

#[derive(Default)]
pub(super) struct Broker {
    events: VecDeque<Event>,
    /// Each consumer, with its number of deliveries and drained credits.
    consumers: BTreeMap<SubscriptionId, (DeliveryOrigin, u64)>,
    last_id: u64,
    /// The deliveries that the connection has received, and has neither settled nor returned.
    pub(super) held: BTreeSet<Position>,
}

impl Broker {
    pub(super) fn next_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front()?;
        if let Event::Deliveries(deliveries) = &event {
            self.held.extend(deliveries.messages.iter().map(|delivery| delivery.position));
        }
        Some(event)
    }

    pub(super) fn execute(&mut self, command: Command, rng: &mut Rng) {
        let event = match command {
            Command::Authenticate(..) => Event::Authenticated { user: "guest".to_owned(), result: Ok(()) },
            Command::OpenVhost(_) => Event::VhostOpened(Ok(())),
            Command::Request { channel, tag, request, .. } => {
                let reply =
                    if rng.below(12) == 0 { Err(error(rng)) } else { Ok(self.reply(channel, request, rng)) };
                Event::Response { channel, tag, reply }
            }
            Command::Publish(publish) if publish.number != 0 => outcome(publish, rng),
            Command::Grant(subscription, grant) => return self.deliver(subscription, grant, rng),
            Command::Link(LinkCommand::QueryAvailable(subscription)) => {
                Event::Link(LinkEvent::Available(subscription, u64::MAX))
            }
            Command::Settle { deliveries, .. }
            | Command::Return(deliveries, _)
            | Command::Link(LinkCommand::Modify(deliveries, _)) => return self.release(deliveries),
            Command::Credit(sent) => {
                let settled = sent.iter().filter(|sent| sent.ack_mode == AckMode::Automatic);
                return self.release(settled.map(|sent| sent.source).collect());
            }
            Command::Unsubscribe(subscription) => {
                return self.consumers.retain(|known, _| *known != subscription);
            }
            Command::UnsubscribeAll => return self.consumers.clear(),
            Command::AwaitStored => Event::Drained,
            Command::ReleaseQueues => Event::QueuesReleased,
            _ => return,
        };
        self.events.push_back(event);
    }

    fn release(&mut self, deliveries: Vec<DeliveryRef>) {
        for delivery in deliveries {
            assert!(self.held.remove(&delivery.position), "{delivery:?} is settled or returned twice");
        }
    }

    fn reply(&mut self, channel: ChannelNumber, request: Request, rng: &mut Rng) -> Reply {
        let declared = || Reply::QueueDeclared { name: "q".to_owned(), messages: 0, consumers: 0 };
        let types = [QueueType::Classic, QueueType::Quorum, QueueType::Stream];
        let queue_type = types.get(rng.below(4)).copied().unwrap_or(QueueType::Quorum);
        let request = match request {
            Request::Link(request) => *request,
            Request::QueueDeclare(_) => return declared(),
            Request::QueuePurge(_) | Request::QueueDelete(_) => return Reply::Deleted(1),
            _ => return Reply::Done,
        };
        Reply::Link(match request {
            LinkRequest::CheckTarget { .. } | LinkRequest::CheckBrowsable(_) => return Reply::Done,
            LinkRequest::DeclareTemporary(_) => return declared(),
            LinkRequest::ListBindings(_) => LinkReply::Bindings(vec![FieldTable::default()]),
            LinkRequest::DescribeQueue(_) | LinkRequest::DescribeDeclared(_) => {
                LinkReply::Queue(Box::new(QueueDetails {
                    spec: spec(),
                    queue_type,
                    messages: 1,
                    consumers: 1,
                    leader: None,
                    replicas: Vec::new(),
                }))
            }
            LinkRequest::Consume { .. } => {
                self.last_id += 1;
                let (subscription, is_stream) =
                    (SubscriptionId(self.last_id), queue_type == QueueType::Stream);
                let origin = DeliveryOrigin {
                    channel,
                    subscription,
                    host: HOST,
                    queue: QUEUE,
                    reports_counts: true,
                    is_stream,
                };
                self.consumers.insert(subscription, (origin, 0));
                LinkReply::Consuming(subscription, spec(), queue_type)
            }
        })
    }

    /// Delivers a few messages within the credit. Some need several frames, and some exceed the link's size limit.
    fn deliver(&mut self, subscription: SubscriptionId, Grant { limit, drain }: Grant, rng: &mut Rng) {
        let Some((origin, count)) = self.consumers.get_mut(&subscription) else { return };
        let mut messages = Vec::new();
        for _ in 0..limit.saturating_sub(*count).min(rng.below(6) as u64) {
            self.last_id += 1;
            *count += 1;
            let body = vec![0; if rng.below(5) == 0 { rng.below(1600) } else { 10 }].into();
            let message = Message { properties: vec![0, 0].into(), body, ..Message::default() };
            let position = Position(self.last_id);
            messages.push(Delivery {
                position,
                redelivered: false,
                delivery_count: 0,
                acquired_count: 0,
                message,
            });
        }
        if !messages.is_empty() {
            self.events.push_back(Event::Deliveries(Deliveries { origin: *origin, messages }));
        }
        if drain {
            *count = limit.max(*count);
            self.events.push_back(Event::CreditDrained { subscription, limit });
        }
    }

    /// Queues an event that no command has asked for.
    pub(super) fn interrupt(&mut self, rng: &mut Rng) {
        let consumer = self.consumers.values().next().map(|(origin, _)| *origin);
        let event = match (rng.below(12), consumer) {
            (0, _) => Event::Blocked("low on memory".into()),
            (1, _) => Event::DescribeChannels,
            (2, _) => Event::Link(LinkEvent::QueueDeleted(1)),
            (3, _) => {
                let error = AmqpError::new(ReplyCode::ConnectionForced, "shutdown");
                Event::Close {
                    error,
                    grace: (rng.below(2) == 0).then_some(Duration::from_secs(5)),
                    is_shutdown: true,
                }
            }
            (4 | 5, _) => Event::CheckTimeouts(ConsumerTimeouts {
                by_queue: [(QUEUE, 1)].into(),
                ..ConsumerTimeouts::default()
            }),
            (6, Some(DeliveryOrigin { channel, subscription, .. })) => {
                self.consumers.remove(&subscription);
                Event::ConsumerCancelled(channel, subscription)
            }
            (7 | 8, Some(origin)) => Event::Link(LinkEvent::Active(origin.subscription, rng.below(2) == 0)),
            _ => Event::Unblocked,
        };
        self.events.push_back(event);
    }
}

fn outcome(publish: Publish, rng: &mut Rng) -> Event {
    let Publish { channel, opening, number, .. } = publish;
    let token = PublishToken { connection: ConnectionId(1), channel, opening, number };
    match rng.below(10) {
        0 => Event::Unroutable(publish),
        1 => Event::Rejected(vec![token]),
        2 => Event::PublishFailed(token, error(rng)),
        _ => Event::Confirmed(vec![token]),
    }
}

fn error(rng: &mut Rng) -> AmqpError {
    match rng.below(3) {
        0 => AmqpError::new(ReplyCode::NotFound, "no queue 'q' in vhost '/'"),
        1 => AmqpError::new(ReplyCode::AccessRefused, "read access to queue 'q' in vhost '/' refused"),
        _ => AmqpError::new(ReplyCode::InternalError, "no leader"),
    }
}

fn spec() -> Arc<QueueSpec> {
    Arc::new(QueueSpec {
        id: QUEUE,
        vhost: "/".into(),
        name: "q".into(),
        host: HOST,
        durable: true,
        exclusive: None,
        auto_delete: false,
        arguments: FieldTable::default().into(),
    })
}
