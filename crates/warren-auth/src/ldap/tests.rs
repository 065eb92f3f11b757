use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;

use super::directory::Entry;
use super::query::Query;
use super::*;
use crate::check::{Permission, ResourceKind};

/// Answers each search as its base DN says.
struct Scripted;

#[async_trait]
impl Directory for Scripted {
    async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>, Failure> {
        match search.base {
            "yes" => Ok(vec![Entry { dn: "yes".into(), values: vec!["^x".into(), "ann-q".into()] }]),
            "bare" => Ok(vec![Entry { dn: "bare".into(), values: Vec::new() }]),
            "no" => Ok(Vec::new()),
            "missing" => Err(Failure::Undefined(String::new())),
            "error" => Err(Failure::Rejected(String::new())),
            _ => Err(Failure::Unavailable(String::new())),
        }
    }
}

/// Returns the result for a read of the queue `ann-q` by the user `ann`, and the query that decided it.
async fn evaluate(text: &str, user_dn: &str) -> (&'static str, String) {
    evaluate_with(text, user_dn, Wildcards::default()).await
}

async fn evaluate_with(text: &str, user_dn: &str, wildcards: Wildcards) -> (&'static str, String) {
    let query = Query::from_term(&query::parse(text).unwrap()).unwrap();
    let origin = Origin::from(IpAddr::from(Ipv4Addr::LOCALHOST));
    let check = Check::resource("/", Permission::Read, ResourceKind::Queue, "ann-q");
    let variables =
        Variables { username: "ann", user_dn: Some(user_dn), origin: &origin, check: Some(&check) };
    let mut evaluator =
        Evaluator { directory: &mut Scripted, variables, group_base: Some("error"), wildcards };
    let verdict = evaluator.evaluate(&query).await;
    let result = match verdict.result {
        Ok(true) => "true",
        Ok(false) => "false",
        Err(Failure::Undefined(_)) => "undefined",
        Err(Failure::Rejected(_)) => "rejected",
        Err(Failure::Unavailable(_) | Failure::BindRefused(_)) => "unavailable",
    };
    (result, verdict.query.to_owned())
}

