//! Translates the operations of clients and operators into calls to the sessions and the leader.

use bytes::Bytes;
use warren_message::PropertiesBuilder;
use warren_proto::session::{ConsumerCredit, SessionRequest, Subscribe};
use warren_types::groups::{GroupOverrides, QueueControl, ScheduledAction};
use warren_types::link::Modification;
use warren_types::request::{Grant, ReturnReason, Settlement};
use warren_types::{
    AMQPValue, AckMode, ChannelNumber, ConnectionId, FieldTable, Message, PositionRange, PublishToken,
    RequestId, SessionPublish, SubscriptionId, UnixMillis,
};

use super::{Cluster, Home};
use crate::case::{ConsumerOption, Op, Outcome, Property, Response, body_size, find};
use crate::kit::{self, Q};

/// The AMQP 1.0 map `{x-opt-note: true}`.
const ANNOTATIONS: &[u8] = b"\xc1\x0e\x02\xa3\x0ax-opt-note\x41";
const TOKEN: PublishToken =
    PublishToken { connection: ConnectionId(1), channel: ChannelNumber(1), opening: 0, number: 1 };

impl Cluster<'_> {
    /// Returns the home node of a client's operation.
    pub(super) fn node_of(&self, op: &Op) -> Option<u8> {
        match *op {
            Op::Publish(node, _) | Op::Consume(node, _) | Op::Get(node) | Op::GetNoAck(node) => Some(node),
            Op::Cancel(id) | Op::SetPrefetch(id, _) | Op::Credit(id, _) | Op::Drain(id, _) => {
                Some(self.consumers[id])
            }
            Op::Settle(id, _) => Some(self.held[&id].0),
            Op::Declare | Op::Purge | Op::DeleteIfEmpty | Op::DeleteIfUnused => Some(0),
            _ => None,
        }
    }

    pub(super) fn send(&mut self, node: u8, op: &Op) {
        let request = RequestId(self.next_serial());
        let settings = &self.directory.settings[&Q];
        let Home { session, outputs, .. } = &mut self.homes[usize::from(node)];
        let subscription = |id: usize| SubscriptionId(id as u64 + 1);
        let operation = Some(warren_types::history::Operation { id: request.0, messages: 0 });
        let mut request = |kind| session.send_request(request, kind, outputs);
        match *op {
            Op::Get(_) => {
                request(SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() })
            }
            Op::GetNoAck(_) => {
                request(SessionRequest::Get { queue: Q, ack_mode: AckMode::Automatic, user: "app".into() })
            }
            Op::Declare => request(SessionRequest::Declare {
                queue: Q,
                uses: true,
                after_deliveries: false,
                declarer: None,
            }),
            Op::Purge => request(SessionRequest::Purge {
                queue: Q,
                user: warren_types::history::Actor { operation, .."ops".into() },
            }),
            Op::DeleteIfEmpty => {
                request(SessionRequest::CheckDelete { queue: Q, if_unused: false, if_empty: true })
            }
            Op::DeleteIfUnused => {
                request(SessionRequest::CheckDelete { queue: Q, if_unused: true, if_empty: false })
            }
            Op::Publish(_, ref properties) => {
                let id_header = find!(self.case.arguments, ("x-deduplication-header", name) => name);
                let id_header = id_header.unwrap_or("x-deduplication-header");
                session.publish(TOKEN, publish(self.published, properties, id_header, self.now));
                self.published += 1;
            }
            Op::Consume(_, ref options) => {
                let has = |option| options.contains(&option);
                let prefetch = find!(options, ConsumerOption::Prefetch(count) => count).unwrap_or(0);
                let subscribe = Subscribe {
                    exclusive: has(ConsumerOption::Exclusive),
                    priority: has(ConsumerOption::HighPriority).into(),
                    ack_mode: if has(ConsumerOption::NoAck) { AckMode::Automatic } else { AckMode::Manual },
                    credit: has(ConsumerOption::UsesCredit).then(ConsumerCredit::default),
                    single_active: settings.single_active_consumer,
                    ..kit::consumer(subscription(self.consumers.len()).0, prefetch)
                };
                session.subscribe(subscribe, outputs);
                self.consumers.push(node);
            }
            Op::Cancel(id) => session.unsubscribe(subscription(id), outputs),
            Op::SetPrefetch(id, prefetch) => session.set_prefetch(subscription(id), prefetch, outputs),
            Op::Credit(id, credit) | Op::Drain(id, credit) => {
                let limit = session.consumer_credit(subscription(id)).unwrap().used + credit;
                session.grant(subscription(id), Grant { limit, drain: matches!(op, Op::Drain(..)) }, outputs);
            }
            Op::Settle(id, outcome) => {
                let position = self.held[&id].1;
                let ranges = vec![PositionRange::one(position)];
                match outcome {
                    Outcome::Ack | Outcome::Reject => {
                        session.settle(Q, [position], outcome == Outcome::Reject)
                    }
                    Outcome::Discard => session.discard(Q, [position]),
                    Outcome::Requeue => session.return_deliveries(Q, &ranges, ReturnReason::Requeued),
                    Outcome::Fail => session.return_deliveries(Q, &ranges, ReturnReason::Failed),
                    Outcome::Modify(ms) => {
                        let modification = Modification {
                            outcome: Settlement::Requeue { failed: false },
                            annotations: Bytes::from_static(ANNOTATIONS),
                            not_before: UnixMillis(if ms == 0 { 0 } else { self.now.0 + ms }),
                        };
                        session.modify(Q, ranges, modification, outputs);
                    }
                }
            }
            _ => panic!("{op:?} is not a client's operation"),
        }
    }

    pub(super) fn operate(&mut self, op: &Op) {
        let control = match *op {
            Op::PurgeScheduled => QueueControl::PurgeScheduled,
            Op::Pause => QueueControl::Pause,
            Op::Resume => QueueControl::Resume,
            Op::PauseGroup(key) => QueueControl::PauseGroup(key.into()),
            Op::ResumeGroup(key) => QueueControl::ResumeGroup(key.into()),
            Op::PurgeGroup(key) => QueueControl::PurgeGroup(key.into()),
            Op::LimitGroup(key, concurrency, max_length) => {
                QueueControl::LimitGroup(key.into(), GroupOverrides { concurrency, max_length, rate: None })
            }
            Op::StartMove(id)
            | Op::FinishMove(id)
            | Op::AbortMove(id)
            | Op::Release(id)
            | Op::DeleteDelayed(id)
            | Op::MoveDelayed(id, _) => {
                return self.operate_on_message(id, op);
            }
            _ => panic!("{op:?} is not an operator's command"),
        };
        let controlled = self.leader.control(self.now, &self.directory, Q, (control, "ops"), 0).unwrap();
        if matches!(op, Op::PurgeGroup(_) | Op::PurgeScheduled) {
            self.actual.responses.push(Response::Count(controlled.purged));
        }
    }

    fn operate_on_message(&mut self, id: usize, op: &Op) {
        let stored = self.stored().remove(&id).unwrap();
        let (leader, positions) = (&mut self.leader, [stored.position]);
        match op {
            Op::StartMove(_) => assert_eq!(leader.withdraw(self.now, Q, vec![stored]), positions),
            Op::MoveDelayed(_, is_accepted) => {
                assert_eq!(leader.withdraw_delayed(self.now, Q, vec![stored]), positions);
                if *is_accepted {
                    leader.remove(Q, &positions, &kit::moved(), 0)
                } else {
                    leader.restore(Q, &positions)
                }
            }
            Op::FinishMove(_) => leader.remove(Q, &positions, &kit::moved(), 0),
            Op::AbortMove(_) => leader.restore(Q, &positions),
            Op::Release(_) => {
                assert!(
                    leader
                        .act_on_scheduled(self.now, Q, stored, (ScheduledAction::DeliverNow, "ops"), 0)
                        .unwrap()
                )
            }
            _ => assert!(
                leader.act_on_scheduled(self.now, Q, stored, (ScheduledAction::Delete, "ops"), 0).unwrap()
            ),
        }
    }
}

