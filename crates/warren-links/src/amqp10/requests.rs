//! Requests that wait for the broker: attaching a link, and declaring a queue through the management node.

use bytes::{Bytes, BytesMut};
use warren_amqp10::address::MANAGEMENT;
use warren_amqp10::client::{Event, LinkOptions, Outgoing, ReceiverOptions};
use warren_amqp10::{Value, descriptor};
use warren_message::amqp10::{MessageProperties, Sections};

use super::Connection;
use crate::client::{ClientError, REQUEST_TIMEOUT};

/// The maximum size of a response from the management node.
const RESPONSE_MAX_BYTES: usize = 1 << 20;
/// The maximum length of the response's text in an error message.
const REASON_MAX_CHARS: usize = 400;

impl Connection {
    /// Attaches a link: a receiving one if `receiver` is given, and a sending one otherwise.
    pub(crate) async fn attach(
        &mut self,
        link: LinkOptions,
        receiver: Option<ReceiverOptions>,
    ) -> Result<(), ClientError> {
        match receiver {
            Some(options) => self.client.attach_receiver(link, options),
            None => self.client.attach_sender(link),
        }
        self.wait_for(REQUEST_TIMEOUT, |event| (event == Event::Attached).then_some(())).await
    }

    /// Declares the durable queue at an address of the form `/queues/NAME`. This uses both links of the connection.
    pub(crate) async fn declare_queue(&mut self, address: &str) -> Result<(), ClientError> {
        let link = LinkOptions {
            name: "management".to_owned(),
            address: MANAGEMENT.to_owned(),
            local_address: Some(MANAGEMENT.to_owned()),
            is_settled: true,
            properties: Value::Map(vec![(Value::symbol("paired"), Value::Bool(true))]),
        };
        self.attach(link.clone(), None).await?;
        let responses = ReceiverOptions { prefetch: 1, max_message_size: RESPONSE_MAX_BYTES, filter: None };
        self.attach(link, Some(responses)).await?;
        self.client.send(Outgoing { parts: [declaration(address), Bytes::new()], awaits_outcomes: false });
        let response = self.wait_for(REQUEST_TIMEOUT, |event| match event {
            Event::Delivery { payload, .. } => Some(payload),
            _ => None,
        });
        let response = response.await?;
        let sections = Sections::parse(&response).unwrap_or_default();
        match sections.decode_properties().unwrap_or_default().subject.as_str() {
            // 409 means that another client has just declared the queue with other arguments.
            Some("200" | "201" | "409") => Ok(()),
            _ => {
                let body = sections.decode_value().unwrap_or_default();
                let reason = body.as_str().unwrap_or("invalid response");
                let reason: String = reason.chars().take(REASON_MAX_CHARS).collect();
                Err(ClientError::Protocol(format!("failed to declare {address}: {reason}")))
            }
        }
    }
}

fn declaration(address: &str) -> Bytes {
    let properties = MessageProperties {
        message_id: Value::ULong(1),
        to: Value::string(address),
        subject: Value::string("PUT"),
        reply_to: Value::string("$me"),
        ..MessageProperties::default()
    };
    let body = Value::Map(vec![(Value::string("durable"), Value::Bool(true))]);
    let mut request = BytesMut::new();
    properties.into_section().encode(&mut request);
    Value::described(descriptor::VALUE, body).encode(&mut request);
    request.freeze()
}