#[tokio::test]
async fn a_query_holds_for_all_names_only_if_the_name_does_not_decide_it() {
    for (query, expected) in [
        (r#"{'not', {match, "${name}", "^secret"}}"#, "undefined"),
        (r#"{'not', {equals, "secret", "${name}"}}"#, "undefined"),
        (r#"{for, [{name, <<"x">>, {constant, false}}, {resource, queue, {constant, true}}]}"#, "undefined"),
        (r#"{'or', [{exists, "cn=${name}"}, {in_group, "yes"}]}"#, "true"),
        (r#"{match, "${name}", ".*"}"#, "true"),
    ] {
        let wildcards = Wildcards { name: true, routing_key: false };
        assert_eq!(evaluate_with(query, "uid=ann", wildcards).await.0, expected, "{query}");
    }
}

#[tokio::test]
async fn a_failure_never_becomes_a_grant() {
    for (query, expected) in [
        (r#"{'not', {in_group, "no"}}"#, "true"),
        (r#"{'not', {in_group, "error"}}"#, "rejected"),
        (r#"{'not', {in_group_nested, "yes"}}"#, "rejected"),
        (r#"{'not', {exists, "missing"}}"#, "undefined"),
        (r#"{'not', {'and', [{exists, "error"}, {exists, "yes"}]}}"#, "rejected"),
        (r#"{'not', {'or', [{exists, "error"}, {exists, "missing"}, {exists, "no"}]}}"#, "rejected"),
        (r#"{'not', {equals, "a", {attribute, "error", "cn"}}}"#, "rejected"),
        (r#"{'not', {match, {attribute, "no", "cn"}, "a"}}"#, "undefined"),
        (r#"{'not', {for, [{permission, write, {constant, true}}]}}"#, "undefined"),
        (r#"{'not', {for, [{routing_key, <<"k">>, {constant, false}}]}}"#, "undefined"),
        (r#"{'or', [{exists, "down"}, {constant, true}]}"#, "unavailable"),
        (r#"{'or', [{exists, "error"}, {exists, "yes"}]}"#, "true"),
    ] {
        assert_eq!(evaluate(query, "uid=ann").await.0, expected, "{query}");
    }
    assert_eq!(evaluate(r#"{'not', {in_group, "no"}}"#, "ann@example.com").await.0, "undefined");
}

#[tokio::test]
async fn values_are_compared_with_each_value_of_an_attribute() {
    for (query, expected) in [
        (r#"{equals, "${name}", {attribute, "yes", "cn"}}"#, "true"),
        (r#"{equals, {attribute, "yes", "cn"}, "${username}"}"#, "false"),
        (r#"{equals, {attribute, "bare", "cn"}, {attribute, "bare", "sn"}}"#, "false"),
        (r#"{match, {attribute, "yes", "cn"}, "^${username}-"}"#, "true"),
        (r#"{match, "${name}", {attribute, "yes", "cn"}}"#, "true"),
        (r#"{match, "${name}", "^(?!ann)"}"#, "false"),
        (r#"{match, "${name}", "${ad_user}"}"#, "false"),
    ] {
        assert_eq!(evaluate(query, "uid=ann").await.0, expected, "{query}");
    }
}

#[tokio::test]
async fn a_verdict_names_the_subquery_that_decided_it() {
    let granted = r#"{for, [{resource, queue, {'or', [{in_group, "no"}, {in_group, "yes"}]}}]}"#;
    assert_eq!(evaluate(granted, "uid=ann").await, ("true", r#"{in_group, "yes"}"#.into()));
    let refused = r#"{'and', [{constant, true}, {in_group, "no"}]}"#;
    assert_eq!(evaluate(refused, "uid=ann").await, ("false", r#"{in_group, "no"}"#.into()));
}

#[tokio::test]
async fn a_branch_with_a_string_for_a_name_never_applies_and_causes_a_warning() {
    let query = r#"{for, [{name, "ann-q", {constant, true}}, {name, <<"ann-q">>, {constant, false}}]}"#;
    assert_eq!(evaluate(query, "uid=ann").await.0, "false");
    let mut keys = Keys::from_iter([("auth_ldap.servers.1", "localhost"), (RESOURCE_ACCESS, query)]);
    assert!(LdapBackend::from_keys(&mut keys).is_some());
    assert_eq!(keys.warnings.len(), 1);
    assert!(keys.warnings[0].problem.starts_with(r#"the branch {name, "ann-q", ...} never applies"#));
}

#[test]
fn an_invalid_setting_is_refused_by_name() {
    for (key, value, expected) in [
        ("queries.vhost_access", r#"{'not', {is_member, "x"}}"#, r#"unsupported query "is_member""#),
        ("queries.vhost_access", "{constant, maybe}", "expected {constant, true | false}"),
        ("queries.vhost_access", r#"{in_group, "x", "a=b)(c"}"#, "not a valid LDAP attribute name"),
        ("queries.vhost_access", r#"{in_group_nested, "x", "member", base}"#, "found base"),
        ("queries.resource_access", "{for, [{kind, queue, {constant, true}}]}", r#"unknown variable "kind""#),
        ("queries.topic_access", r#"{match, "a", "(${name}"}"#, "invalid regular expression"),
        (
            "queries.topic_access",
            r#"{match, "a", "(?=a)(((a{4294967295}){4294967295}){4294967295})"}"#,
            "too many",
        ),
        ("queries.tags", "{constant, true}", "expected [{Tag, Query}, ...]"),
        ("queries.tags", "{\"é\" b}", "expected `,` or `}` at character 6"),
        ("servers.2", "ldap://example.com", "without a scheme or port"),
        ("dn_lookup_attribute", "uid", "auth_ldap.dn_lookup_base: is required"),
        ("other_bind.user_dn", "cn=service", "needs both a user_dn and a password"),
        ("connection_pool_size", "0", "a number from 1 to 65535"),
    ] {
        let key = format!("auth_ldap.{key}");
        let mut keys = Keys::from_iter([("auth_ldap.servers.1", "localhost"), (key.as_str(), value)]);
        assert!(LdapBackend::from_keys(&mut keys).is_none(), "{value}");
        assert!(keys.errors[0].to_string().contains(expected), "{:?}", keys.errors);
        assert_eq!(keys.remaining(), Vec::<String>::new());
    }
}
