mod cluster_port;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::*;
use crate::MemoryWatermark;

const HOST: &str = "rabbit-hole";

/// The variables, flags and optional TOML file of one test.
#[derive(Default)]
struct Fixture {
    variables: BTreeMap<String, String>,
    flags: Flags,
    file: Option<String>,
}

impl Fixture {
    fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.to_owned(), value.to_owned());
        self
    }

    fn flag(mut self, key: &'static str, values: &[&str]) -> Self {
        self.flags.insert(key, values.iter().map(|value| (*value).to_owned()).collect());
        self
    }

    fn file(mut self, text: &str) -> Self {
        self.file = Some(text.to_owned());
        self
    }

    fn load(&self) -> LoadedConfig {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("warren.toml");
        if let Some(text) = &self.file {
            fs::write(&path, text).unwrap();
        }
        load(None, &self.flags, &Environment { variables: &self.variables, default_file: &path }, HOST)
    }

    fn errors(&self) -> Vec<String> {
        let name = |text: String| {
            text.rsplit_once("/warren.toml").map_or(text.clone(), |(_, end)| format!("file{end}"))
        };
        self.load().errors.iter().map(|error| name(error.to_string())).collect()
    }
}

#[test]
fn the_announced_version_must_be_a_rabbitmq_version() {
    let announced = |fixture: Fixture| fixture.load().config.gateway.announced_version;
    assert_eq!(announced(Fixture::default()), warren_types::RABBITMQ_VERSION);
    assert_eq!(announced(Fixture::default().file("announced_version = \"3.13.7\"\n")), "3.13.7");
    assert_eq!(announced(Fixture::default().variable("WARREN_ANNOUNCED_VERSION", "4.0.9")), "4.0.9");
    for wrong in [
        "",
        "3.13",
        "4",
        "v3.13.7",
        "3.13.x",
        "3.13.7.1",
        "3.13.-7",
        "3.013.7",
        "5.0.0",
        "2.8.7",
        "99999.1.1",
    ] {
        let errors = Fixture::default().flag("announced_version", &[wrong]).errors();
        assert_eq!(errors.len(), 1, "{wrong}");
        assert!(errors[0].starts_with("--announced-version: announced_version: "), "{errors:?}");
    }
}

#[test]
fn files_with_a_bom_crlf_or_utf16_are_read() {
    let text = "\u{feff}heartbeat_s = 7\r\nnode_name = \"hase\"\r\n";
    let directory = tempfile::tempdir().unwrap();
    let (file, secret) = (directory.path().join("wide.toml"), directory.path().join("password"));
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    fs::write(&file, wide(text)).unwrap();
    fs::write(&secret, wide("\u{feff}pässword\r\n")).unwrap();
    let fixture = Fixture::default().variable("WARREN_DEFAULT_PASSWORD_FILE", secret.to_str().unwrap());
    let process = Environment { variables: &fixture.variables, default_file: Path::new("/nowhere") };
    let from_wide = load(Some(&file), &Flags::default(), &process, HOST);
    for loaded in [from_wide, fixture.file(text).load()] {
        assert_eq!(loaded.errors, []);
        let (config, gateway) = (loaded.config.broker, loaded.config.gateway);
        assert_eq!((gateway.heartbeat_s, config.node_name.as_str()), (7, "hase"));
        assert_eq!(config.default_password, "pässword");
    }
}

#[test]
fn the_defaults_configure_a_single_node() {
    let loaded = Fixture::default().load();
    assert_eq!(loaded.errors, []);
    assert_eq!(loaded.file, None);
    let config = loaded.config.broker;
    assert_eq!(config.node_name, "warren@rabbit-hole");
    assert_eq!(loaded.config.gateway.amqp_listen, ["[::]:5672".parse().unwrap()]);
    assert_eq!(config.cluster_advertise, "rabbit-hole:25672");
    assert_eq!((config.seeds.len(), config.expect, config.shards, config.replication_factor), (0, 1, 16, 3));
    assert_eq!((config.default_user.as_str(), config.guest_loopback_only), ("guest", true));
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = Fixture::default().file("heartbeat_s = 1\nchannel_max = 1\nshards = 1\n");
    let variables = file.variable("WARREN_CHANNEL_MAX", "2").variable("WARREN_SHARDS", "2");
    let all = variables.flag("shards", &["3"]);
    let loaded = all.load();
    assert_eq!(loaded.errors, []);
    let (config, gateway) = (loaded.config.broker, loaded.config.gateway);
    assert_eq!((gateway.heartbeat_s, gateway.channel_max, config.shards), (1, 2, 3));
    assert_eq!(config.replication_factor, 3);
    for line in ["heartbeat_s = 1  # ", "channel_max = 2  # WARREN_CHANNEL_MAX", "shards = 3  # --shards"] {
        assert!(loaded.printed.contains(line), "{line} in\n{}", loaded.printed);
    }
    assert!(loaded.printed.contains("warren.toml:1"), "{}", loaded.printed);
    assert!(loaded.printed.contains("replication_factor = 3  # default"), "{}", loaded.printed);
}

