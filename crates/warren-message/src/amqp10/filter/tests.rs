//! Tests of the filters, through their public API.

use proptest::prelude::*;
use proptest::sample::select;
use warren_types::{AMQPValue, Message, UnixMillis};

use super::Filter;
use crate::PropertiesBuilder;
use crate::amqp10::descriptor::{
    APPLICATION_PROPERTIES_FILTER, HEADER, PROPERTIES_FILTER, SELECTOR_FILTER, SQL_FILTER,
};
use crate::amqp10::tests::{
    amqp_091, application, data, deliver, publish, seeded, short, string_map, symbol_map, text, values,
};
use crate::amqp10::{MessageProperties, Value};

const NOW: UnixMillis = UnixMillis(5000);

fn sample() -> Message {
    let properties = MessageProperties {
        message_id: Value::ULong(7),
        user_id: Value::Binary(b"ann".to_vec()),
        to: Value::string("/queues/q"),
        subject: Value::string("order.created"),
        reply_to: Value::string("&reply"),
        correlation_id: Value::Uuid([0xab; 16]),
        content_type: Value::symbol("text/plain"),
        content_encoding: Value::symbol("gzip"),
        absolute_expiry_time: Value::Timestamp(9000),
        creation_time: Value::Timestamp(1500),
        group_id: Value::string("group"),
        group_sequence: Value::UInt(3),
        reply_to_group_id: Value::string("replies"),
    };
    let application = application(&[
        ("city", Value::string("Zürich")),
        ("quotes", Value::string("it's \"x\"")),
        ("rate", Value::string("50%_off")),
        ("n", Value::Int(5)),
        ("n", Value::Int(6)),
        ("price", Value::Float(10.5)),
        ("big", Value::ULong(u64::MAX)),
        ("yes", Value::Bool(true)),
        ("raw", Value::Binary(vec![b'a', 0xff])),
        ("nothing", Value::Null),
        ("nan", Value::Double(f64::NAN)),
        ("list", Value::List(vec![Value::Int(1)])),
        ("a [b]", Value::Byte(-1)),
    ]);
    let header = Value::composite(HEADER, vec![Value::Null, Value::UByte(9)]);
    publish(&[header, properties.into_section(), application, data(b"")])
}

fn sql(expression: &str) -> Value {
    Value::described(SQL_FILTER, Value::string(expression))
}

fn properties_filter(fields: &[(&str, Value)]) -> Value {
    Value::described(PROPERTIES_FILTER, symbol_map(fields))
}

fn application_filter(fields: &[(&str, Value)]) -> Value {
    Value::described(APPLICATION_PROPERTIES_FILTER, string_map(fields))
}

fn passes(filter: Value, message: &Message) -> bool {
    Filter::parse(&[filter]).unwrap().matches(message, NOW)
}

fn error(filter: Value) -> String {
    Filter::parse(&[filter]).unwrap_err().to_string()
}

/// Evaluates an expression. It is unknown if neither it nor its negation matches.
fn truth(expression: &str, message: &Message) -> Option<bool> {
    let holds = passes(sql(expression), message);
    (holds != passes(sql(&format!("NOT ({expression})")), message)).then_some(holds)
}

fn like(value: &str, pattern: &str) -> bool {
    let message = publish(&[application(&[("v", Value::string(value))]), data(b"")]);
    passes(sql(&format!("v LIKE '{pattern}'")), &message)
}

