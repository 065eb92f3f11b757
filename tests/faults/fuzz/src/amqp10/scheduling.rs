//! Fuzzes the group keys, message keys and delivery times of AMQP 0-9-1 and AMQP 1.0 messages.

use warren_amqp10::{Value, descriptor};
use warren_message::amqp10::{Sections, from_field};
use warren_message::scheduling::{
    DELIVERY_TIME, GROUP_SEQUENCE, MESSAGE_KEY, ON_DUPLICATE, check_on_duplicate, delivery_time, group_key,
    message_key, on_duplicate, remove_on_duplicate, set_group_sequence,
};
use warren_message::{OrderedHeaders, Properties, PropertiesBuilder, check};
use warren_types::groups::{GROUP_KEY_MAX_BYTES, GROUP_PROPERTIES, GroupBy};
use warren_types::{AMQPValue, Message, MessageFormat};

use super::messages::{conversion_seeds, message_seeds, publish, publish_091};
use crate::mutate::Rng;

/// Returns AMQP 0-9-1 properties and AMQP 1.0 messages with the headers that queues act on.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let text = |text: &str| AMQPValue::LongString(text.into());
    let mut seeds = [conversion_seeds(), message_seeds()].concat();
    for (key, time) in [
        (text("key"), AMQPValue::Timestamp(1_700_000_000)),
        (text(&"ü".repeat(200)), text("1700000000000")),
        (AMQPValue::Double(1.5), AMQPValue::LongLongInt(i64::MAX)),
    ] {
        let fields = [(MESSAGE_KEY, key), (ON_DUPLICATE, text("replace")), (DELIVERY_TIME, time)];
        let mut headers = OrderedHeaders::default();
        fields.iter().for_each(|(name, value)| headers.push(name, value));
        seeds.push(PropertiesBuilder::default().build_with(&headers).to_vec());
        for section in [descriptor::MESSAGE_ANNOTATIONS, descriptor::APPLICATION_PROPERTIES] {
            let entries = fields.iter().map(|(name, value)| (Value::symbol(*name), from_field(value)));
            let sections = [
                Value::described(section, Value::Map(entries.collect())),
                Value::described(descriptor::DATA, Value::Binary(b"body".to_vec())),
            ];
            seeds.push(sections.iter().flat_map(Value::to_bytes).collect());
        }
    }
    seeds
}

/// Reads the input in both formats, and checks that a queue's changes leave the rest of the message intact.
pub fn run(bytes: &[u8], _: &mut Rng) {
    for published in [publish(bytes), publish_091(bytes, Vec::new())].into_iter().flatten() {
        let mut message = published.clone();
        remove_on_duplicate(&mut message);
        set_group_sequence(&mut message, 7);

        check(&message.properties).expect("the properties must remain valid");
        assert_eq!((on_duplicate(&message), check_on_duplicate(&message)), (None, Ok(())));
        assert_eq!(Properties::new(&message.properties).integer_header(GROUP_SEQUENCE), Some(7));
        assert_eq!(message_key(&message), message_key(&published));
        assert_eq!(delivery_time(&message), delivery_time(&published));
        assert_eq!(payload(&message), payload(&published));
        let properties = GROUP_PROPERTIES.iter().map(|name| GroupBy::Property(name));
        for by in properties.chain([GroupBy::Header(MESSAGE_KEY.into())]) {
            let key = group_key(&message, &by);
            assert!(key.len() <= GROUP_KEY_MAX_BYTES);
            assert_eq!(key, group_key(&published, &by), "{by}");
        }
    }
}

fn payload(message: &Message) -> &[u8] {
    match message.format {
        MessageFormat::AMQP_10 => {
            Sections::parse(&message.body).expect("the sections must remain valid").from_body
        }
        _ => &message.body,
    }
}
