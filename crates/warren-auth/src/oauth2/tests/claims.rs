use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::object;
use crate::oauth2::resource_server::ResourceServer;
use crate::oauth2::token::InvalidToken::{
    AmbiguousAudience, Expired, InvalidExpiry, InvalidNotBefore, NoExpiry, NotYetValid, TooManyScopes,
    UnknownAudience,
};

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

fn scopes(server: &ResourceServer, claims: &Value) -> String {
    Vec::from_iter(server.scopes(&object(claims.clone()))).join(" ")
}

#[test]
fn the_audience_selects_exactly_one_resource_server() {
    let cases = [
        (json!("a"), "", Ok("a")),
        (json!("account b"), "", Ok("b")),
        (json!(["account", 7, "a", "a"]), "", Ok("a")),
        (json!(["a", "b"]), "", Err(AmbiguousAudience)),
        (json!("ab"), "", Err(UnknownAudience)),
        (json!({"a": "a"}), "", Err(UnknownAudience)),
        (Value::Null, "", Err(UnknownAudience)),
        (Value::Null, "b", Ok("b")),
        (json!("other"), "b", Ok("b")),
        (json!("a"), "b", Ok("a")),
        (json!("other"), "ab", Err(AmbiguousAudience)),
    ];
    for (audience, unverified, expected) in cases {
        let server =
            |id| ResourceServer { verify_audience: !unverified.contains(id), ..ResourceServer::new(id) };
        let servers = ["a", "b"].map(|id| (server(id), id));
        let selected = ResourceServer::select(&servers, &object(json!({"aud": audience})));
        assert_eq!(selected.map(|(_, id)| *id), expected, "{audience}, unverified: {unverified}");
    }
}

#[test]
fn a_token_is_valid_from_nbf_until_its_expiry() {
    let strict = ResourceServer::new("mq");
    let lenient = ResourceServer { require_expiry: false, leeway: Duration::from_secs(5), ..strict.clone() };
    let cases = [
        (&strict, json!({"exp": 101, "nbf": 130, "iat": 500}), Ok(Some(at(101)))),
        (&strict, json!({"exp": 500, "nbf": 131}), Err(NotYetValid(31))),
        (&lenient, json!({"nbf": 131}), Err(NotYetValid(31))),
        (&lenient, json!({"nbf": "1"}), Err(InvalidNotBefore)),
        (&strict, json!({"exp": 101.9}), Ok(Some(at(101)))),
        (&strict, json!({"exp": 100}), Err(Expired(0))),
        (&strict, json!({"exp": -1}), Err(Expired(100))),
        (&strict, json!({"exp": 1e300}), Ok(Some(at(253_402_300_799)))),
        (&strict, json!({"exp": "101"}), Err(InvalidExpiry)),
        (&strict, json!({}), Err(NoExpiry)),
        (&lenient, json!({}), Ok(None)),
        (&lenient, json!({"exp": null}), Err(InvalidExpiry)),
        (&lenient, json!({"exp": 96}), Ok(Some(at(101)))),
        (&lenient, json!({"exp": 95}), Err(Expired(5))),
    ];
    for (server, claims, expected) in cases {
        let account = server.account(&object(claims.clone()), at(100));
        assert_eq!(account.map(|account| account.expires_at), expected, "{claims}");
    }
}

#[test]
fn the_first_preferred_claim_with_text_names_the_user() {
    let default = ResourceServer { require_expiry: false, ..ResourceServer::new("mq") };
    let custom = ResourceServer { username_claims: vec!["upn".into(), "email".into()], ..default.clone() };
    let cases = [
        (&default, json!({"sub": "s", "client_id": "c"}), ("s", Some("s"))),
        (&default, json!({"sub": 1, "client_id": "c"}), ("c", Some("c"))),
        (&default, json!({}), ("unknown", None)),
        (&custom, json!({"sub": "s", "email": "e", "upn": "u"}), ("u", Some("s"))),
        (&custom, json!({"sub": "s", "email": "e", "upn": ""}), ("e", Some("s"))),
        (&custom, json!({"sub": "s"}), ("unknown", Some("s"))),
    ];
    for (server, claims, expected) in cases {
        let account = server.account(&object(claims.clone()), at(0)).unwrap();
        assert_eq!((account.name.as_str(), account.subject.as_deref()), expected, "{claims}");
    }
}