#[test]
fn lists_accept_arrays_commas_and_repeated_flags() {
    let expected = vec!["a:1".to_owned(), "b:2".to_owned()];
    for fixture in [
        Fixture::default().flag("seeds", &["a:1", "b:2"]),
        Fixture::default().file("seeds = [\"a:1\", \"b:2\"]"),
        Fixture::default().file("seeds = \"a:1, b:2\""),
        Fixture::default().variable("WARREN_SEEDS", "b:2,a:1,"),
        Fixture::default().flag("seeds", &["a:1,b:2,a:1"]),
    ] {
        let loaded = fixture.flag("cluster_insecure", &["true"]).load();
        assert_eq!(
            (loaded.errors, loaded.config.broker.seeds, loaded.config.broker.expect),
            (vec![], expected.clone(), 2)
        );
    }
}

#[test]
fn every_error_is_reported_with_its_source() {
    let fixture = Fixture::default()
        .file(
            "data_dir = \"\"\nframe_max = 4096\n\nheartbeat_s = \"often\"\nshards = [1]\nlog_format = \
             \"jsn\"\n",
        )
        .variable("WARREN_CHANNEL_MAX", "70000")
        .flag("amqp_listen", &["nowhere", "127.0.0.1:5672"])
        .flag("log_level", &["loud"]);
    assert_eq!(
        fixture.errors(),
        [
            "file:2: unknown key \"frame_max\"; did you mean \"frame_max_bytes\"?",
            "file:5: shards: expected a string, number or boolean, found array",
            "--amqp-listen: amqp_listen: \"nowhere\" is not a valid ADDRESS:PORT",
            "file:1: data_dir: must not be empty",
            "file:4: heartbeat_s: \"often\" is not a non-negative integer",
            "WARREN_CHANNEL_MAX: channel_max: 70000 is out of range (1 to 65535)",
            "file:6: log_format: \"jsn\" is not one of text, json; did you mean \"json\"?",
            "--log-level: log_level: \"loud\" is not one of error, warn, info, debug, trace",
        ]
    );
}

#[test]
fn contradictory_settings_are_rejected() {
    assert_eq!(
        Fixture::default().flag("expect", &["3"]).errors(),
        ["--expect: expect: more than one node is expected, but seeds is empty; list the nodes' addresses \
             in seeds"]
    );
    assert_eq!(
        Fixture::default().flag("http_listen", &["127.0.0.1:5672"]).errors(),
        ["two listeners share port 5672"]
    );
    for key in ["amqps_listen", "https_listen"] {
        let flag = key.replace('_', "-");
        assert_eq!(
            Fixture::default().flag(key, &[":5671"]).errors(),
            [format!("--{flag}: {key}: requires tls_cert and tls_key")]
        );
    }
    assert_eq!(
        Fixture::default()
            .flag("amqps_listen", &[":5671"])
            .flag("tls_cert", &["/nowhere/cert.pem"])
            .flag("tls_key", &["/nowhere/key.pem"])
            .flag("tls_fail_if_no_peer_cert", &["true"])
            .errors(),
        [
            "--tls-fail-if-no-peer-cert: tls_fail_if_no_peer_cert: requires tls_verify_peer = true",
            "--tls-cert: tls_cert: /nowhere/cert.pem: No such file or directory (os error 2)",
        ]
    );
    assert_eq!(
        Fixture::default().flag("tls_verify_peer", &["true"]).errors(),
        ["--tls-verify-peer: tls_verify_peer: requires tls_ca, the CA of the client certificates"]
    );
}

#[test]
fn invalid_toml_and_a_missing_file_are_errors() {
    let broken = Fixture::default().file("shards = 2\nheartbeat_s =\n");
    let errors = broken.errors();
    assert!(errors.iter().any(|text| text.starts_with("file:2: invalid TOML: ")), "{errors:?}");
    let process =
        Environment { variables: &BTreeMap::new(), default_file: Path::new("/nowhere/warren.toml") };
    let loaded = load(Some(Path::new("/nowhere/at-all.toml")), &Flags::new(), &process, HOST);
    assert!(
        loaded.errors[0].to_string().starts_with("failed to read /nowhere/at-all.toml: "),
        "{:?}",
        loaded.errors
    );
}

