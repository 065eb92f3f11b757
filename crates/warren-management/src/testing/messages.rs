//! The fake broker's messages. The queue `hello` has three, numbered from 1, and a consumer holds the second.

use async_trait::async_trait;
use warren_broker::Principal;
use warren_broker::admin::{
    AdminError, BindingInfo, Browse, Browsed, BrowsedMessage, MessageState, Messages, MoveRequest, Moved,
    Removal, RouteInfo,
};
use warren_types::{AmqpError, FieldTable, Message, QueueId, ReplyCode, ShortStr, UnixMillis};

use super::FakeBroker;

#[async_trait]
impl Messages for FakeBroker {
    async fn look(&self, vhost: &str, queue: &str, look: Browse) -> Result<Browsed, AdminError> {
        let Browse { from, from_time, count, search, body_max, .. } = look;
        self.record_change(format!(
            "look {vhost} {queue} {from} {from_time:?} {count} {search:?} {body_max}"
        ));
        let message = |number: u64, state: MessageState, body: &'static [u8]| BrowsedMessage {
            number,
            state,
            redelivered: false,
            message: Message {
                routing_key: ShortStr::try_from(queue).unwrap(),
                body: body[..body.len().min(body_max as usize)].into(),
                ..Message::default()
            },
            body_bytes: body.len() as u64,
            due_at: (state == MessageState::Delayed).then_some(UnixMillis(7)),
        };
        let all = [
            message(1, MessageState::Ready, "grün".as_bytes()),
            message(2, MessageState::Unacked, b"\xff\x00\x01"),
            message(3, MessageState::Delayed, b"three"),
        ];
        let messages = all.into_iter().filter(|one| one.number >= from).take(count as usize).collect();
        Ok(Browsed { messages, next: Some(4), searched: 3 })
    }

    async fn remove_message(
        &self,
        vhost: &str,
        queue: &str,
        _: Option<QueueId>,
        number: u64,
    ) -> Result<Removal, AdminError> {
        self.record_change(format!("remove {vhost} {queue} {number}"));
        Ok(match number {
            1 => Removal::Done,
            2 => Removal::Held,
            _ => Removal::Gone,
        })
    }

    async fn move_messages(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        queue: &str,
        _: Option<QueueId>,
        request: MoveRequest,
    ) -> Result<Moved, AdminError> {
        let user = user.map(Principal::name).unwrap_or_default();
        self.record_change(format!("move {user} {vhost} {queue} {request:?}"));
        Ok(Moved {
            moved: 2,
            held: 1,
            refused: 0,
            left: 7,
            delayed_left: 3,
            next: Some(9),
            until: UnixMillis(5),
            reached_max_bytes: None,
        })
    }

    fn route(
        &self,
        vhost: &str,
        exchange: &str,
        routing_key: &str,
        _: &FieldTable,
    ) -> Result<RouteInfo, AdminError> {
        if exchange == "none" {
            return Err(AmqpError::new(ReplyCode::NotFound, "no exchange 'none' in vhost '/'").into());
        }
        let binding = BindingInfo {
            vhost: vhost.to_owned(),
            source: exchange.to_owned(),
            destination: "hello".to_owned(),
            to_queue: true,
            routing_key: routing_key.to_owned(),
            arguments: FieldTable::default(),
        };
        Ok(match routing_key {
            "hello" => RouteInfo { queues: vec!["hello".to_owned()], path: vec![binding] },
            _ => RouteInfo::default(),
        })
    }
}