#[test]
fn sql_expressions_that_are_true() {
    let message = sample();
    for expression in [
        "yes AND yes = TRUE AND yes <> FALSE",
        "n = 5 AND n = 5.0 AND n != 4 AND n <> '5' AND n <= 5 AND n >= 5 AND n < 5.5 AND 5.5 > n",
        "city = 'Zürich' AND city = \"Zürich\" AND city > 'Bern'",
        "quotes = 'it''s \"x\"' AND quotes = \"it's \"\"x\"\"\"",
        "raw = 0x61FF AND 0x61 = 'a'",
        "price = 1.05E1 AND price = 105.0E-1 AND price = 0.105E+2",
        "1 + 2 * 3 = 7 AND (1 + 2) * 3 = 9 AND 9 - 3 - 2 = 4 AND 8 / 4 / 2 = 1",
        "n / 2 = 2.5 AND -n % 3 = -2 AND 1 - -n = +6 AND n-1 = 4 AND price * 2 - 1 + 0.5 = 20.5",
        "big = 18446744073709551615 AND big + 1 > big AND big < 18446744073709551616.0",
        "big * big * big > big AND 1000000000000000000000000000000000000000000 > big",
        "TRUE OR TRUE AND FALSE",
        "NOT n = 4 AND NOT NOT yes",
        "(missing OR yes) AND (yes OR missing)",
        "n IN (1, missing, 2 + 3) AND city NOT IN ('Bern', 5, missing)",
        "missing IS NULL AND nothing IS NULL AND [nan] IS NULL AND list IS NULL AND n IS NOT NULL",
        "city LIKE 'Z_rich' AND city NOT LIKE 'z%' AND raw LIKE 'a%'",
        "rate LIKE '50!%!_%' ESCAPE '!' AND '!' LIKE '!!' ESCAPE '!' AND 'a_' LIKE '_%_' ESCAPE '%'",
        "[a [[b]]] = -1 AND a.n = 5 AND application_properties.n = 5 AND [p.to] IS NULL",
        "h.priority = 9 AND header.priority = 9",
        "p.message_id = 7 AND p.user_id = 'ann' AND p.to = '/queues/q' AND properties.subject LIKE 'order.%'",
        "p.reply_to = '&reply' AND p.correlation_id = 0xABABABABABABABABABABABABABABABAB",
        "p.content_type = 'text/plain' AND p.content_encoding = 'gzip' AND p.group_id = 'group'",
        "p.group_sequence = 3 AND p.reply_to_group_id = 'replies'",
        "UTC() - p.creation_time = 3500\n\tAND p.absolute_expiry_time = UTC ( ) + 4000",
    ] {
        assert_eq!(truth(expression, &message), Some(true), "{expression}");
    }
}

#[test]
fn sql_expressions_that_are_false_or_unknown() {
    let message = sample();
    #[rustfmt::skip]
    let false_ones = [
        "n = 6", "n < 5", "n > 5", "n = '5'", "n > '4'", "n <= '5'", "yes > FALSE", "yes = 1", "n IS NULL",
        "missing AND FALSE", "FALSE AND missing", "FALSE OR FALSE", "n IN (4, missing)",
        "9007199254740993 = 9007199254740992.0", "'a' LIKE 'a%a'", "'500' LIKE '50!%' ESCAPE '!'",
    ];
    #[rustfmt::skip]
    let unknown_ones = [
        "missing", "n", "N = 5", "missing = missing", "missing <> 1", "nothing = 1", "[nan] <> 1",
        "missing AND yes", "yes AND missing", "missing OR FALSE", "FALSE OR missing", "missing IN (1)",
        "n / 0 = 1", "n / 0.0 = 1", "0 / 0 = 0", "n % 0 = 0", "price % 2 = 0.5", "1.0E308 * 10 > 0",
        "city + 1 = 1", "-city = 1", "+yes", "missing LIKE '%'", "n LIKE '5'", "raw LIKE 'a_'",
    ];
    for (expressions, expected) in [(&false_ones[..], Some(false)), (&unknown_ones[..], None)] {
        for expression in expressions {
            assert_eq!(truth(expression, &message), expected, "{expression}");
        }
    }
    assert_eq!(truth("h.priority = 4 AND p.subject IS NULL", &publish(&[data(b"")])), Some(true));
}

#[test]
fn sql_errors_name_the_cause_and_position() {
    for (expression, position, cause) in [
        ("", 1, "expected a value, found the end"),
        ("'ü' = = 1", 7, "expected a value, found '='"),
        ("a = 1 = 2", 7, "expected the end of the expression"),
        ("(a = 1", 7, "expected ')'"),
        ("a = NULL", 5, "expected a value"),
        ("a + b IS NULL", 7, "found 'IS'"),
        ("a IS 1", 6, "expected 'NULL'"),
        ("a NOT 1", 7, "expected LIKE or IN"),
        ("a IN ()", 7, "expected a value"),
        ("- -1", 3, "expected a value"),
        ("UTC(1)", 5, "expected ')'"),
        ("a and b", 3, "must be uppercase"),
        ("Date = 1", 1, "reserved"),
        ("_a", 1, "unexpected character"),
        ("a = 'it''s", 5, "unterminated string"),
        ("[a[b]", 1, "unbalanced brackets"),
        ("[a\n]", 1, "control character"),
        ("5. > 0", 1, "decimal point"),
        (".5 > 0", 1, "unexpected character"),
        ("5E2 > 0", 2, "found 'E2'"),
        ("5.0E > 0", 1, "exponent"),
        ("1.0E999 > 0", 1, "out of range"),
        ("a = 0x123", 5, "hexadecimal"),
        ("a = 0xab", 5, "hexadecimal"),
        ("h.durable", 1, "unsupported field 'h.durable'"),
        ("1 < p.colour", 5, "unsupported field"),
        ("m.key", 1, "unsupported field"),
        ("application-properties.to", 1, "unsupported field"),
        ("a LIKE 0x48", 8, "expected a string"),
        ("a LIKE 'b!' ESCAPE '!'", 8, "ends with its escape character"),
        ("a LIKE 'b' ESCAPE '!!'", 19, "exactly one character"),
        ("a LIKE '%\r'", 8, "control character"),
    ] {
        let error = error(sql(expression));
        let names_both = error.contains(&format!("position {position}: ")) && error.contains(cause);
        assert!(names_both, "{expression}: {error}");
    }
}

