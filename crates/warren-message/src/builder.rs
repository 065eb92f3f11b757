//! Builds encoded properties, for clients, tests, and messages that the broker publishes itself.

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::{FieldTable, ShortStr, table};

use crate::format::bit;
use crate::ordered::OrderedHeaders;

/// A builder for message properties. `build` encodes the properties that are set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PropertiesBuilder {
    /// `content-type`.
    pub content_type: Option<ShortStr>,
    /// `content-encoding`.
    pub content_encoding: Option<ShortStr>,
    /// `headers`.
    pub headers: Option<FieldTable>,
    /// The `delivery-mode` property. 2 means persistent.
    pub delivery_mode: Option<u8>,
    /// `priority`.
    pub priority: Option<u8>,
    /// `correlation-id`.
    pub correlation_id: Option<ShortStr>,
    /// `reply-to`.
    pub reply_to: Option<ShortStr>,
    /// The `expiration` property, as a decimal number of milliseconds.
    pub expiration: Option<ShortStr>,
    /// `message-id`.
    pub message_id: Option<ShortStr>,
    /// The `timestamp` property, in seconds since the Unix epoch.
    pub timestamp: Option<u64>,
    /// `type`.
    pub kind: Option<ShortStr>,
    /// `user-id`.
    pub user_id: Option<ShortStr>,
    /// `app-id`.
    pub app_id: Option<ShortStr>,
    /// `cluster-id`.
    pub cluster_id: Option<ShortStr>,
}

impl PropertiesBuilder {
    /// Encodes the properties in the format of [`warren_types::Message::properties`].
    #[must_use]
    pub fn build(&self) -> Bytes {
        let headers = self.headers.as_ref().map(|headers| {
            let mut encoded = Vec::new();
            table::encode(headers, &mut encoded);
            encoded.into()
        });
        self.encode(headers)
    }

    /// Like [`Self::build`], but uses the given headers instead of the `headers` field.
    #[must_use]
    pub fn build_with(&self, headers: &OrderedHeaders) -> Bytes {
        self.encode(headers.table())
    }

    fn encode(&self, headers: Option<Bytes>) -> Bytes {
        let mut list = PropertyWriter { flags: 0, bytes: BytesMut::new() };
        list.text(crate::format::CONTENT_TYPE, self.content_type.as_ref());
        list.text(crate::format::CONTENT_ENCODING, self.content_encoding.as_ref());
        if let Some(headers) = headers {
            list.put(crate::format::HEADERS, &headers);
        }
        list.put_byte(crate::format::DELIVERY_MODE, self.delivery_mode);
        list.put_byte(crate::format::PRIORITY, self.priority);
        list.text(crate::format::CORRELATION_ID, self.correlation_id.as_ref());
        list.text(crate::format::REPLY_TO, self.reply_to.as_ref());
        list.text(crate::format::EXPIRATION, self.expiration.as_ref());
        list.text(crate::format::MESSAGE_ID, self.message_id.as_ref());
        if let Some(timestamp) = self.timestamp {
            list.put(crate::format::TIMESTAMP, &timestamp.to_be_bytes());
        }
        list.text(crate::format::TYPE, self.kind.as_ref());
        list.text(crate::format::USER_ID, self.user_id.as_ref());
        list.text(crate::format::APP_ID, self.app_id.as_ref());
        list.text(crate::format::CLUSTER_ID, self.cluster_id.as_ref());
        let mut out = BytesMut::with_capacity(2 + list.bytes.len());
        out.put_u16(list.flags);
        out.put_slice(&list.bytes);
        out.freeze()
    }
}

struct PropertyWriter {
    flags: u16,
    bytes: BytesMut,
}

impl PropertyWriter {
    fn put(&mut self, index: usize, value: &[u8]) {
        self.flags |= bit(index);
        self.bytes.put_slice(value);
    }

    fn put_byte(&mut self, index: usize, value: Option<u8>) {
        if let Some(value) = value {
            self.put(index, &[value]);
        }
    }

    fn text(&mut self, index: usize, value: Option<&ShortStr>) {
        if let Some(value) = value {
            self.put(index, &[u8::try_from(value.len()).unwrap_or(u8::MAX)]);
            self.bytes.put_slice(value.bytes());
        }
    }
}
