use warren_auth::Chain;

use crate::origin::Origin;
use crate::rabbitmq::keys::Keys;
use crate::rabbitmq::terms;
use crate::rabbitmq::tests::Image;
use crate::syntax::erlang;

const LDAP_THEN_INTERNAL: &str =
    "auth_backends.1 = ldap\nauth_backends.2 = internal\nauth_ldap.servers.1 = localhost\n";

/// Applies the terms of one application over the keys in `before`, and returns all keys as lines.
fn convert(before: &[(&str, &str)], application: &str, terms: &str) -> Vec<String> {
    let mut keys = Keys::default();
    for (key, value) in before {
        keys.set(*key, *value, Origin::Default);
    }
    let file = erlang::parse(&format!("[{{{application}, [{terms}]}}].")).unwrap().unwrap();
    terms::apply(&mut keys, &file, &|_| Origin::Default).unwrap();
    keys.entries().map(|entry| format!("{} = {}", entry.key, entry.value)).collect()
}

#[track_caller]
fn chain(image: &Image) -> Vec<&'static str> {
    assert_eq!(image.errors(), [""; 0]);
    image.load().config.broker.auth.names(Chain::Messaging)
}

#[test]
fn chains_in_erlang_terms_become_numbered_keys() {
    assert_eq!(
        convert(&[("auth_backends.4", "old")], "rabbit", "{auth_backends, [a, {b, c}, {d, [e, f]}]}"),
        [
            "auth_backends.1 = a",
            "auth_backends.2.authn = b",
            "auth_backends.2.authz = c",
            "auth_backends.3.authn = d",
            "auth_backends.3.authz = e:f",
        ]
    );
    assert_eq!(
        convert(&[], "rabbitmq_web_dispatch", "{auth_backends, [a]}"),
        ["http_dispatch.auth_backends.1 = a"]
    );
    assert_eq!(
        convert(&[], "rabbitmq_auth_backend_cache", "{cached_backend, {a, b}}, {cache_module_args, [1]}"),
        ["auth_cache.cached_backend.authn = a", "auth_cache.cached_backend.authz = b"]
    );
}

#[test]
fn ldap_terms_become_keys_and_queries_keep_their_syntax() {
    let before = [
        ("auth_ldap.ssl_options.cacertfile", "replaced"),
        ("auth_ldap.ssl_options.hostname_verification", "wildcard"),
    ];
    let terms = r#"{servers, ["a", "b"]}, {pool_size, 2}, {other_bind, {"cn=a", "p:w"}}, {dn_lookup_bind, anon},
        {ssl_options, [{server_name_indication, disable}, {versions, ['tlsv1.3']}]}, {tag_queries, []},
        {vhost_access_query, {'or', [{for, [{vhost, <<"/">>, {in_group, "cn=a\\,\"b\""}}]}]}}"#;
    assert_eq!(
        convert(&before, "rabbitmq_auth_backend_ldap", terms),
        [
            "auth_ldap.connection_pool_size = 2",
            "auth_ldap.dn_lookup_bind = anon",
            "auth_ldap.other_bind.password = p:w",
            "auth_ldap.other_bind.user_dn = cn=a",
            "auth_ldap.queries.tags = []",
            r#"auth_ldap.queries.vhost_access = {'or', [{for, [{vhost, <<"/">>, {in_group, "cn=a\\,\"b\""}}]}]}"#,
            "auth_ldap.servers.1 = a",
            "auth_ldap.servers.2 = b",
            "auth_ldap.ssl_options.hostname_verification = wildcard",
            "auth_ldap.ssl_options.sni = disable",
            "auth_ldap.ssl_options.versions.1 = tlsv1.3",
        ]
    );
}