#[test]
fn sql_limits_bound_length_and_recursion() {
    let message = sample();
    let with_length = |length: usize| sql(&format!("n<>'{}'", "ü".repeat(length - 5)));
    assert!(passes(with_length(4096), &message));
    assert!(error(with_length(4097)).contains("more than 4096 characters"));
    assert!(passes(sql(&format!("{}FALSE", "NOT ".repeat(199))), &message));
    assert!(error(sql(&format!("{}TRUE", "NOT ".repeat(200)))).contains("more than 200 tokens"));
    assert!(passes(sql(&format!("{}yes{}", "(".repeat(99), ")".repeat(99))), &message));
    assert!(error(sql(&"(".repeat(200))).contains("expected a value"));
}

#[test]
fn like_handles_long_segments_and_values() {
    for length in [62, 63, 64, 65, 128, 200] {
        let pattern = format!("%a{}b%", "_".repeat(length));
        for gap in length - 1..=length + 1 {
            assert_eq!(like(&format!("bca{}bc", "ü".repeat(gap)), &pattern), gap == length, "{length} {gap}");
        }
    }
    // A backtracking matcher would not finish these.
    let value = "a".repeat(100_000);
    assert!(!like(&value, &format!("{}b%", "%a_".repeat(1000))));
    assert!(!like(&value, &format!("%{}b%", "a".repeat(4000))));
    assert!(like(&format!("{value}b"), &format!("%{}b%", "a_".repeat(100))));
    assert!(!like(&value.repeat(2), "%a_a%"), "too long to search");
    assert!(Filter::parse(&[sql(&format!("v LIKE '%{}%'", "_".repeat(257)))]).is_err());
}

#[test]
fn property_filters_match_values_and_affixes() {
    let message = sample();
    for (name, value, expected) in [
        ("message-id", Value::ULong(7), true),
        ("message-id", Value::string("7"), false),
        ("message-id", Value::string("&p:"), false),
        ("correlation-id", Value::Uuid([0xab; 16]), true),
        ("user-id", Value::Binary(b"ann".to_vec()), true),
        ("subject", Value::string("order"), false),
        ("subject", Value::string("&p:order."), true),
        ("subject", Value::string("&p:created"), false),
        ("subject", Value::string("&s:created"), true),
        ("subject", Value::string("&s:order"), false),
        ("reply-to", Value::string("&&reply"), true),
        ("content-type", Value::symbol("text/plain"), true),
        ("content-type", Value::symbol("&p:text"), false),
        ("creation-time", Value::Timestamp(1500), true),
        ("group-sequence", Value::UInt(4), false),
    ] {
        assert_eq!(
            passes(properties_filter(&[(name, value.clone())]), &message),
            expected,
            "{name} {value:?}"
        );
    }
    for (key, value, expected) in [
        ("n", Value::Double(5.0), true),
        ("n", Value::ULong(6), false),
        ("yes", Value::Bool(true), true),
        ("city", Value::string("&p:Zü"), true),
        ("city", Value::Null, true),
        ("nothing", Value::Null, true),
        ("missing", Value::Null, false),
    ] {
        assert_eq!(
            passes(application_filter(&[(key, value.clone())]), &message),
            expected,
            "{key} {value:?}"
        );
    }
}

#[test]
fn every_field_of_every_filter_must_match() {
    for wrong in 0..5 {
        let number = |index: u32, right: u32| if index == wrong { 0 } else { right };
        let filters = [
            properties_filter(&[("group-sequence", Value::UInt(number(0, 3)))]),
            application_filter(&[("n", Value::UInt(number(1, 5))), ("yes", Value::Bool(wrong != 2))]),
            sql(&format!("price * 2 = {}", number(3, 21))),
        ];
        assert_eq!(Filter::parse(&filters).unwrap().matches(&sample(), NOW), wrong == 4);
    }
}

