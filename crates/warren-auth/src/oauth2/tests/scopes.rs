use proptest::prelude::*;
use serde_json::json;

use super::{object, origin};
use crate::backend::LocalRules;
use crate::check::Permission::{Configure, Read, Write};
use crate::check::{Check, Permission, ResourceKind, Wildcards};
use crate::oauth2::pattern::Syntax;
use crate::oauth2::scopes::Scopes;

fn queue<'a>(permission: Permission, vhost: &'a str, name: &'a str) -> Check<'a> {
    Check::resource(vhost, permission, ResourceKind::Queue, name)
}

fn assert_decisions(syntax: Syntax, cases: &[(&str, Check<'_>, bool)]) {
    let claims = object(json!({"sub": "bob", "odd": "a+b/*.%", "number": 1, "long": "x".repeat(1500)}));
    for (scope, check, expected) in cases {
        let granted = Scopes::parse([*scope], syntax, &claims).check(check, &origin()).is_ok();
        assert_eq!(granted, *expected, "{scope}: {check}");
    }
}

#[test]
fn a_matching_sample_does_not_extend_a_scope_to_all_names() {
    let (claims, check) = (object(json!({})), Check::topic("/", Write, "x", "k"));
    let wildcards = [true, false].map(|name| Wildcards { name, routing_key: !name });
    for (syntax, scope, expected) in [
        (Syntax::Wildcard, "write:*/*/k*", [true, false]),
        (Syntax::Wildcard, "write:*/x/*", [false, true]),
        (Syntax::Wildcard, "read:*/*/*", [false, false]),
        (Syntax::Regex, "write:.*/(?!secret).*/.*", [false, true]),
    ] {
        let scopes = Scopes::parse([scope], syntax, &claims);
        assert_eq!(wildcards.map(|one| scopes.allows_all(&check, one)), expected, "{scope}");
    }
}

#[test]
fn wildcard_scopes_grant_what_they_name() {
    let long = "x".repeat(3000);
    let cases = [
        ("read:%2F/*", Check::vhost("/"), true),
        ("read:%2f/*", Check::vhost("/"), true),
        ("read:%2F/*", Check::vhost("other"), false),
        ("tag:administrator", Check::vhost("/"), false),
        ("read:*", Check::vhost("/"), false),
        ("read:*/*/*/*", Check::vhost("/"), false),
        ("Read:*/*", Check::vhost("/"), false),
        ("read:*/*", queue(Read, "/", "q"), true),
        ("read:*/*", queue(Write, "/", "q"), false),
        ("configure:*/*/key", queue(Configure, "/", "q"), true),
        ("read:*/a*", queue(Read, "/", "Ab"), false),
        ("read:*/*a", queue(Read, "/", "aba"), true),
        ("read:*/a*a", queue(Read, "/", "a"), false),
        ("read:*/a%2A", queue(Read, "/", "a*"), true),
        ("read:*/a%2A", queue(Read, "/", "ab"), false),
        ("read:*/a+b%2B%C3%A9", queue(Read, "/", "a b+é"), true),
        ("read:*/a%zz", queue(Read, "/", "a%zz"), false),
        ("read:*/a%", Check::vhost("/"), true),
        ("write:*/amq.default", Check::resource("/", Write, ResourceKind::Exchange, ""), true),
        ("write:*/*", Check::topic("/", Write, "x", "k"), false),
        ("write:*/*/*", Check::topic("/", Write, "x", ""), true),
        ("write:*/*/*", Check::topic("/", Read, "x", "k"), false),
        ("write:*/x/a.*", Check::topic("/", Write, "x", "a.b.c"), true),
        ("write:*/x/a.*", Check::topic("/", Write, "x", "b.a"), false),
        ("write:*/x/a.*", Check::topic("/", Write, "y", "a.b"), false),
        ("read:{vhost}/{sub}-*", queue(Read, "/", "bob-1"), true),
        ("read:{vhost}/{sub}-*", queue(Read, "/", "eve-1"), false),
        ("read:*/x-{vhost}", queue(Read, "prod", "x-prod"), true),
        ("read:*/x-{vhost}", queue(Read, "*", "x-prod"), false),
        ("read:*/{odd}", queue(Read, "/", "a+b/*.%"), true),
        ("read:*/{odd}", queue(Read, "/", "a+b/x.%"), false),
        ("read:*/{missing}-{number}", queue(Read, "/", "missing-number"), true),
        ("read:*/{missing}*", queue(Read, "/", "q"), false),
        ("read:*/{sub", queue(Read, "/", "bob"), false),
        ("read:*/%7Bsub%7D", queue(Read, "/", "{sub}"), true),
        ("read:*/{long}{long}", queue(Read, "/", &long), false),
    ];
    assert_decisions(Syntax::Wildcard, &cases);
}

#[test]
fn a_claim_cannot_put_a_wildcard_into_a_binding_key() {
    for (syntax, path) in [(Syntax::Wildcard, "*/x/{sub}.*"), (Syntax::Regex, r".*/x/{sub}\..*")] {
        for (sub, may_bind) in [("bob", true), ("b*", true), ("*", false), ("#", false), ("a.*", false)] {
            let (read, write, key) = (format!("read:{path}"), format!("write:{path}"), format!("{sub}.a"));
            let scopes = Scopes::parse([&*read, &*write], syntax, &object(json!({ "sub": sub })));
            let grants =
                |permission| scopes.check(&Check::topic("/", permission, "x", &key), &origin()).is_ok();
            assert_eq!((grants(Read), grants(Write)), (may_bind, true), "{path}: {sub}");
        }
    }
}

#[test]
fn regex_scopes_match_whole_names() {
    let backtracking = "a".repeat(60);
    let cases = [
        (r"read:\x2F/.*", queue(Read, "/", "q"), true),
        ("read:.*/a|b", queue(Read, "/", "b"), true),
        ("read:.*/a|b", queue(Read, "/", "ab"), false),
        ("read:.*/^a$", queue(Read, "/", "a\n"), false),
        ("read:.*/a)|(b", queue(Read, "/", "ab"), false),
        ("read:*/*", Check::vhost("/"), false),
        ("read:.*/(?i)a", queue(Read, "/", "a"), false),
        (r"read:.*/(?!amq\.).*", queue(Read, "/", "mine"), true),
        (r"read:.*/(?!amq\.).*", queue(Read, "/", "amq.gen"), false),
        (r"read:.*/\p{Lu}\d{2,3}", queue(Read, "/", "É12"), true),
        ("read:.*/{sub}-.+", queue(Read, "/", "bob-1"), true),
        ("read:.*/{odd}", queue(Read, "/", "a+b/*.%"), true),
        ("read:.*/{odd}", queue(Read, "/", "aab/x%"), false),
        ("read:{vhost}/{vhost}", queue(Read, "a-#&~.", "a-#&~."), true),
        ("read:.*/{vhost}", queue(Read, "a.c", "abc"), false),
        ("read:.*/(?=a)(((a{4294967295}){4294967295}){4294967295})", queue(Read, "/", "a"), false),
        ("read:.*/((?=a)a+)+b", queue(Read, "/", &backtracking), false),
        (r"write:.*/x/a\..*", Check::topic("/", Write, "x", "a.b"), true),
    ];
    assert_decisions(Syntax::Regex, &cases);
}

#[test]
fn a_regex_follows_the_vhost_of_each_check() {
    let scopes = Scopes::parse(["read:.*/{vhost}"], Syntax::Regex, &object(json!({})));
    let granted = [("a", "a"), ("b", "a"), ("b", "b")]
        .map(|(vhost, name)| scopes.check(&queue(Read, vhost, name), &origin()).is_ok());
    assert_eq!(granted, [true, false, true]);
}

#[test]
fn a_grant_names_its_scope() {
    let scopes = Scopes::parse(["read:*/a", "read:*/b"], Syntax::Wildcard, &object(json!({})));
    assert_eq!(scopes.check(&queue(Read, "/", "b"), &origin()).unwrap(), "scope read:*/b");
}

/// Tries every length for every wildcard.
fn model(pattern: &[&str], name: &str, vhost: &str, subject: &str) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return name.is_empty() };
    let matches = |name| model(rest, name, vhost, subject);
    let literal = match *first {
        "*" => return (0..=name.len()).filter_map(|start| name.get(start..)).any(matches),
        "{vhost}" => vhost,
        "{sub}" => subject,
        "%2A" => "*",
        "%2F" => "/",
        other => other,
    };
    name.strip_prefix(literal).is_some_and(matches)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn wildcards_agree_with_a_naive_model(
        pattern in prop::collection::vec(
            prop::sample::select(vec!["*", "*", "*", "a", "a", "é", "%2A", "%2F", "{vhost}", "{sub}"]),
            0..6,
        ),
        name in "(a|a|a|é|[*/]){0,6}",
        vhost in "[a*/]{1,2}",
        subject in "[a*/]{0,2}",
    ) {
        let scope = format!("read:*/{}", pattern.concat());
        let scopes = Scopes::parse([scope.as_str()], Syntax::Wildcard, &object(json!({"sub": subject})));
        let granted = scopes.check(&queue(Read, &vhost, &name), &origin()).is_ok();
        prop_assert_eq!(granted, model(&pattern, &name, &vhost, &subject));
    }
}