#[test]
fn warrens_default_user_variables_override_rabbitmqs() {
    let theirs = Fixture::default()
        .variable("RABBITMQ_DEFAULT_USER", "ann")
        .variable("RABBITMQ_DEFAULT_PASS", "secret");
    let config = theirs.load().config.broker;
    assert_eq!((config.default_user.as_str(), config.default_password.as_str()), ("ann", "secret"));
    let both = theirs.variable("WARREN_DEFAULT_USER", "bob");
    assert_eq!(both.load().config.broker.default_user, "bob");
}

#[test]
fn a_custom_default_user_needs_a_password_on_a_new_node() {
    let directory = tempfile::tempdir().unwrap();
    for variable in ["WARREN_DEFAULT_USER", "RABBITMQ_DEFAULT_USER"] {
        let fixture = || {
            let fixture = Fixture::default().variable(variable, "admin");
            fixture.variable("WARREN_DATA_DIR", directory.path().to_str().unwrap())
        };
        let errors = fixture().errors();
        assert!(errors[0].starts_with(&format!("{variable}: default_user: \"admin\" needs a password")));
        assert_eq!(fixture().variable("RABBITMQ_DEFAULT_PASS", "secret").errors(), [""; 0]);
        fs::write(directory.path().join("store-made"), "").unwrap();
        let loaded = fixture().load();
        assert_eq!(loaded.errors, []);
        assert!(loaded.warnings[0].contains("`warren users set admin"), "{:?}", loaded.warnings);
        fs::remove_file(directory.path().join("store-made")).unwrap();
    }
    assert_eq!(Fixture::default().flag("default_user", &["guest"]).errors(), [""; 0]);
}

#[test]
fn a_password_is_read_from_a_file_and_never_printed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    fs::write(&path, "hunter2\n").unwrap();
    let fixture = Fixture::default().variable("WARREN_DEFAULT_PASSWORD_FILE", path.to_str().unwrap());
    let loaded = fixture.load();
    assert_eq!(loaded.config.broker.default_password, "hunter2");
    assert!(!loaded.printed.contains("hunter2"), "{}", loaded.printed);
    assert!(
        loaded.printed.contains("default_password = \"***\"  # WARREN_DEFAULT_PASSWORD_FILE"),
        "{}",
        loaded.printed
    );
}

#[test]
fn the_printed_configuration_can_be_read_back() {
    let fixture = Fixture::default().flag("seeds", &["a:1,[::1]:2,c:3"]).flag("http_listen", &["none"]);
    let first = fixture.flag("cluster_insecure", &["true"]).flag("replication_factor", &["5"]).load();
    let again = Fixture::default().file(&first.printed.replace("\"***\"", "\"guest\"")).load();
    assert_eq!(again.errors, []);
    assert_eq!(format!("{:?}", again.config), format!("{:?}", first.config));
}

#[test]
fn only_an_unknown_variable_that_resembles_a_setting_causes_a_warning() {
    let loaded = Fixture::default()
        .variable("WARREN_HEARTBEATS", "5")
        .variable("WARREN_PORT_5672_TCP_ADDR", "10.0.0.1")
        .variable("WARREN_TEST_PORTS", "1-2")
        .variable("WARREN_CACHE", "/home/ann/.cache/warren")
        .variable("WARREN_BIN", "target/debug/warren")
        .load();
    assert_eq!(loaded.errors, []);
    assert_eq!(
        loaded.warnings,
        ["ignoring the unknown variable WARREN_HEARTBEATS; did you mean WARREN_HEARTBEAT_S?"]
    );
}

#[test]
fn a_peer_address_needs_a_host_and_a_port() {
    for (text, right) in [
        ("warren-0.warren-nodes:25672", true),
        ("[fe80::1]:25672", true),
        ("fe80::1:25672", false),
        ("host", false),
        ("host:0", false),
        ("host:70000", false),
        (":25672", false),
        ("ho st:1", false),
    ] {
        let fixture = Fixture::default().flag("cluster_insecure", &["true"]);
        let errors = fixture.flag("seeds", &[text]).load().errors;
        assert_eq!(errors.is_empty(), right, "{text}: {errors:?}");
    }
}

