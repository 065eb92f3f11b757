//! Fuzzes the parsers and the evaluators of SQL and property filters.

use std::sync::LazyLock;

use warren_amqp10::{Value, descriptor};
use warren_message::amqp10::decode;
use warren_message::amqp10::filter::Filter;
use warren_types::{Message, UnixMillis};

use super::messages::{conversion_seeds, message_seeds, publish, publish_091};
use super::values::scalars;
use crate::mutate::{Rng, generate_input};

const NOW: UnixMillis = UnixMillis(1_700_000_000_000);
/// The words of the grammar, and operands at the limits of their types. `p0` to `p20` are application properties of
/// every type.
const OPERANDS: &str = "p1 p2 p5 p8 p9 p10 p11 p16 p18 p19 missing header.priority properties.subject UTC() 0 1 -1 \
                        0.0 1.0E308 9223372036854775807 'text' TRUE";
const OPERATORS: &str = "+ - * / % = <> < >= AND OR";

static MESSAGE_SEEDS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(message_seeds);
static MESSAGES: LazyLock<Vec<Message>> = LazyLock::new(|| {
    let converted = conversion_seeds().into_iter().map(|properties| publish_091(&properties, Vec::new()));
    let all = MESSAGE_SEEDS.iter().map(|payload| publish(payload)).chain(converted);
    all.map(|message| message.expect("a seed message must be valid")).collect()
});

/// Returns seed expressions with every operator.
#[must_use]
pub fn sql_seeds() -> Vec<Vec<u8>> {
    let expressions = [
        "properties.subject LIKE 's_b%' AND p8 > 3",
        "NOT (p19 IN ('a', 'text') OR p0 IS NOT NULL) AND header.priority <> 4",
        "(p9 - 1) * -p8 / (p2 % 7) <= 1.5E3 + p11",
        "properties.creation_time < UTC() - 1000 OR p1 = TRUE",
        "p19 NOT LIKE '%!%ä''%_%' ESCAPE '!'",
    ];
    let seeds = expressions.map(|text| sql_filter(text).map(|_| text.into()));
    seeds.into_iter().map(|seed| seed.expect("a seed expression must be valid")).collect()
}

fn sql_filter(text: &str) -> Option<Filter> {
    parse(&[Value::described(descriptor::SQL_FILTER, Value::string(text))])
}

fn parse(filters: &[Value]) -> Option<Filter> {
    let parsed = Filter::parse(filters);
    parsed.inspect_err(|error| assert!(error.to_string().len() <= 1024, "a long error: {error}")).ok()
}

/// Evaluates the input, and a generated expression, because few mutated ones are valid. No message may match both an
/// expression and its negation.
pub fn sql(bytes: &[u8], rng: &mut Rng) {
    let mutated = publish(&generate_input(&MESSAGE_SEEDS, rng));
    let generated = format!("{} > {}", expression(rng, 3), expression(rng, 1));
    for text in [&*String::from_utf8_lossy(bytes), &generated] {
        let Some(filter) = sql_filter(text) else { continue };
        // The negation may exceed a limit.
        let negation = sql_filter(&format!("NOT ({text})"));
        for message in MESSAGES.iter().chain(&mutated) {
            let matches_negation = negation.as_ref().is_some_and(|filter| filter.matches(message, NOW));
            assert!(!(filter.matches(message, NOW) && matches_negation), "{text} is both true and false");
        }
    }
}

fn expression(rng: &mut Rng, depth: usize) -> String {
    if depth == 0 || rng.below(3) == 0 {
        return word(OPERANDS, rng).to_owned();
    }
    format!("({} {} {})", expression(rng, depth - 1), word(OPERATORS, rng), expression(rng, depth - 1))
}

fn word(words: &'static str, rng: &mut Rng) -> &'static str {
    words.split(' ').nth(rng.below(words.split(' ').count())).unwrap_or_default()
}

/// Returns seed lists of property filters.
#[must_use]
pub fn property_seeds() -> Vec<Vec<u8>> {
    let properties = vec![
        (Value::symbol("subject"), Value::string("&p:sub")),
        (Value::symbol("to"), Value::string("&s:/q")),
        (Value::symbol("message-id"), Value::Uuid([1; 16])),
        (Value::symbol("creation-time"), Value::Timestamp(1_700_000_000_000)),
    ];
    let properties = Value::described(descriptor::PROPERTIES_FILTER, Value::Map(properties));
    let application = scalars().into_iter().enumerate().map(|(index, value)| {
        let entry = (Value::string(format!("p{index}")), value);
        Value::described(descriptor::APPLICATION_PROPERTIES_FILTER, Value::Map(vec![entry]))
    });
    application.map(|filter| Value::List(vec![properties.clone(), filter]).to_bytes().to_vec()).collect()
}

/// Evaluates a list of filters. A message must match the list exactly if it matches each filter.
pub fn property(mut bytes: &[u8], rng: &mut Rng) {
    let Ok(Value::List(filters)) = decode(&mut bytes) else { return };
    let Some(all) = parse(&filters) else { return };
    let each: Option<Vec<Filter>> = filters.chunks(1).map(parse).collect();
    let each = each.expect("each filter of a valid list must be valid");
    let mutated = publish(&generate_input(&MESSAGE_SEEDS, rng));
    for message in MESSAGES.iter().chain(&mutated) {
        assert_eq!(all.matches(message, NOW), each.iter().all(|filter| filter.matches(message, NOW)));
    }
}
