//! Turns an attach into a plan of broker requests, and their results into the response and the link's state.

use std::collections::VecDeque;

use warren_message::amqp10::uri::queue_address;
use warren_types::link::{LinkRequest, QueueType};
use warren_types::request::{Binding, Consume, QueueDeclare, REPLY_QUEUE, Request};
use warren_types::{AMQPValue, AckMode, FieldTable};

use super::consumer::{Consumer, Origin};
use super::context::Context;
use super::filters::Filters;
use super::link::LinkKind;
use super::publisher::{Destination, Publisher};
use crate::address::{Address, MANAGEMENT};
use crate::error::{INVALID_FIELD, NOT_IMPLEMENTED};
use crate::performative::{
    Attach, DeliveryState, RECEIVER, SENDER, SETTLED, SETTLES_SECOND, Source, Target, UNSETTLED,
};
use crate::{Error, Field, Symbol, Value, descriptor};

const OUTCOMES: [&str; 4] =
    ["amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"];
const VOLATILE_QUEUE: &str = "rabbitmq:volatile-queue";

/// A link that is waiting for the broker.
#[derive(Debug)]
pub(super) struct Attaching {
    pub(super) attach: Attach,
    pub(super) terminus: Terminus,
    steps: VecDeque<Step>,
    /// The link's queue, if it has one. A generated name is known after the first step.
    pub(super) queue: String,
    /// Whether the plan creates a queue that is deleted with the link.
    pub(super) has_temporary_queue: bool,
}

#[derive(Debug)]
pub(super) enum Terminus {
    Source(Source, Filters),
    /// A target, with its address unless it is anonymous or dynamic.
    Target(Target, Option<Address>),
}

#[derive(Debug)]
pub(super) enum Step {
    DeclareTemporary,
    /// Declares the queue of a version 1 address.
    Declare,
    Bind {
        exchange: String,
        key: String,
    },
    CheckTarget {
        exchange: String,
    },
    /// Refuses a browser, unless reading from the queue leaves its messages in place.
    CheckBrowsable,
    Consume,
}

pub(super) fn refusal(condition: &str, reason: impl std::fmt::Display) -> Error {
    Error::new(condition, format!("Attach refused: {reason}"))
}

fn parse_address(address: &str, context: &Context) -> Result<Address, Error> {
    match (Address::parse(address), Address::parse_v1(address)) {
        (Some(address), _) => Ok(address),
        (None, Some(address)) if context.settings.allows_address_v1 => Ok(address),
        (None, Some(_)) => Err(refusal(
            INVALID_FIELD,
            format!(
                "'{address}' is a version 1 address; use /queues/NAME or /exchanges/NAME/KEY, or set amqp10_address_v1"
            ),
        )),
        (None, None) => Err(refusal(INVALID_FIELD, format!("bad address '{address}'"))),
    }
}

impl Attaching {
    pub(super) fn plan(attach: &Attach, context: &Context) -> Result<Self, Error> {
        if attach.unsettled.as_ref().is_some_and(|unsettled| !unsettled.is_empty()) {
            return Err(refusal(NOT_IMPLEMENTED, "link recovery is not supported"));
        }
        if attach.rcv_settle_mode == Some(SETTLES_SECOND) && attach.snd_settle_mode != Some(SETTLED) {
            return Err(refusal(NOT_IMPLEMENTED, "rcv-settle-mode second is not supported"));
        }
        if attach.target.code() == Some(descriptor::COORDINATOR) {
            return Err(refusal(NOT_IMPLEMENTED, "transactions are not supported"));
        }
        if attach.role == SENDER {
            Self::plan_target(attach, context)
        } else {
            Self::plan_source(attach, context)
        }
    }

    pub(super) fn new(attach: &Attach, terminus: Terminus, queue: &str, steps: Vec<Step>) -> Self {
        let (attach, queue, steps) = (attach.clone(), queue.to_owned(), steps.into());
        Self { attach, terminus, steps, queue, has_temporary_queue: false }
    }

    fn plan_target(attach: &Attach, context: &Context) -> Result<Self, Error> {
        let target = Target::from_value(attach.target.clone(), "target")
            .map_err(|error| refusal(INVALID_FIELD, error))?;
        let is_dynamic = target.dynamic == Some(true);
        let address = target.address.as_deref().filter(|address| !is_dynamic && *address != MANAGEMENT);
        let address = address.map(|address| parse_address(address, context)).transpose()?;
        let check = |exchange: &str| Step::CheckTarget { exchange: exchange.to_owned() };
        let (queue, steps) = match &address {
            None if is_dynamic => (String::new(), vec![Step::DeclareTemporary, check("")]),
            None => (String::new(), Vec::new()),
            Some(Address::Queue(queue)) => (queue.clone(), vec![check("")]),
            Some(Address::DeclaredQueue(queue)) => (queue.clone(), vec![Step::Declare, check("")]),
            Some(Address::Exchange { name, .. }) => (String::new(), vec![check(name)]),
        };
        Ok(Self::new(attach, Terminus::Target(target, address), &queue, steps))
    }