#[test]
fn scopes_from_all_sources_add_up() {
    let paths = ["roles", "resource_access.mq.roles", "groups.names", "https://example.com/roles"];
    let server = ResourceServer {
        additional_scope_paths: paths.map(str::to_owned).into(),
        aliases: [("Team A", "mq.a"), ("loop", "Team A"), ("bare", "a")]
            .map(|(alias, scope)| (alias.to_owned(), vec![scope.to_owned()]))
            .into(),
        ..ResourceServer::new("mq")
    };
    let cases = [
        (json!({"scope": "openid  mq.a mq.b other.c mqd"}), "a b"),
        (json!({"scope": ["mq.a", 1, null, ["mq.b"]]}), "a"),
        (json!({"scope": {"mq": "a"}}), ""),
        (json!({"scope": "mq.a", "roles": ["mq.b", "mq.a"], "scp": "mq.c"}), "a b"),
        (json!({"roles": {"mq": "a b", "other": "c"}}), "a b"),
        (json!({"resource_access": {"mq": {"roles": ["mq.a"]}, "other": {"roles": ["mq.b"]}}}), "a"),
        (json!({"resource_access": {"mq": ["mq.a"]}}), ""),
        (json!({"groups": [{"names": "mq.a mq.b"}, "mq.x", {"names": ["mq.c"]}]}), "a b c"),
        (json!({"https://example.com/roles": ["mq.a"]}), "a"),
        (json!({"authorization": {"permissions": [{"scopes": ["mq.a"]}, {"rsid": "x"}]}}), "a"),
        (json!({"roles": ["Team A"]}), "a"),
        (json!({"scope": "loop bare unmapped"}), ""),
    ];
    for (claims, expected) in cases {
        assert_eq!(scopes(&server, &claims), expected, "{claims}");
    }
}

#[test]
fn the_scope_prefix_can_be_replaced_or_empty() {
    let claims = json!({"scope": "mq.a api://b"});
    let server =
        |prefix: &str| ResourceServer { scope_prefix: Some(prefix.into()), ..ResourceServer::new("mq") };
    assert_eq!(scopes(&server("api://"), &claims), "b");
    assert_eq!(scopes(&server(""), &claims), "api://b mq.a");
}

#[test]
fn authorization_details_of_the_configured_type_become_scopes() {
    let server = ResourceServer { kind: Some("broker".to_owned()), ..ResourceServer::new("finance") };
    let cases = [
        (json!("cluster:finance"), json!(["read", "monitoring", "fly"]), "read:*/*/* tag:monitoring"),
        (json!(["cluster:fin*/vhost:v/queue:q:1", "cluster:sales"]), json!("write"), "write:v/q:1/*"),
        (json!("vrn/cluster:*/exchange:x/routing-key:k"), json!("configure"), "configure:*/x/k"),
        (json!("cluster:finance/queue:q/exchange:x"), json!("read"), ""),
        (json!("cluster:sales"), json!("administrator"), ""),
        (json!("vhost:v"), json!("read"), ""),
        (json!(1), json!(2), ""),
    ];
    for (locations, actions, expected) in cases {
        let claims = |kind| json!({"authorization_details": [{"type": kind, "locations": locations, "actions": actions}]});
        assert_eq!(scopes(&server, &claims("broker")), expected, "{locations} {actions}");
        assert_eq!(scopes(&server, &claims("other")), "");
        assert_eq!(scopes(&ResourceServer::new("finance"), &claims("broker")), "");
    }
}

#[test]
fn a_token_may_have_2048_distinct_scopes() {
    let tags = |count| {
        let scopes: Vec<_> = (0..count).map(|n| format!("mq.tag:{n} mq.tag:{n} other.{n}")).collect();
        let claims = object(json!({"exp": 1, "scope": scopes.join(" ")}));
        ResourceServer::new("mq").account(&claims, at(0)).map(|account| account.tags.len())
    };
    assert_eq!([tags(2048), tags(2049)], [Ok(2048), Err(TooManyScopes(2048))]);
}