/// Builds a message. Every byte of its body is its number.
fn publish(id: usize, properties: &[Property], id_header: &str, now: UnixMillis) -> SessionPublish {
    let body = vec![u8::try_from(id).unwrap(); body_size(properties) as usize];
    let mut message = Message { body: body.into(), ..Message::default() };
    let (mut builder, mut headers, mut delay_ms) = (PropertiesBuilder::default(), FieldTable::default(), 0);
    let mut set = |name: &str, value| {
        headers.insert(name.into(), value);
    };
    let text = |text: &str| AMQPValue::LongString(text.into());
    for property in properties {
        match *property {
            Property::RoutingKey(key) => message.routing_key = key.try_into().unwrap(),
            Property::Tenant(key) => set("tenant", text(key)),
            Property::Priority(priority) => builder.priority = Some(priority),
            Property::Large | Property::Redrive => {}
            Property::Expiration(ms) => builder.expiration = ms.to_string().as_str().try_into().ok(),
            Property::DeliverIn(ms) => {
                set("x-opt-delivery-time", AMQPValue::LongLongInt((now.0 + ms) as i64))
            }
            Property::Delay(ms) => {
                delay_ms = ms;
                set("x-delay", AMQPValue::LongLongInt(-i64::from(ms)));
            }
            Property::Id(key) => set(id_header, text(key)),
            Property::Key(key, action) => {
                set("x-message-key", text(key));
                if !action.is_empty() {
                    set("x-on-duplicate", text(action));
                }
            }
        }
    }
    message.properties = PropertiesBuilder { headers: Some(headers), ..builder }.build();
    let is_redrive = properties.contains(&Property::Redrive);
    SessionPublish { queues: vec![Q], message, delay_ms, is_redrive, ..SessionPublish::default() }
}
