//! Tests of the URI parser.

use super::*;

fn parse_ok(text: &str) -> AmqpUri {
    AmqpUri::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn parses_host_user_and_vhost() {
    for (text, redacted, user, password, vhost) in [
        ("amqp://", "amqp://", None, None, None),
        ("amqp:///v", "amqp:///v", None, None, Some("v")),
        ("amqp:///%2F", "amqp:///%2F", None, None, Some("/")),
        ("amqp://u@/v", "amqp:///v", Some("u"), None, Some("v")),
        ("amqp://h", "amqp://h", None, None, None),
        ("amqp://h/", "amqp://h/", None, None, Some("")),
        ("AMQPS://h", "AMQPS://h", None, None, None),
        ("amqp://u:p%40s@h:1/a%2fb", "amqp://h:1/a%2fb", Some("u"), Some("p@s"), Some("a/b")),
        ("amqp://u:p@[::1]:7", "amqp://[::1]:7", Some("u"), Some("p"), None),
        ("amqp://u:a:b@h", "amqp://h", Some("u"), Some("a:b"), None),
    ] {
        let uri = parse_ok(text);
        let password_given = uri.password.as_ref().map(Secret::reveal);
        assert_eq!(uri.to_string(), redacted, "{text}");
        assert_eq!((uri.user.as_deref(), password_given), (user, password), "{text}");
        assert_eq!(uri.vhost.as_deref(), vhost, "{text}");
    }
}

#[test]
fn the_query_sets_the_connection_parameters() {
    let uri = parse_ok("amqp://h?heartbeat=5&connection_timeout=9&channel_max=7&frame_max=8192&other=1");
    let numbers = (uri.heartbeat_s, uri.connection_timeout_ms, uri.channel_max, uri.frame_max);
    assert_eq!(numbers, (5, 9, 7, 8192));
    assert_eq!(uri.mechanisms, [Mechanism::Plain, Mechanism::AmqPlain]);
    let uri = parse_ok("amqp://h?auth_mechanism=external&auth_mechanism=plain");
    assert_eq!(uri.mechanisms, [Mechanism::External, Mechanism::Plain]);
    let uri = parse_ok("amqps://h?cacertfile=/a%20b&verify=verify_none&server_name_indication=n&password=x");
    let Endpoint::Remote { tls: Some(tls), .. } = uri.endpoint else { panic!("{uri}") };
    assert_eq!(
        (tls.cacertfile.as_deref(), tls.verify, tls.server_name),
        (Some("/a b"), false, ServerNameIndication::Name("n".to_owned()))
    );
}

#[test]
fn an_invalid_uri_is_refused_with_rabbitmqs_error_text() {
    for (text, error) in [
        ("http://h", "{unexpected_uri_scheme,\"http\"}"),
        ("h", "{unable_to_parse_uri,no_scheme}"),
        ("amqp://h/a/b", "{invalid_vhost,\"a/b\"}"),
        ("amqp://h:0", "{port_out_of_range,0}"),
        ("amqp://h:65536", "{port_out_of_range,65536}"),
        ("amqp://:1", "port_requires_host"),
        (
            "amqp://h?heartbeat=x",
            "{invalid_amqp_params_parameter,heartbeat,\"x\",[{\"heartbeat\",\"x\"}],{not_an_integer,\"x\"}}",
        ),
        ("amqp://h?auth_mechanism=x", "{unknown_mechanism,\"x\"}"),
        (
            "amqps://h?depth=x",
            "{invalid_ssl_parameter,depth,\"x\",[{\"depth\",\"x\"}],{not_an_integer,\"x\"}}",
        ),
        ("amqp://h%zz", "{invalid_entity,['%']}"),
        ("amqp://h%1", "{unterminated_entity,['%']}"),
        ("amqp://[::1", "{unable_to_parse_uri,malformed_url}"),
    ] {
        assert_eq!(AmqpUri::parse(text).map_err(|error| error.to_string()), Err(error.to_owned()), "{text}");
    }
}

#[test]
fn no_password_is_shown() {
    let uri = parse_ok("amqps://user:secret@h/v?password=secret");
    assert!(!format!("{uri:?} {uri}").contains("secret"));
    for (text, redacted) in [
        ("amqp://user:secret@h/v?password=secret", "amqp://h/v"),
        ("amqp://user:sec/ret@h/v", "amqp://h/v"),
        ("amqp://user:sec@ret@h", "amqp://h"),
        ("amqp://user:sec#ret@h/v", "amqp://"),
        ("amqp://user:s@ec?ret@h/v", "amqp://"),
        ("amqps://h/v?password=sec@ret", "amqps://h/v"),
        ("amqp://user:sec?r=et@h", "amqp://"),
        ("amqp://user:sec#ret=@h", "amqp://"),
        ("amqps://[::1]:5671/v?password=sec@ret", "amqps://[::1]:5671/v"),
        ("secret", ""),
        ("amqp:/user:secret@h?next=http://h", ""),
    ] {
        assert_eq!(without_credentials(text), redacted, "{text}");
    }
    for text in [
        "amqps://u:secret@h?password=secret&verify=x",
        "amqp://u:secret%@h",
        "amqp://u:secret@h:0",
        "amqp://u:1/secret/@h",
    ] {
        let error = AmqpUri::parse(text).expect_err(text).to_string();
        assert!(!error.contains("secret"), "{text}: {error}");
    }
}

#[test]
fn masking_replaces_only_the_passwords() {
    for (uri, masked) in [
        ("amqp://", "amqp://"),
        ("amqp://u@h:1/v", "amqp://u@h:1/v"),
        ("amqp://u:p:q@r@h:1/v", "amqp://u:******@h:1/v"),
        (
            "amqps://u:p@h?password=k&verify=verify_peer",
            "amqps://u:******@h?password=******&verify=verify_peer",
        ),
        ("u:p@h", "******"),
    ] {
        assert_eq!(super::with_masked_passwords(uri), masked);
    }
}