    fn plan_source(attach: &Attach, context: &Context) -> Result<Self, Error> {
        let mut source = Source::from_value(attach.source.clone(), "source")
            .map_err(|error| refusal(INVALID_FIELD, error))?;
        if let Some(unknown) = source.outcomes.iter().find(|outcome| !OUTCOMES.contains(&outcome.0.as_str()))
        {
            return Err(refusal(NOT_IMPLEMENTED, format!("the outcome {} is not supported", unknown.0)));
        }
        let filters = Filters::parse(source.filter.take().unwrap_or_default(), &attach.properties)?;
        let is_volatile = source.capabilities.iter().any(|capability| capability.0 == VOLATILE_QUEUE);
        let (queue, mut steps) = match (source.address.as_deref(), source.dynamic == Some(true)) {
            (_, true) if is_volatile && attach.snd_settle_mode != Some(SETTLED) => {
                return Err(refusal(INVALID_FIELD, "a volatile queue needs snd-settle-mode settled"));
            }
            (_, true) if is_volatile => (REPLY_QUEUE.to_owned(), vec![Step::Consume]),
            (_, true) => (String::new(), vec![Step::DeclareTemporary, Step::Consume]),
            (None, false) => return Err(refusal(INVALID_FIELD, "the source has no address")),
            (Some(MANAGEMENT), false) => (String::new(), Vec::new()),
            (Some(text), false) => match parse_address(text, context)? {
                Address::Queue(queue) if queue != REPLY_QUEUE => (queue, vec![Step::Consume]),
                Address::DeclaredQueue(queue) if queue != REPLY_QUEUE => {
                    (queue, vec![Step::Declare, Step::Consume])
                }
                Address::Exchange { name, key: Some(key) } if Address::parse(text).is_none() => {
                    (String::new(), vec![Step::Declare, Step::Bind { exchange: name, key }, Step::Consume])
                }
                _ => return Err(refusal(INVALID_FIELD, format!("bad source address '{text}'"))),
            },
        };
        // The server may answer `copy` with `move` (§3.5.3), but browsers do not check. A queue that is created for
        // the link holds only its own copies.
        let is_copy = source.distribution_mode.as_ref().is_some_and(|mode| mode.0 == "copy");
        if is_copy && !queue.is_empty() && queue != REPLY_QUEUE {
            steps.insert(0, Step::CheckBrowsable);
        }
        Ok(Self::new(attach, Terminus::Source(source, filters), &queue, steps))
    }

    pub(super) fn next_request(&mut self, context: &Context) -> Option<Request> {
        let (queue, link) = (self.queue.clone(), |request| Request::Link(Box::new(request)));
        Some(match (self.steps.pop_front()?, &self.terminus) {
            (Step::DeclareTemporary, _) => {
                link(LinkRequest::DeclareTemporary(format!("{}-{}", context.container_id, self.attach.name)))
            }
            (
                Step::Declare,
                Terminus::Source(Source { durable, .. }, _) | Terminus::Target(Target { durable, .. }, _),
            ) => {
                let mut arguments = FieldTable::default();
                arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
                Request::QueueDeclare(QueueDeclare {
                    exclusive: queue.is_empty(),
                    name: queue,
                    passive: false,
                    durable: durable.is_some_and(|durable| durable > 0),
                    auto_delete: false,
                    no_wait: true,
                    arguments,
                })
            }
            (Step::Bind { exchange, key }, _) => Request::QueueBind(Binding {
                queue,
                exchange,
                routing_key: key,
                arguments: FieldTable::default(),
            }),
            (Step::CheckTarget { exchange }, _) => link(LinkRequest::CheckTarget {
                exchange,
                queue: Some(queue).filter(|queue| !queue.is_empty()),
            }),
            (Step::CheckBrowsable, _) => link(LinkRequest::CheckBrowsable(queue)),
            (Step::Consume, Terminus::Source(_, filters)) => {
                let consume = Consume {
                    queue,
                    tag: self
                        .attach
                        .name
                        .get(..self.attach.name.floor_char_boundary(255))
                        .unwrap_or_default()
                        .to_owned(),
                    ack_mode: if self.is_settled() { AckMode::Automatic } else { AckMode::Manual },
                    exclusive: false,
                    arguments: filters.arguments.clone(),
                    prefetch: 0,
                    uses_credit: true,
                };
                link(LinkRequest::Consume { consume, filters: filters.expressions.clone() })
            }
            (Step::Consume, Terminus::Target(..)) => return None,
        })
    }