#[test]
fn every_setting_is_read_and_has_its_documented_default() {
    let loaded = Fixture::default().load();
    let mut fixture = Fixture::default();
    for setting in SETTINGS {
        let line = format!("{} = ", setting.key);
        assert!(
            loaded.printed.lines().any(|printed| printed.starts_with(&line)),
            "{} is never read",
            setting.key
        );
        // An explicit `cluster_listen` opens the port even without authentication, and an explicit
        // `replication_factor` is compared with the cluster's.
        let has_effect = ["cluster_listen", "replication_factor"].contains(&setting.key);
        if let Some(default) = setting.default.filter(|_| !has_effect) {
            fixture = fixture.variable(&setting.variable(), default);
        }
    }
    // The default of `bootstrap_wait_ms` depends on whether any cluster setting is given.
    let spelled_out = fixture.variable("WARREN_BOOTSTRAP_WAIT_MS", "0").load();
    assert_eq!(spelled_out.errors, []);
    assert_eq!(format!("{:?}", spelled_out.config), format!("{:?}", loaded.config));
}

#[test]
fn sizes_and_fractions_are_parsed_as_in_rabbitmq() {
    for (text, bytes) in [
        ("0", Some(0)),
        ("50MB", Some(50_000_000)),
        ("50mb", Some(50_000_000)),
        ("2GiB", Some(2 << 30)),
        ("1 k", Some(1000)),
        ("1_000", Some(1000)),
        ("", None),
        ("MB", None),
        ("5 potatoes", None),
        ("-1", None),
        ("99999999999TiB", None),
    ] {
        let loaded = Fixture::default().flag("disk_free_limit", &[text]).load();
        assert_eq!(loaded.errors.is_empty(), bytes.is_some(), "{text}: {:?}", loaded.errors);
        if let Some(bytes) = bytes {
            assert_eq!(loaded.config.broker.disk_free_limit_bytes, bytes, "{text}");
        }
    }
    for (text, watermark) in [
        ("0.4", Some(MemoryWatermark::Percent(40))),
        ("1", Some(MemoryWatermark::Percent(100))),
        ("0", Some(MemoryWatermark::Percent(0))),
        ("0.001", Some(MemoryWatermark::Percent(1))),
        ("2GB", Some(MemoryWatermark::Bytes(2_000_000_000))),
        ("1.5", None),
        ("nan", None),
        ("lots", None),
    ] {
        let loaded = Fixture::default().variable("RABBITMQ_VM_MEMORY_HIGH_WATERMARK", text).load();
        assert_eq!(loaded.errors.is_empty(), watermark.is_some(), "{text}: {:?}", loaded.errors);
        if let Some(watermark) = watermark {
            assert_eq!(loaded.config.broker.memory_high_watermark, watermark, "{text}");
        }
    }
    let from_toml = Fixture::default().file("memory_high_watermark = 0.4").load();
    assert_eq!(from_toml.config.broker.memory_high_watermark, MemoryWatermark::Percent(40));
}

#[test]
fn warrens_own_file_overrides_rabbitmqs_files() {
    let directory = tempfile::tempdir().unwrap();
    let more = directory.path().join("conf.d");
    fs::create_dir(&more).unwrap();
    let file = directory.path().join("rabbitmq.conf");
    fs::write(&file, "\u{feff}heartbeat = 30\r\nframe_max = 65536\r\nnet_ticktime = 9\r\n").unwrap();
    fs::write(more.join("20-b.conf"), "channel_max = 20\n").unwrap();
    fs::write(more.join("10-a.conf"), "channel_max = 10\nheartbeat = 20\n").unwrap();
    fs::write(more.join("90-c.txt"), "nonsense").unwrap();
    // RabbitMQ also accepts the name without its extension.
    let fixture = Fixture::default()
        .variable("RABBITMQ_CONFIG_FILE", directory.path().join("rabbitmq").to_str().unwrap())
        .variable("RABBITMQ_CONFIG_FILES", more.to_str().unwrap())
        .file("frame_max_bytes = 100000\n");
    let loaded = fixture.load();
    assert_eq!(loaded.errors, []);
    let gateway = loaded.config.gateway;
    assert_eq!((gateway.heartbeat_s, gateway.frame_max_bytes, gateway.channel_max), (20, 100_000, 20));
    assert!(loaded.warnings.iter().any(|warning| warning.ends_with("no effect on Warren: net_ticktime")));

    let named = load(
        Some(&file),
        &Flags::default(),
        &Environment { variables: &BTreeMap::new(), default_file: Path::new("/nowhere") },
        HOST,
    );
    // The `conf.d` beside the named file counts too, and overrides its heartbeat.
    let gateway = named.config.gateway;
    assert_eq!((named.errors, gateway.frame_max_bytes, gateway.heartbeat_s), (Vec::new(), 65_536, 20));
    fs::write(&file, "heartbeat = soon\n").unwrap();
    let errors = fixture.load().errors;
    assert_eq!(errors.len(), 0, "a later file overrides the invalid value: {errors:?}");
}
