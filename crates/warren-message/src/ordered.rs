//! Headers that keep their order, for protocols in which order matters. A [`FieldTable`] sorts its keys, but
//! the encoded form does not.

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::{AMQPValue, FieldTable, table};

use crate::format::HEADERS;
use crate::headers::fields;
use crate::properties::Properties;

/// Encoded headers that preserve insertion order.
#[derive(Clone, Debug, Default)]
pub struct OrderedHeaders(Vec<u8>);

impl OrderedHeaders {
    /// Adds a header. It is skipped if its key is too long for a short string.
    pub fn push(&mut self, key: &str, value: &AMQPValue) {
        let Ok(key) = table::ShortString::try_new(key) else { return };
        let mut one = FieldTable::default();
        one.insert(key, value.clone());
        let mut encoded = Vec::new();
        table::encode(&one, &mut encoded);
        self.0.extend_from_slice(encoded.get(4..).unwrap_or_default());
    }

    /// Like [`Self::push`], but skips the header if the table would exceed `max_bytes`. Returns whether it was added.
    pub fn push_within(&mut self, key: &str, value: &AMQPValue, max_bytes: usize) -> bool {
        let before = self.0.len();
        self.push(key, value);
        if self.0.len() > max_bytes {
            self.0.truncate(before);
        }
        self.0.len() > before
    }

    /// Adds a header with a string value. It is skipped if its key is too long for a short string.
    pub fn push_text(&mut self, key: &str, value: &[u8]) {
        let (Ok(key_length), Ok(length)) = (u8::try_from(key.len()), u32::try_from(value.len())) else {
            return;
        };
        self.0.push(key_length);
        self.0.extend_from_slice(key.as_bytes());
        self.0.push(b'S');
        self.0.extend_from_slice(&length.to_be_bytes());
        self.0.extend_from_slice(value);
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The encoded table with its length prefix; `None` if there are no headers.
    pub(crate) fn table(&self) -> Option<Bytes> {
        let length = u32::try_from(self.0.len()).ok().filter(|length| *length > 0)?;
        let mut table = BytesMut::with_capacity(4 + self.0.len());
        table.put_u32(length);
        table.put_slice(&self.0);
        Some(table.freeze())
    }
}

impl Properties<'_> {
    /// Returns the headers in the order in which the publisher wrote them. Only the first occurrence of each
    /// key is included.
    #[must_use]
    pub fn ordered_headers(&self) -> Vec<(String, AMQPValue)> {
        let entries = self.find(HEADERS).and_then(|value| value.get(4..)).unwrap_or_default();
        let mut headers: Vec<(String, AMQPValue)> = Vec::new();
        for (_, field) in fields(entries) {
            let decoded = entries.get(field).and_then(|field| table::decode_unprefixed(field).ok());
            let Some((key, value)) = decoded.and_then(|one| one.inner().clone().pop_first()) else {
                continue;
            };
            headers.push((key.as_str().to_owned(), value));
        }
        let mut seen = std::collections::BTreeSet::new();
        headers.retain(|(key, _)| seen.insert(key.clone()));
        headers
    }
}

/// Formats a number, a boolean or a UTF-8 string as text. Returns `None` for other values.
#[must_use]
pub fn scalar_text(value: &AMQPValue) -> Option<String> {
    match value {
        AMQPValue::Boolean(v) => Some(v.to_string()),
        AMQPValue::ShortShortInt(v) => Some(v.to_string()),
        AMQPValue::ShortShortUInt(v) => Some(v.to_string()),
        AMQPValue::ShortInt(v) => Some(v.to_string()),
        AMQPValue::ShortUInt(v) => Some(v.to_string()),
        AMQPValue::LongInt(v) => Some(v.to_string()),
        AMQPValue::LongUInt(v) => Some(v.to_string()),
        AMQPValue::LongLongInt(v) => Some(v.to_string()),
        AMQPValue::Float(v) => Some(v.to_string()),
        AMQPValue::Double(v) => Some(v.to_string()),
        AMQPValue::Timestamp(v) => Some(v.to_string()),
        AMQPValue::ShortString(v) => Some(v.as_str().to_owned()),
        AMQPValue::LongString(v) => std::str::from_utf8(v.as_bytes()).ok().map(str::to_owned),
        AMQPValue::DecimalValue(_)
        | AMQPValue::FieldArray(_)
        | AMQPValue::FieldTable(_)
        | AMQPValue::ByteArray(_)
        | AMQPValue::Void => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PropertiesBuilder, check};

    #[test]
    fn preserves_order_and_first_duplicate_key_wins() {
        let mut headers = OrderedHeaders::default();
        headers.push_text("z", b"1");
        headers.push("a", &AMQPValue::LongInt(5));
        headers.push_text("z", b"2");
        headers.push_text(&"k".repeat(256), b"too long");
        let built =
            PropertiesBuilder { delivery_mode: Some(2), ..PropertiesBuilder::default() }.build_with(&headers);
        check(&built).unwrap();
        let properties = Properties::new(&built);
        assert_eq!(properties.delivery_mode(), Some(2));
        let read = properties.ordered_headers();
        let shown: Vec<_> =
            read.iter().map(|(key, value)| (key.as_str(), scalar_text(value).unwrap())).collect();
        assert_eq!(shown, [("z", "1".to_owned()), ("a", "5".to_owned())]);
    }

    #[test]
    fn without_headers_there_is_no_table() {
        let built = PropertiesBuilder::default().build_with(&OrderedHeaders::default());
        assert_eq!(built, PropertiesBuilder::default().build());
    }
}