    fn is_settled(&self) -> bool {
        self.attach.snd_settle_mode == Some(SETTLED)
    }

    /// Returns the server's attach, which has no terminus yet.
    pub(super) fn response(attach: &Attach) -> Attach {
        let is_sender = attach.role == RECEIVER;
        Attach {
            name: attach.name.clone(),
            handle: attach.handle,
            role: !attach.role,
            snd_settle_mode: attach.snd_settle_mode,
            rcv_settle_mode: attach.rcv_settle_mode,
            initial_delivery_count: is_sender.then_some(0),
            ..Attach::default()
        }
    }
}

/// A consumer that the broker has started, and whether its queue has a single active consumer.
pub(super) type Subscribed = (warren_types::SubscriptionId, QueueType, bool);

/// Returns the response to a successful attach, and the link's state.
pub(super) fn accept(
    attaching: Attaching,
    subscribed: Option<Subscribed>,
    context: &mut Context,
) -> (Attach, LinkKind) {
    let (mut response, is_settled) = (Attaching::response(&attaching.attach), attaching.is_settled());
    let Attaching { attach, terminus, queue, .. } = attaching;
    let is_management = |address: &Option<String>| address.as_deref() == Some(MANAGEMENT);
    let paired = || Value::Map(vec![(Value::symbol("paired"), Value::Bool(true))]);
    let kind = match (terminus, subscribed) {
        (Terminus::Target(mut target, address), _) => {
            let destination = match address {
                Some(address) => Destination::of(&address),
                None if target.dynamic == Some(true) => {
                    (target.address, target.expiry_policy, target.dynamic_node_properties) =
                        dynamic_node(&queue);
                    Destination::of(&Address::Queue(queue))
                }
                None if is_management(&target.address) => {
                    response.properties = paired();
                    Destination::Management(attach.name)
                }
                None => Destination::Anonymous,
            };
            (response.source, response.target) = (attach.source, target.into_value());
            response.max_message_size = Some(context.settings.message_max_bytes);
            let count = attach.initial_delivery_count.unwrap_or(0);
            LinkKind::Publisher(Box::new(Publisher::new(
                context.next_link_id(),
                destination,
                attach.snd_settle_mode,
                count,
            )))
        }
        (Terminus::Source(..), None) => {
            (response.source, response.target) = (attach.source, attach.target);
            (response.snd_settle_mode, response.properties) = (Some(SETTLED), paired());
            let origin = Origin::Management { name: attach.name, responses: Vec::new() };
            LinkKind::Consumer(Box::new(Consumer::new(origin, true, attach.max_message_size, None)))
        }
        (Terminus::Source(mut source, filters), Some((subscription, queue_type, is_single_active))) => {
            if source.dynamic == Some(true) {
                (source.address, source.expiry_policy, source.dynamic_node_properties) = dynamic_node(&queue);
            }
            let is_stream = queue_type == QueueType::Stream;
            source.distribution_mode = Some(if is_stream { "copy" } else { "move" }.into());
            source.filter = Some(filters.accepted).filter(|accepted| !accepted.is_empty());
            (source.default_outcome, source.outcomes) =
                (Some(DeliveryState::Released), OUTCOMES.map(Symbol::from).into());
            (response.source, response.target) = (source.into_value(), attach.target);
            response.snd_settle_mode = Some(if is_settled { SETTLED } else { UNSETTLED });
            if is_stream {
                response.offered_capabilities =
                    vec!["AMQP_FILTEX_PROP_V1_0".into(), "AMQP_FILTEX_SQL_V1_0".into()];
            }
            // The leader reports whether a single active consumer is active. Any other always is.
            let is_active = (queue_type == QueueType::Quorum && !is_single_active).then_some(true);
            let origin = Origin::Queue(subscription, queue_type);
            LinkKind::Consumer(Box::new(Consumer::new(
                origin,
                is_settled,
                attach.max_message_size,
                is_active,
            )))
        }
    };
    (response, kind)
}

/// Returns the address, expiry policy and node properties of a queue that was created for a link.
fn dynamic_node(queue: &str) -> (Option<String>, Option<Symbol>, Value) {
    let properties = vec![
        (Value::symbol("lifetime-policy"), Value::composite(descriptor::DELETE_ON_CLOSE, Vec::new())),
        (Value::symbol("supported-dist-modes"), Value::Array(vec![Value::symbol("move")])),
    ];
    (Some(queue_address(queue)), Some("link-detach".into()), Value::Map(properties))
}