#[test]
fn oauth2_terms_become_keys_and_key_config_replaces_all_of_its_options() {
    let before = [("auth_oauth2.signing_keys.old", "old.pem"), ("auth_oauth2.https.verify", "verify_none")];
    let terms = r#"{extra_scopes_source, <<"roles">>},
        {scope_aliases, #{<<"api://a.b">> => [<<"r.read:*/*">>, <<"r.write:*/a b">>]}},
        {key_config, [{cacertfile, "ca"}, {algorithms, [<<"HS256">>]}, {signing_keys, #{
            <<"k.1">> => {map, #{<<"kty">> => <<"MAC">>}}, <<"k2">> => {pem_file, "k.pem"}}}]},
        {resource_servers, #{<<"a.b">> => [{extra_scopes_source, <<"x">>}]}},
        {oauth_providers, #{<<"p">> => [{https, [{verify, verify_peer}]}]}}"#;
    assert_eq!(
        convert(&before, "rabbitmq_auth_backend_oauth2", terms),
        [
            "auth_oauth2.additional_scopes_key = roles",
            "auth_oauth2.algorithms.1 = HS256",
            "auth_oauth2.https.cacertfile = ca",
            "auth_oauth2.oauth_providers.p.https.verify = verify_peer",
            "auth_oauth2.oauth_providers.p.id = p",
            "auth_oauth2.resource_servers.a%2Eb.additional_scopes_key = x",
            "auth_oauth2.resource_servers.a%2Eb.id = a.b",
            "auth_oauth2.scope_aliases.1.alias = api://a.b",
            "auth_oauth2.scope_aliases.1.scope = r.read:*/* r.write:*/a%20b",
            r#"auth_oauth2.signing_keys.k.1 = {"kty":"MAC"}"#,
            "auth_oauth2.signing_keys.k2 = k.pem",
        ]
    );
}

#[test]
fn a_query_may_span_lines_in_rabbitmq_conf() {
    let query =
        "auth_ldap.queries.tags = '''\n[{administrator, {constant, true}}, % all\n {a, {constant, X}}]\n'''";
    let with = |value| {
        Image::new(&[("rabbitmq.conf", &format!("{LDAP_THEN_INTERNAL}{}", query.replace('X', value)))])
    };
    assert_eq!(chain(&with("false")), ["ldap", "internal"]);
    assert!(with("maybe").errors()[0].starts_with("rabbitmq.conf:4: auth_ldap.queries.tags: "));
}

#[test]
fn a_tls_option_that_cannot_be_honoured_is_refused() {
    let with = |option: &str| {
        let tls = "auth_ldap.use_ssl = true\nauth_ldap.ssl_options.verify = verify_none";
        Image::new(&[(
            "rabbitmq.conf",
            &format!("{LDAP_THEN_INTERNAL}{tls}\nauth_ldap.ssl_options.{option}"),
        )])
    };
    for option in ["fail_if_no_peer_cert = false", "ciphers.1 = ECDHE-RSA-AES256-GCM-SHA384"] {
        assert_eq!(chain(&with(option)), ["ldap", "internal"], "{option}");
    }
    for option in [
        "ciphers.1 = AES256-SHA",
        "hostname_verification = off",
        "reuse_sessions = never",
        "keyfile = key.pem",
        "crl_check = peer",
        "psk_identity = a",
        "versions.1 = tlsv1.1",
    ] {
        assert!(with(option).errors()[0].contains("auth_ldap.ssl_options"), "{option}");
    }
}

#[test]
fn an_invalid_key_is_reported_with_its_file_and_line() {
    let ldap = |terms| format!("[{{rabbitmq_auth_backend_ldap,\n[{terms}]}}].");
    let oauth2 = |options| {
        format!(
            "[{{rabbit, [{{auth_backends, [rabbit_auth_backend_oauth2]}}]}}, {{rabbitmq_auth_backend_oauth2,\n\
             [{{resource_server_id, <<\"r\">>}}, {{key_config, [{{jwks_url, \"https://localhost\"}}, {options}]}}]}}]."
        )
    };
    let chain = |links| format!("[{{rabbit,\n[{{auth_backends, {links}}}]}}].");
    for (text, start) in [
        (ldap("{vhost_access_query, {sometimes, true}}"), "auth_ldap.queries.vhost_access: "),
        (ldap("{vhost_acess_query, {constant, false}}"), "auth_ldap.vhost_acess_query: "),
        (
            ldap("{other_bind, {\"a\", {encrypted, <<\"x\">>}}}"),
            "auth_ldap.other_bind.password: Warren cannot",
        ),
        (ldap("{other_bind, {encrypted, <<\"x\">>}}"), "auth_ldap.other_bind: Warren cannot decrypt"),
        (oauth2("{algorithms, []}"), "auth_oauth2.algorithms: "),
        (oauth2("{issuer_check, true}"), "auth_oauth2.key_config.issuer_check: "),
        (oauth2("{signing_keys, #{<<\"k\">> => {der, <<1>>}}}"), "auth_oauth2.signing_keys.k"),
        (chain("[rabbit_auth_backend_ip_range]"), "auth_backends.1: unknown backend"),
        (chain("[]"), "auth_backends: "),
    ] {
        let errors =
            Image::new(&[("rabbitmq.conf", LDAP_THEN_INTERNAL), ("advanced.config", &text)]).errors();
        let start = format!("advanced.config:2: {start}");
        assert!(errors.len() == 1 && errors[0].starts_with(&start), "{text}: {errors:?}");
    }
    let missing = Image::new(&[("rabbitmq.conf", "\nauth_backends.1 = ldap")]).errors();
    assert!(missing[0].starts_with("rabbitmq.conf:2: auth_ldap.servers: "), "{missing:?}");
}

#[test]
fn the_keys_of_an_unused_backend_have_no_effect() {
    let keys =
        "auth_ldap.other_bind.password = encrypted:x\nauth_ldap.port = x\nauth_cache.cached_backend = ldap";
    let image = Image::new(&[("rabbitmq.conf", keys)]);
    assert_eq!(chain(&image), ["internal"]);
    assert!(image.load().warnings[1].contains("the ldap backend, which is not in use"));
}

#[test]
fn an_entry_is_skipped_if_its_plugin_is_not_enabled() {
    let mut image = Image::new(&[("rabbitmq.conf", LDAP_THEN_INTERNAL), ("enabled_plugins", "[].")]);
    assert_eq!(chain(&image), ["internal"]);
    let without_plugin = image.load().config.auth_chains;
    image.add(&[("enabled_plugins", "[rabbitmq_auth_backend_ldap].")]);
    assert_eq!(chain(&image), ["ldap", "internal"]);
    assert_ne!(image.load().config.auth_chains, without_plugin);

    image.add(&[("enabled_plugins", "[rabbitmq_auth_backend_cache].")]);
    for keys in [
        "auth_backends.1 = http",
        "auth_backends.1.authn = internal\nauth_backends.1.authz = rabbit_auth_backend_http",
        "auth_backends.1 = cache\nauth_cache.cached_backend = http",
        "http_dispatch.auth_backends.1 = http",
    ] {
        image.add(&[("rabbitmq.conf", keys)]);
        let errors = image.errors();
        assert!(errors[0].contains("rabbitmq_auth_backend_http is not enabled, and no other"), "{errors:?}");
    }
}

#[test]
fn a_chain_in_ignore_rabbitmq_keys_is_not_used() {
    let image = Image::new(&[
        ("rabbitmq.conf", "auth_backends.1 = ldap"),
        ("enabled_plugins", "[]."),
        ("WARREN_IGNORE_RABBITMQ_KEYS", "auth_backends"),
    ]);
    assert_eq!(chain(&image), ["internal"]);
}

#[test]
fn auth_config_replaces_the_whole_chain_and_needs_no_plugin() {
    let mut image = Image::new(&[
        ("rabbitmq.conf", LDAP_THEN_INTERNAL),
        ("enabled_plugins", "[]."),
        ("WARREN_AUTH_CONFIG", "auth_backends.1 = $(BACKEND)"),
        ("BACKEND", "ldap"),
    ]);
    assert_eq!(chain(&image), ["ldap"]);
    image.add(&[("WARREN_AUTH_CONFIG", "auth_backends.1 = ldap\nloopback_users = none")]);
    assert!(image.errors()[0].starts_with("WARREN_AUTH_CONFIG: auth_config: line 2: expected a key"));
}

#[test]
fn secrets_are_never_shown() {
    let keys = r#"auth_backends.3 = http
        auth_backends.4 = oauth2
        auth_ldap.other_bind.user_dn = cn=warren
        auth_ldap.other_bind.password = hunter2
        auth_http.user_path = http://localhost/hunter2/user
        auth_oauth2.resource_server_id = r
        auth_oauth2.jwks_uri = https://localhost/keys?key=hunter2
        auth_oauth2.signing_keys.k = {"kty": "MAC", "value": "hunter2"}
        management.oauth_client_secret = hunter2"#;
    for (misspelt, is_valid) in [
        ("", true),
        ("auth_ldap.other_bind.pasword = hunter2", false),
        ("management.oauth_client_secert = hunter2", false),
    ] {
        let text = format!("{LDAP_THEN_INTERNAL}{keys}\n{misspelt}");
        for source in ["rabbitmq.conf", "WARREN_AUTH_CONFIG"] {
            let loaded = Image::new(&[(source, &text)]).load();
            assert_eq!(loaded.errors.is_empty(), is_valid, "{misspelt}: {:?}", loaded.errors);
            assert_eq!(loaded.printed.contains("cn=warren"), is_valid);
            assert!(!format!("{loaded:?}").contains("hunter2"), "{loaded:?}");
        }
    }
}
