//! Tests of the address and authentication of the cluster port.

use std::fs;

use super::Fixture;

/// Creates a file with a valid secret, and returns its directory and path.
fn secret_file() -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secret");
    fs::write(&path, "a secret of more than 16 bytes\n").unwrap();
    let path = path.to_str().unwrap().to_owned();
    (directory, path)
}

#[test]
fn an_unauthenticated_cluster_port_is_bound_to_loopback_by_default() {
    let (_directory, file) = secret_file();
    let listen = |fixture: Fixture| {
        let loaded = fixture.load();
        assert_eq!(loaded.errors, []);
        loaded.config.broker.cluster_listen.to_string()
    };
    assert_eq!(listen(Fixture::default()), "127.0.0.1:25672");
    let insecure = || Fixture::default().flag("cluster_insecure", &["true"]);
    assert_eq!(listen(insecure().flag("cluster_listen", &["[::]:1"])), "[::]:1");
    assert_eq!(listen(insecure().flag("seeds", &["[fd00::1]:25672"])), "[::]:25672");
    assert_eq!(listen(Fixture::default().flag("seeds", &["[::1]:25672"])), "[::1]:25672");
    assert_eq!(listen(Fixture::default().flag("cluster_listen", &["127.0.0.5:1"])), "127.0.0.5:1");
    assert_eq!(listen(insecure()), "0.0.0.0:25672");
    assert_eq!(listen(Fixture::default().flag("cluster_secret_file", &[&file])), "[::]:25672");
    let local = Fixture::default().flag("seeds", &["127.0.0.1:25672,localhost:25673,[::1]:25674"]);
    let loaded = local.load();
    assert_eq!(loaded.errors, []);
    assert_eq!(loaded.config.broker.cluster_listen.to_string(), "127.0.0.1:25672");
    assert_eq!(loaded.config.broker.cluster_advertise, "127.0.0.1:25672");
    assert!(loaded.printed.contains("cluster_listen = \"127.0.0.1:25672\""), "{}", loaded.printed);
}

/// Settings without credentials that open the port beyond loopback.
fn open_ports() -> [Fixture; 5] {
    [
        ("seeds", "a:25672,b:25672"),
        ("seeds_dns", "nodes:25672"),
        ("cluster_advertise", "a:25672"),
        ("cluster_listen", "10.0.0.1:25672"),
        ("cluster_listen", "[::]:25672"),
    ]
    .map(|(key, value)| Fixture::default().flag(key, &[value]))
}

#[test]
fn a_new_node_opens_the_port_only_with_credentials_or_a_confirmation() {
    let (_directory, file) = secret_file();
    for open in open_ports() {
        let errors = open.errors();
        assert_eq!(errors.len(), 1, "{errors:?}");
        for step in ["openssl rand", "warren nodes secret", "cluster_insecure", "docs/reference/upgrading.md"]
        {
            assert!(errors[0].contains(step), "{errors:?}");
        }
    }
    for open in open_ports() {
        let insecure = open.flag("cluster_insecure", &["true"]).load();
        assert_eq!((insecure.errors.len(), insecure.warnings.len()), (0, 1));
        assert!(!insecure.config.broker.is_cluster_port_exposed);
    }
    for open in open_ports() {
        assert_eq!(open.flag("cluster_secret_file", &[&file]).errors(), [""; 0]);
    }
}

#[test]
fn only_a_member_that_has_run_starts_with_an_open_port() {
    for (files, errors, warnings) in [
        (&["node-id", "last-start", "store-made"][..], 0, 1),
        (&["node-id", "last-start", "store-made", "generated-secret"], 0, 0),
        // Its secret is missing from the settings.
        (&["node-id", "last-start", "store-made", "port-closed"], 1, 0),
        // Its store is being rebuilt.
        (&["node-id", "last-start", "generated-secret"], 0, 0),
        // Its first start has failed.
        (&["node-id", "last-start"], 1, 0),
        // It was restored from a backup.
        (&["node-id", "store-made"], 1, 0),
        (&["node-id", "last-start", "store-made", "generated-secret", "left-cluster"], 1, 0),
    ] {
        let directory = tempfile::tempdir().unwrap();
        files.iter().for_each(|name| fs::write(directory.path().join(name), "1").unwrap());
        let fixture = Fixture::default().flag("seeds", &["a:25672,b:25672"]);
        let loaded = fixture.flag("data_dir", &[directory.path().to_str().unwrap()]).load();
        assert_eq!((loaded.errors.len(), loaded.warnings.len()), (errors, warnings), "{files:?}");
    }
}

#[test]
fn suggests_advertising_the_fqdn_listed_in_seeds() {
    let fixture = Fixture::default().flag("seeds", &["a.example:1,rabbit-hole.example:1"]);
    let fixture = fixture.flag("cluster_secret", &["a secret of some length"]);
    assert!(fixture.load().warnings[0].ends_with("set cluster_advertise = \"rabbit-hole.example:1\""));
    assert_eq!(fixture.flag("cluster_advertise", &["rabbit-hole:1"]).load().warnings, [""; 0]);
}

#[test]
fn the_cluster_secret_is_validated_and_never_printed() {
    let (_directory, file) = secret_file();
    let from_variable = Fixture::default().variable("WARREN_CLUSTER_SECRET_FILE", &file).load();
    assert_eq!(from_variable.errors, []);
    assert_eq!(
        from_variable.config.broker.cluster_credentials,
        warren_tls::cluster::Credentials::SecretFile(file.clone().into())
    );
    let text = "a secret of some length";
    let loaded = Fixture::default().flag("cluster_secret", &[text]).load();
    assert!(!loaded.printed.contains(text) && !format!("{:?}", loaded.config).contains(text));
    let both = Fixture::default().flag("cluster_secret", &[text]).flag("cluster_secret_file", &[&file]);
    assert_eq!(
        both.errors(),
        ["only one of cluster_secret, cluster_secret_file and cluster_tls_cert may be set"]
    );
    for (key, value, start) in [
        ("cluster_secret", "short", "--cluster-secret: cluster_secret: a secret has 5 bytes"),
        (
            "cluster_secret_file",
            "/nowhere/secret",
            "--cluster-secret-file: cluster_secret_file: /nowhere/secret: ",
        ),
        ("cluster_tls_cert", "/nowhere/cert", "--cluster-tls-cert: cluster_tls_cert: must be set together"),
    ] {
        let errors = Fixture::default().flag(key, &[value]).errors();
        assert!(errors[0].starts_with(start), "{errors:?}");
    }
}