#[test]
fn invalid_filters_are_refused() {
    let fields = |count| application_filter(&vec![("n", Value::Int(5)); count]);
    for (filter, cause) in [
        (Value::string("n = 5"), "described value"),
        (Value::described(SELECTOR_FILTER, Value::string("n = 5")), "unsupported filter"),
        (Value::described(SQL_FILTER, Value::Null), "must be a string"),
        (fields(0), "1 to 16 fields"),
        (fields(17), "1 to 16 fields"),
        (properties_filter(&[("reply_to", Value::string(""))]), "field 'reply_to': unknown property"),
        (properties_filter(&[("subject", Value::Null)]), "field 'subject': the value must be a string"),
        (properties_filter(&[("message-id", Value::Int(1))]), "must be a ulong"),
        (properties_filter(&[("to", Value::string("&x:"))]), "unknown modifier"),
        (application_filter(&[("n", Value::List(Vec::new()))]), "cannot be compared"),
        (
            Value::described(PROPERTIES_FILTER, Value::Map(vec![(Value::Null, Value::Null)])),
            "field 1: the key",
        ),
    ] {
        let error = error(filter);
        assert!(error.contains(cause), "{error}");
    }
    assert!(Filter::parse(&vec![fields(16); 16]).is_ok());
    assert!(Filter::parse(&vec![fields(1); 17]).is_err());
    assert!(Filter::parse(&[sql("TRUE"), sql("TRUE")]).is_err());
}

#[test]
fn other_formats_are_filtered_as_they_are_delivered() {
    let builder = PropertiesBuilder {
        priority: Some(2),
        timestamp: Some(3),
        app_id: short("shop"),
        message_id: short("id"),
        ..PropertiesBuilder::default()
    };
    let headers = [
        ("n", AMQPValue::LongInt(5)),
        ("list", AMQPValue::FieldArray(Vec::new().into())),
        ("x-tag", text("annotation")),
        ("x-message-id", text("ignored")),
        ("x-correlation-id", text("request")),
        ("x-reply-to-topic", text("a.b")),
    ];
    let stored = amqp_091(&builder, &headers, b"body");
    for message in [publish(&deliver(&stored)), stored] {
        for expression in [
            "h.priority = 2 AND p.creation_time = 3000 AND p.group_id = 'shop' AND p.message_id = 'id'",
            "p.correlation_id = 'request' AND p.reply_to = '/exchanges/events/a.b'",
            "n = 5 AND list IS NULL AND [x-tag] IS NULL AND p.subject IS NULL",
        ] {
            assert_eq!(truth(expression, &message), Some(true), "{expression}");
        }
        assert!(!passes(application_filter(&[("list", Value::Null)]), &message));
    }
}

/// The definition of `LIKE`, by backtracking.
fn reference_like(value: &[char], pattern: &[char]) -> bool {
    match (value, pattern) {
        (_, []) => value.is_empty(),
        (_, ['%', pattern @ ..]) => (0..=value.len()).any(|at| reference_like(&value[at..], pattern)),
        ([next, value @ ..], [expected, pattern @ ..]) => {
            (*expected == '_' || expected == next) && reference_like(value, pattern)
        }
        ([], _) => false,
    }
}

/// Generates valid expressions, with operands at the edges of the numeric ranges.
fn expressions() -> impl Strategy<Value = String> {
    #[rustfmt::skip]
    let operands = select(&[
        "0", "-1", "0.0", "1.7E308", "170141183460469231731687303715884105727", "big", "v", "'ü'", "yes",
        "(-170141183460469231731687303715884105727 - 1)", "UTC()", "(v LIKE '%_a%')", "(v IN (1, 'a'))",
    ][..]);
    let operators = select(&["+", "-", "*", "/", "%", "=", "<", "AND", "OR NOT"][..]);
    operands.prop_map(String::from).prop_recursive(3, 16, 2, move |inner| {
        let parts = (inner.clone(), operators.clone(), inner);
        parts.prop_map(|(left, operator, right)| format!("({left} {operator} {right})"))
    })
}

proptest! {
    #![proptest_config(seeded(1000))]

    #[test]
    fn like_agrees_with_its_definition(value in "[abü\n]{0,7}", pattern in "[abü_%%]{0,6}") {
        let characters = |text: &str| text.chars().collect::<Vec<_>>();
        prop_assert_eq!(like(&value, &pattern), reference_like(&characters(&value), &characters(&pattern)));
    }

    #[test]
    fn evaluation_never_panics(expression in expressions(), value in values()) {
        let fields = [("v", value), ("big", Value::ULong(u64::MAX)), ("yes", Value::Bool(true))];
        let message = publish(&[application(&fields), data(b"")]);
        let negation = format!("NOT ({expression})");
        prop_assert!(!(passes(sql(&expression), &message) && passes(sql(&negation), &message)));
    }

    #[test]
    fn parsing_never_panics(text in r#"([-+*/%()<>=!,.'"\[\] 0-9xEapü]|NOT |LIKE |IN |IS |ESCAPE ){0,12}"#) {
        match Filter::parse(&[sql(&text)]) {
            Ok(filter) => _ = filter.matches(&sample(), NOW),
            Err(error) => prop_assert!(error.to_string().contains("at position")),
        }
    }
}
