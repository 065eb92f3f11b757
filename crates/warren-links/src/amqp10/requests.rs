//! Requests that wait for the broker: attaching a link, and declaring or describing a queue through the management node.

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

    /// Declares the durable queue at an address of the form `/queues/NAME`.
    pub(crate) async fn declare_queue(&mut self, address: &str) -> Result<(), ClientError> {
        let body = Value::Map(vec![(Value::string("durable"), Value::Bool(true))]);
        match self.manage("PUT", address, body).await? {
            // 409 means that another client has just declared the queue with other arguments.
            (status, _) if matches!(status.as_str(), Some("200" | "201" | "409")) => Ok(()),
            (_, body) => Err(refusal("declare", address, &body)),
        }
    }

    /// Returns the type of the queue at an address of the form `/queues/NAME`, and whether it is empty.
    pub(crate) async fn describe_queue(&mut self, address: &str) -> Result<(String, bool), ClientError> {
        let (_, body) = self.manage("GET", address, Value::Null).await?;
        let kind =
            body.get("type").and_then(Value::as_str).ok_or_else(|| refusal("describe", address, &body))?;
        Ok((kind.to_owned(), body.get("message_count") == Some(&Value::ULong(0))))
    }

    /// Sends a request to the management node, and returns the response's status and body. This uses both links of the
    /// connection.
    async fn manage(
        &mut self,
        method: &str,
        address: &str,
        body: Value,
    ) -> Result<(Value, Value), ClientError> {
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
        self.client
            .send(Outgoing { parts: [request(method, address, body), Bytes::new()], awaits_outcomes: false });
        let response = self.wait_for(REQUEST_TIMEOUT, |event| match event {
            Event::Delivery { payload, .. } => Some(payload),
            _ => None,
        });
        let response = response.await?;
        let sections = Sections::parse(&response).unwrap_or_default();
        Ok((
            sections.decode_properties().unwrap_or_default().subject,
            sections.decode_value().unwrap_or_default(),
        ))
    }
}

fn refusal(operation: &str, address: &str, body: &Value) -> ClientError {
    let reason: String = body.as_str().unwrap_or("invalid response").chars().take(REASON_MAX_CHARS).collect();
    ClientError::Protocol(format!("failed to {operation} {address}: {reason}"))
}

fn request(method: &str, address: &str, body: Value) -> Bytes {
    let properties = MessageProperties {
        message_id: Value::ULong(1),
        to: Value::string(address),
        subject: Value::string(method),
        reply_to: Value::string("$me"),
        ..MessageProperties::default()
    };
    let mut request = BytesMut::new();
    properties.into_section().encode(&mut request);
    Value::described(descriptor::VALUE, body).encode(&mut request);
    request.freeze()
}
