//! The changes that links make to message properties. All other properties are forwarded unchanged.

use bytes::Bytes;
use warren_message::{Properties, Property, with_header, with_property};
use warren_types::table::{AMQPValue, FieldArray};

/// Prepares properties for publishing to another broker. Removes `user-id`, which the broker would compare with
/// the link's login, and the `CC` and `BCC` headers, which would route extra copies. `CC` is kept as
/// `x-original-cc`.
pub(crate) fn sanitize_properties(properties: &Bytes) -> Bytes {
    let mut result = properties.clone();
    let parsed = Properties::new(properties);
    if parsed.user_id_bytes().is_some() {
        result = with_property(&result, Property::UserId, None);
    }
    if parsed.has_any_header(&["CC", "BCC"]) {
        let keys = parsed.header("CC");
        result = with_header(&with_header(&result, "CC", None), "BCC", None);
        if keys.is_some() {
            result = with_header(&result, "x-original-cc", keys.as_ref());
        }
    }
    result
}

/// Inserts a value at the front of an array header. A header of another type is replaced, because a publisher
/// can set any value and must not be able to stop a link.
pub(crate) fn prepend(value: AMQPValue, earlier: Option<AMQPValue>) -> AMQPValue {
    let mut values = vec![value];
    if let Some(AMQPValue::FieldArray(earlier)) = earlier {
        values.extend(earlier.as_slice().iter().cloned());
    }
    AMQPValue::FieldArray(FieldArray::from(values))
}

#[cfg(test)]
mod tests {
    use warren_message::PropertiesBuilder;
    use warren_types::{FieldTable, ShortStr};

    use super::*;

    #[test]
    fn only_the_user_id_and_extra_routing_keys_are_removed() {
        let cc = AMQPValue::FieldArray(vec![AMQPValue::LongString("other".into())].into());
        let mut headers = FieldTable::default();
        headers.insert("CC".into(), cc.clone());
        headers.insert("a".into(), AMQPValue::LongInt(1));
        let builder = PropertiesBuilder {
            headers: Some(headers),
            priority: Some(7),
            user_id: Some(ShortStr::try_from("ann").unwrap()),
            app_id: Some(ShortStr::try_from("app").unwrap()),
            ..PropertiesBuilder::default()
        };
        let result = sanitize_properties(&builder.build());
        warren_message::check(&result).unwrap();
        let parsed = Properties::new(&result);
        assert_eq!((parsed.user_id(), parsed.app_id(), parsed.priority()), (None, Some("app"), Some(7)));
        assert_eq!((parsed.header("CC"), parsed.header("x-original-cc")), (None, Some(cc)));
        assert_eq!(parsed.header("a"), Some(AMQPValue::LongInt(1)));
        let plain = PropertiesBuilder { priority: Some(7), ..PropertiesBuilder::default() }.build();
        assert_eq!(sanitize_properties(&plain), plain);
    }

    #[test]
    fn a_header_that_is_not_an_array_is_replaced() {
        let one = || AMQPValue::LongInt(1);
        let array = |values: Vec<AMQPValue>| AMQPValue::FieldArray(values.into());
        assert_eq!(prepend(one(), None), array(vec![one()]));
        assert_eq!(prepend(one(), Some(AMQPValue::Void)), array(vec![one()]));
        assert_eq!(prepend(one(), Some(array(vec![AMQPValue::Void]))), array(vec![one(), AMQPValue::Void]));
    }
}
