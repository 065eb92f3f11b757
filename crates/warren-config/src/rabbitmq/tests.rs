use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::{Environment, Flags, KeyClass, LoadedConfig, Setting};

/// A root directory with RabbitMQ's files, and the variables of Warren's image.
pub(super) struct Image {
    root: tempfile::TempDir,
    variables: BTreeMap<String, String>,
}

impl Image {
    /// Creates an image from `(name, content)` pairs. An upper-case name is a variable, and any other name is
    /// a file below `etc/rabbitmq`.
    pub(super) fn new(sources: &[(&str, &str)]) -> Self {
        let mut image = Self { root: tempfile::tempdir().unwrap(), variables: BTreeMap::new() };
        let root = image.root.path().display().to_string();
        image.add(&[
            ("SYS_PREFIX", &root),
            ("WARREN_DATA_DIR", &format!("{root}/data")),
            ("RABBITMQ_CONF_ENV_FILE", &format!("{root}/etc/rabbitmq/rabbitmq-env.conf")),
        ]);
        image.add(sources);
        image
    }

    pub(super) fn add(&mut self, sources: &[(&str, &str)]) {
        for (name, text) in sources {
            if name.starts_with(char::is_uppercase) {
                self.variables.insert((*name).to_owned(), (*text).to_owned());
            } else {
                let path = self.root.path().join("etc/rabbitmq").join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/etc/rabbitmq/{name}", self.root.path().display())
    }

    pub(super) fn load(&self) -> LoadedConfig {
        let process = Environment { variables: &self.variables, default_file: Path::new("/nowhere") };
        crate::load(None, &Flags::new(), &process, "box")
    }

    /// Writes the files that a node's first start leaves in the data directory.
    fn start(&self) {
        let data_dir = self.root.path().join("data");
        self.load().adoption.record(&data_dir).unwrap();
        for name in ["node-id", "last-start", "store-made"] {
            crate::data_files::write_data_file(&data_dir, name, "1").unwrap();
        }
    }

    pub(super) fn errors(&self) -> Vec<String> {
        let directory = self.path("");
        self.load().errors.iter().map(|error| error.to_string().replace(&directory, "")).collect()
    }

    /// Asserts that the configuration is valid and has these `setting = value` lines.
    #[track_caller]
    fn assert_settings(&self, expected: &[&str]) {
        let loaded = self.load();
        assert_eq!(loaded.errors, [], "{expected:?}");
        for line in expected {
            let start = line.split_inclusive(" = ").next().unwrap();
            let printed = loaded.printed.lines().find(|printed| printed.starts_with(start)).unwrap();
            assert_eq!(printed.rsplit_once("  # ").unwrap().0.replace('"', ""), *line);
        }
    }
}

fn conf(text: &str) -> Image {
    Image::new(&[("rabbitmq.conf", text), (COOKIE_FILE, "cookie")])
}

fn advanced(text: &str) -> Image {
    Image::new(&[("advanced.config", text), (COOKIE_FILE, "cookie")])
}

const COOKIE_FILE: &str = "../../var/lib/rabbitmq/.erlang.cookie";

#[test]
fn every_key_of_rabbitmqs_schemas_has_its_recorded_class() {
    let rows = include_str!("schema_keys.txt").lines().filter(|row| !row.starts_with('#'));
    let mut wrong = Vec::new();
    for (row, (key, class)) in rows.zip(crate::schema_keys()) {
        let found = match class {
            KeyClass::Honoured(settings) => {
                assert!(!settings.is_empty(), "{key} affects no setting");
                assert!(
                    settings.iter().all(|setting| Setting::find(setting).is_some()),
                    "{key}: {settings:?}"
                );
                "honoured"
            }
            KeyClass::Authentication => "auth",
            KeyClass::Ignored => "ignored",
            KeyClass::Refused(reason) if reason.starts_with("unknown") => "unknown",
            KeyClass::Refused(_) => "refused",
        };
        if row != format!("{found} {key}") {
            wrong.push(format!("{found} {key}"));
        }
    }
    assert!(wrong.is_empty(), "the class of these keys has changed:\n{}", wrong.join("\n"));
}

#[test]
fn keys_become_settings() {
    for (text, expected) in [
        ("listeners.tcp.default = 5673", &["amqp_listen = [[::]:5673]"][..]),
        ("listeners.tcp.1 = 0.0.0.0:5672\nlisteners.tcp.2 = :::5672", &["amqp_listen = [[::]:5672]"]),
        ("listeners.tcp.1 = 0.0.0.0:1\nlisteners.tcp.2 = ::1:1", &["amqp_listen = [0.0.0.0:1, [::1]:1]"]),
        ("management.tcp.port = 8080\nmanagement.tcp.ip = ::1", &["http_listen = [::1]:8080"]),
        ("management.listener.ip = 127.0.0.1", &["http_listen = 127.0.0.1:15672"]),
        ("prometheus.tcp.listener = none", &["metrics_listen = none"]),
        ("prometheus.authentication.enabled = true", &["metrics_login = all"]),
        ("web_stomp.port = 1\nweb_stomp.tcp.ip = 127.0.0.1", &["web_stomp_listen = [127.0.0.1:1]"]),
        ("proxy_protocol = true\nweb_mqtt.proxy_protocol = on", &["proxy_protocol_for = [amqp, web_mqtt]"]),
        ("# Lines end in CR\rloopback_users.ann = True\r", &["loopback_users = [ann]"]),
        (
            "stream.listeners.tcp.1 = 5552\nstream.advertised_host = mq.example\nstream.advertised_port = 443",
            &[
                "stream_listen = [[::]:5552]",
                "stream_advertised_host = mq.example",
                "stream_advertised_port = 443",
            ],
        ),
        (
            "stream.frame_max = 0\nstream.initial_credits = 10\nstream.max_connections = infinity",
            &["stream_frame_max = 134217728", "stream_max_unconfirmed = 10"],
        ),
        ("loopback_users.guest = private", &["guest_private_networks = true"]),
        ("loopback_users = none", &["guest_loopback_only = false"]),
        ("loopback_users.a\\.b = true\nloopback_users.c = false", &["loopback_users = [a.b]"]),
        ("auth_mechanisms.1 = EXTERNAL", &["auth_mechanisms = [EXTERNAL]", "http_websocket_protocols = []"]),
        ("ssl_options.verify = verify_none", &["auth_mechanisms = [PLAIN, AMQPLAIN, ANONYMOUS]"]),
        (
            "ssl_options.verify = verify_peer\nssl_options.cacertfile = ca",
            &["tls_fail_if_no_peer_cert = true"],
        ),
        ("auth_backends.1 = cache\nauth_cache.cached_backend = internal\nssl_options.crl_check = false", &[]),
        ("default_user_tags.administrator = false", &["default_user_tags = []"]),
        ("default_user_tags.monitoring = true", &["default_user_tags = [monitoring]"]),
        ("default_permissions.read = ^a,b", &["default_permissions_read = ^a,b"]),
        ("anonymous_login_user = ann", &["stomp_default_user = guest"]),
        (
            "connection_max = infinity\nchannel_max = 0",
            &["max_connections = 10000000", "channel_max = 65535"],
        ),
        ("consumer_timeout = 31622400000", &["consumer_timeout_ms = 31536000000"]),
        ("disk_free_limit.absolute = 1GB\ndisk_free_limit.relative = 2.0", &["disk_free_limit = 1000000000"]),
        ("management.path_prefix = mq/", &["http_path_prefix = /mq"]),
        ("cluster_name = '''\n$(default_vhost)-x\n'''\ndefault_vhost = v", &["cluster_name = v-x"]),
        ("log.console.level = warning", &["log_level = warn"]),
        (
            "total_memory_available_override_value = 1GB\ndisk_free_limit.relative = 1.5",
            &["memory_high_watermark = 600000000", "disk_free_limit = 1500000000"],
        ),
        ("frame_max = 128KB", &["frame_max_bytes = 131072"]),
    ] {
        conf(text).assert_settings(expected);
    }
    let relative = conf("disk_free_limit.relative = 2.0").load().config.broker.disk_free_limit_bytes;
    assert_eq!(relative, 2 * crate::available_memory());
}

#[test]
fn erlang_terms_become_the_same_settings() {
    for (keys, expected) in [
        (
            "{tcp_listeners, [{\"127.0.0.1\", 1}, {{0,0,0,0,0,0,0,1}, 2, inet6}, {localhost, 3}, 4]}",
            &["amqp_listen = [127.0.0.1:1, [::1]:2, 127.0.0.1:3, [::]:4]"][..],
        ),
        ("{loopback_users, []}", &["guest_loopback_only = false"]),
        (
            "{loopback_users, [<<\"guest\">>, <<\"a.b\">>]}",
            &["guest_loopback_only = true", "loopback_users = [a.b]"],
        ),
        ("{default_user_tags, []}", &["default_user_tags = []"]),
        (
            "{default_permissions, [<<\"c\">>, <<\"\">>, <<\"r\">>]}",
            &["default_permissions_write = ", "default_permissions_read = r"],
        ),
        (
            "{auth_mechanisms, ['PLAIN']}, {auth_backends, [rabbit_auth_backend_internal]}",
            &["auth_mechanisms = [PLAIN]"],
        ),
        (
            "{ssl_options, [{versions, ['tlsv1.3']}, {depth, 1}]}",
            &["tls_versions = [tlsv1.3]", "tls_verify_depth = 1"],
        ),
        ("{vm_memory_high_watermark, {absolute, \"1GB\"}}", &["memory_high_watermark = 1000000000"]),
        (
            "{disk_free_limit, 5}, {tcp_listen_options, [binary, {linger, {true, 0}}]}",
            &["disk_free_limit = 5"],
        ),
        ("{cluster_nodes, {['rabbit@a', rabbit@b], disc}}", &["seeds = [a:25672, b:25672]"]),
    ] {
        advanced(&format!("[{{rabbit, [{keys}]}}].")).assert_settings(expected);
    }
    advanced("[{rabbitmq_management, [{listener, [{port, 1}, {ip, {127,0,0,1}}]}]}, {kernel, [{x, 1}]}].")
        .assert_settings(&["http_listen = 127.0.0.1:1"]);
}

#[test]
fn an_unsupported_restriction_stops_the_startup_with_its_file_and_line() {
    for (source, text, start) in [
        (
            "rabbitmq.conf",
            "ssl_options.crl_check = peer",
            "rabbitmq.conf:1: ssl_options.crl_check: Warren does",
        ),
        ("rabbitmq.conf", "default_pass = encrypted:abc", "rabbitmq.conf:1: default_pass: Warren cannot"),
        (
            "rabbitmq.conf",
            "default_permissions.read = (",
            "rabbitmq.conf:1: default_permissions_read: invalid",
        ),
        ("rabbitmq.conf", "default_user = $(NOBODY)", "rabbitmq.conf:1: default_user: the variable NOBODY"),
        ("rabbitmq.conf", "cluster_name = $(cluster_name)", "rabbitmq.conf:1: cluster_name: more than 64"),
        ("rabbitmq.conf", "include rabbitmq.conf\ninclude *.conf", "rabbitmq.conf: more than 256 files"),
        (
            "rabbitmq.conf",
            "cluster_formation.peer_discovery_backend = consul",
            "rabbitmq.conf:1: cluster_formation",
        ),
        ("rabbitmq.conf", "include a/*/b.conf", "rabbitmq.conf:1: include: Warren supports only"),
        ("rabbitmq.conf", "include {a,b}.conf", "rabbitmq.conf:1: include: Warren supports only"),
        ("RABBITMQ_CONFIG_FILES", "/nowhere/[0-9]*.conf", "RABBITMQ_CONFIG_FILES: Warren supports only"),
        (
            "rabbitmq.conf",
            "cluster_formation.classic_config.nodes.1 = rabbit@box\ncluster_formation.classic_config.nodes.2 = a@b",
            "rabbitmq.conf:2: cluster_formation.classic_config.nodes.2: the cluster has no secret",
        ),
        ("conf.d/a.conf", "loopback_user.ann = true", "conf.d/a.conf:1: loopback_user.ann: unknown key"),
        (
            "advanced.config",
            "[{rabbit, [{tcp_listen_options, [{ip, {127,0,0,1}}]}]}].",
            "advanced.config:1: tcp_",
        ),
        (
            "advanced.config",
            "[{rabbit, [{ssl_options, [{verify_fun, fun m:f/3}]}]}].",
            "advanced.config:1: ssl_",
        ),
        ("advanced.config", "[\"other.config\"].", "advanced.config:1: expected the form"),
        ("enabled_plugins", "[a,\nrabbitmq_trust_store].", "enabled_plugins:2: rabbitmq_trust_store: Warren"),
        ("rabbitmq-env.conf", "NODE_IP_ADDRESS=$(hostname -i)", "rabbitmq-env.conf:1: NODE_IP_ADDRESS: only"),
        ("RABBITMQ_SSL_CERTFILE", "/cert.pem", "RABBITMQ_SSL_CERTFILE: "),
        ("RABBITMQ_SERVER_ERL_ARGS", "+P 9 -proto_dist inet_tls", "RABBITMQ_SERVER_ERL_ARGS: proto_dist: "),
    ] {
        let errors = Image::new(&[(source, text)]).errors();
        assert!(errors.len() == 1 && errors[0].starts_with(start), "{text}: {errors:?}");
    }
}

#[test]
fn only_the_keys_that_the_operator_lists_are_waived() {
    let mut image = conf("credential_validator.min_length = 9\nvhost_max = 1");
    image.add(&[("WARREN_IGNORE_RABBITMQ_KEYS", "credential_validator,vhost")]);
    let errors = image.errors();
    assert!(errors.len() == 1 && errors[0].starts_with("rabbitmq.conf:2: vhost_max"), "{errors:?}");
}

#[test]
fn sources_are_merged_key_by_key_in_rabbitmqs_order() {
    let mut image = Image::new(&[
        ("rabbitmq-env.conf", "NODE_IP_ADDRESS=127.0.0.1\nNODE_PORT=1\nNODENAME=bunny"),
        ("RABBITMQ_NODE_PORT", "2"),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "+S 2 -rabbit heartbeat 1 frame_max 5000"),
    ]);
    image.assert_settings(&["amqp_listen = [127.0.0.1:2]", "node_name = bunny@box", "heartbeat_s = 1"]);
    image.add(&[
        ("rabbitmq.conf", "listeners.tcp.a = 3\nmanagement.tcp.ip = 127.0.0.1\ninclude more.inc"),
        ("more.inc", "heartbeat = $(<value)"),
        ("value", "2\n"),
        ("conf.d/1.conf", "listeners.tcp.b = 4\nmanagement.tcp.port = 5"),
    ]);
    image.assert_settings(&[
        "amqp_listen = [[::]:3, [::]:4]",
        "http_listen = 127.0.0.1:5",
        "heartbeat_s = 2",
    ]);
    image.add(&[("advanced.config", "[{rabbit, [{tcp_listeners, [6]}]}].")]);
    image.assert_settings(&["amqp_listen = [[::]:6]", "frame_max_bytes = 5000"]);
}

#[test]
fn rabbitmq_env_conf_can_move_every_file() {
    let mut image = Image::new(&[
        ("rabbitmq.conf", "heartbeat = 1"),
        ("main.conf", "listeners.tcp.1 = 127.0.0.1:1"),
        ("more/users", "loopback_users.ann = true"),
        ("more/README", "Not a configuration file"),
        ("plugins", "[]."),
    ]);
    let plugins_file = |image: &Image| crate::enabled_plugins_file(&image.variables).unwrap().unwrap();
    assert_eq!(plugins_file(&image), Path::new(&image.path("enabled_plugins")));
    let [main, more, plugins] = ["main", "more", "plugins"].map(|name| image.path(name));
    let moved = format!("CONFIG_FILE={main}\nCONFIG_FILES={more}\nENABLED_PLUGINS_FILE={plugins}");
    image.add(&[("rabbitmq-env.conf", &moved)]);
    image.assert_settings(&[
        "amqp_listen = [127.0.0.1:1]",
        "loopback_users = [ann]",
        "http_listen = none",
        "heartbeat_s = 60",
    ]);
    assert_eq!(plugins_file(&image), Path::new(&plugins));

    image.add(&[("RABBITMQ_CONFIG_FILE", &image.path("rabbitmq.conf"))]);
    image.assert_settings(&["heartbeat_s = 1"]);
    assert!(image.load().warnings[0].contains("rabbitmq-env.conf:1: ignoring CONFIG_FILE"));
}

#[test]
fn the_image_sets_no_variable_that_rabbitmq_env_conf_can_set() {
    let dockerfile = fs::read_to_string("../../deploy/docker/Dockerfile").unwrap();
    let variables: Vec<&str> = dockerfile.lines().filter(|line| line.starts_with("ENV ")).collect();
    assert_eq!(variables, ["ENV RABBITMQ_CONF_ENV_FILE=/etc/rabbitmq/rabbitmq-env.conf"]);
}

#[test]
fn a_file_in_the_old_format_does_not_override_an_explicitly_named_one() {
    let mut image = conf("heartbeat = 1");
    image.add(&[("rabbitmq.config", "[{rabbit, [{loopback_users, []}]}].")]);
    image.assert_settings(&["heartbeat_s = 1", "guest_loopback_only = false"]);
    image.add(&[("RABBITMQ_CONFIG_FILE", &image.path("rabbitmq.conf"))]);
    image.assert_settings(&["heartbeat_s = 1", "guest_loopback_only = true"]);
}

#[test]
fn variables_without_the_prefix_apply_only_together_with_rabbitmqs_files() {
    let mut image =
        Image::new(&[("NODE_IP_ADDRESS", "127.0.0.1"), ("rabbitmq-env.conf", "NODE_IP_ADDRESS=::")]);
    image.assert_settings(&["amqp_listen = [127.0.0.1:5672]"]);
    image.add(&[("rabbitmq-env.conf", "RABBITMQ_NODE_IP_ADDRESS=::1")]);
    image.assert_settings(&["amqp_listen = [[::1]:5672]"]);
    image.variables.remove("RABBITMQ_CONF_ENV_FILE");
    image.assert_settings(&["amqp_listen = [[::]:5672]"]);
}

#[test]
fn the_list_of_plugins_opens_and_closes_listeners() {
    let mut image = conf("mqtt.listeners.tcp.1 = 1");
    image.assert_settings(&[
        "mqtt_listen = [[::]:1]",
        "http_listen = [::]:15672",
        "http_websocket_protocols = [amqp, mqtt, stomp]",
    ]);
    image.add(&[("enabled_plugins", "% rabbitmq_mqtt\n[rabbitmq_web_stomp, 'rabbitmq_shovel_management'].")]);
    image.assert_settings(&[
        "mqtt_listen = []",
        "stomp_listen = [[::]:61613]",
        "web_stomp_listen = [[::]:15674]",
        "http_listen = [::]:15672",
        "metrics_listen = none",
        "http_websocket_protocols = []",
    ]);
    image.add(&[("RABBITMQ_ENABLED_PLUGINS", "rabbitmq_mqtt")]);
    image.assert_settings(&["mqtt_listen = [[::]:1]", "stomp_listen = []", "http_listen = none"]);
}

#[test]
fn a_node_with_its_own_port_and_a_missing_list_of_plugins_opens_no_default_port() {
    let mut image = conf("mqtt.listeners.tcp.1 = 1");
    image.add(&[("RABBITMQ_ENABLED_PLUGINS_FILE", &image.path("missing"))]);
    image.assert_settings(&["http_listen = [::]:15672"]);
    image.add(&[("RABBITMQ_NODE_PORT", "5673")]);
    image.assert_settings(&["http_listen = none", "metrics_listen = none", "mqtt_listen = [[::]:1]"]);
    assert!(crate::default_plugins(&image.variables).is_empty());
}

#[test]
fn an_empty_rabbitmq_variable_counts_as_unset() {
    let mut image = conf("default_user = ann\ndefault_pass = secret");
    image.add(&[
        ("RABBITMQ_DEFAULT_USER", ""),
        ("RABBITMQ_DEFAULT_PASS", ""),
        ("RABBITMQ_DEFAULT_PASS_FILE", ""),
    ]);
    image.assert_settings(&["default_user = ann"]);
}

#[test]
fn relaxed_checks_are_read_from_both_formats() {
    let conf = "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true";
    let terms = "[{rabbit, [{quorum_relaxed_checks_on_redeclaration, true}]}].";
    for image in [Image::new(&[("rabbitmq.conf", conf)]), advanced(terms)] {
        assert!(image.load().config.broker.relaxed_checks_on_redeclaration);
    }
}

#[test]
fn interceptors_are_read_from_all_formats() {
    use warren_types::HeaderInterceptor::{IfAbsent, Overwrite};
    let conf = "message_interceptors.incoming.set_header_timestamp.overwrite = false\n\
                message_interceptors.incoming.set_header_routing_node.overwrite = true";
    let old = "[{rabbit, [{incoming_message_interceptors, [{set_header_timestamp, false}, {set_header_routing_node, true}]}]}].";
    let new =
        "[{rabbit, [{message_interceptors, [{rabbit_msg_interceptor_routing_node, #{overwrite => true}},
               {rabbit_msg_interceptor_timestamp, #{incoming => true, overwrite => false}}]}]}].";
    for image in [Image::new(&[("rabbitmq.conf", conf)]), advanced(old), advanced(new)] {
        let loaded = image.load();
        let broker = &loaded.config.broker;
        assert_eq!((broker.set_header_timestamp, broker.set_header_routing_node), (IfAbsent, Overwrite));
        assert!(
            !loaded.warnings.iter().any(|warning| warning.contains("interceptor")),
            "{:?}",
            loaded.warnings
        );
    }
}

#[test]
fn an_ignored_key_that_clients_notice_gets_a_warning_with_its_effect() {
    for (line, is_noticed) in [
        ("message_interceptors.outgoing.timestamp.enabled = true", true),
        ("quorum_queue.member_placement_tag = az", true),
        ("deprecated_features.permit.global_qos = false", true),
        ("deprecated_features.permit.global_qos = true", false),
        ("exchange_types.local_random.enabled = false", true),
        ("quorum_queue.initial_cluster_size = 5", true),
        ("quorum_queue.initial_cluster_size = 3", false),
        ("management.cors.allow_origins.1 = https://example.org", true),
        ("log.exchange = true", true),
    ] {
        let warnings = Image::new(&[("rabbitmq.conf", line)]).load().warnings;
        let has_advice = warnings.iter().any(|warning| warning.contains("is not supported, so"));
        assert_eq!(has_advice, is_noticed, "{line}: {warnings:?}");
    }
}

#[test]
fn static_shovels_get_a_warning_with_a_remedy() {
    let warnings = advanced("[{rabbitmq_shovel, [{shovels, [{mine, [{queue, <<>>}]}]}]}].").load().warnings;
    assert!(warnings[0].ends_with("define them as dynamic shovels"), "{warnings:?}");
}

#[test]
fn peer_discovery_becomes_seeds() {
    let backend = "cluster_formation.peer_discovery_backend";
    let mut image = conf(&format!("{backend} = k8s\ncluster_formation.k8s.host = api"));
    assert!(image.errors()[0].contains("\"box\" is not the DNS name of a StatefulSet's pod"));
    image.add(&[("RABBITMQ_NODENAME", "rabbit@mq-server-2.nodes.shop")]);
    image.assert_settings(&[
        "seeds = [mq-server-0.nodes.shop:25672]",
        "cluster_advertise = mq-server-2.nodes.shop:25672",
    ]);
    conf(&format!(
        "{backend} = rabbit_peer_discovery_dns\ncluster_formation.dns.hostname = mq\n\
         cluster_formation.target_cluster_size_hint = 3"
    ))
    .assert_settings(&["seeds_dns = mq:25672", "expect = 3"]);
}

#[test]
fn the_cookie_and_the_distribution_port_apply_only_to_a_node_that_was_created_with_them() {
    let nodes = "cluster_formation.classic_config.nodes.1 = rabbit@one";
    let sources = [("rabbitmq.conf", nodes), (COOKIE_FILE, "short\n"), ("RABBITMQ_DIST_PORT", "25673")];
    let adopted = ["cluster_secret = ***", "cluster_listen = [::]:25673", "seeds = [one:25673]"];
    let mut new = Image::new(&sources);
    new.start();
    new.assert_settings(&adopted);
    let from_variable = Image::new(&[("RABBITMQ_ERLANG_COOKIE", "short")]).load().config.broker;
    assert_eq!(new.load().config.broker.cluster_credentials, from_variable.cluster_credentials);

    let mut member = Image::new(&[]);
    member.start();
    member.add(&sources);
    member.start();
    let kept = ["cluster_secret = ", "cluster_listen = 0.0.0.0:25672", "seeds = [one:25672]"];
    member.assert_settings(&kept);
    let warnings = member.load().warnings;
    assert_eq!(warnings.iter().filter(|warning| warning.contains("was created without it")).count(), 2);
    member.add(&[("rabbitmq-env.conf", "ERLANG_COOKIE=short")]);
    member.assert_settings(&kept);

    // A member whose cookie file has disappeared must not come back without authentication.
    fs::remove_file(new.path(COOKIE_FILE)).unwrap();
    assert!(new.errors()[0].contains("the cluster has no secret"));
    new.add(&[("WARREN_CLUSTER_INSECURE", "true")]);
    new.assert_settings(&["seeds = [one:25673]"]);
}

#[test]
fn a_single_node_without_a_cookie_keeps_the_cluster_port_on_loopback() {
    for (text, expected) in [
        ("distribution.listener.port_range.min = 25673", "cluster_listen = 127.0.0.1:25673"),
        ("distribution.listener.interface = 10.0.0.1", "cluster_listen = 127.0.0.1:25672"),
        ("cluster_formation.classic_config.nodes.1 = rabbit@box", "cluster_listen = 127.0.0.1:25672"),
    ] {
        let image = Image::new(&[("rabbitmq.conf", text)]);
        image.assert_settings(&[expected]);
        image.start();
        image.assert_settings(&[expected]);
    }
}
