//! Fuzzes the parsers of the command-line tools.

use warren_cli::admin::config_file;
use warren_cli::backup_stream::{Header, Reader, Writer};
use warren_cli::standby_syntax::{PrimaryUrl, parse_duration};

use crate::mutate::Rng;

/// Returns a `rabbitmqadmin.conf` in each of its formats.
#[must_use]
pub fn admin_config_seeds() -> Vec<Vec<u8>> {
    [
        "; INI\n[default]\nssl = True\npassword: 5%%\nssl_key_file =\n",
        "[east]\nhostname = \"a\" # TOML\nport = 1\n",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}

/// Checks that an error names a line of the file.
pub fn admin_config(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    if let Err(line) = config_file::parse(&text) {
        assert!((1..=text.lines().count()).contains(&line), "{line}");
    }
}

/// Returns seeds for the `PRIMARY` and `--max-lag` arguments of `warren standby`.
#[must_use]
pub fn standby_seeds() -> Vec<Vec<u8>> {
    ["https://admin:p%40ss@east.example:15671", "http://admin@[::1]:15672/prefix/", "1500ms", "4294967295h"]
        .map(|text| text.as_bytes().to_vec())
        .to_vec()
}

/// Checks that the address, which error messages show, never keeps a part of the login, and that a duration is positive.
pub fn standby(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    assert!(!parse_duration(&text).is_ok_and(|duration| duration.is_zero()));
    let Ok(url) = PrimaryUrl::parse(&text) else { return };
    assert!(!url.address.contains('@') && !url.user.contains(':'), "{}", url.address);
    let again = PrimaryUrl::parse(&url.address.replacen("://", "://user@", 1));
    assert_eq!(again.map(|again| (again.is_exposed(), again.address)), Ok((url.is_exposed(), url.address)));
}

/// Returns the output of `warren backup -` for a cluster with two shards.
#[must_use]
pub fn backup_stream_seeds() -> Vec<Vec<u8>> {
    let header =
        Header { warren: "1".to_owned(), cluster_name: "c".to_owned(), taken_unix_s: 7, shards: vec![1, 2] };
    let mut bytes = Vec::new();
    let written = Writer::start(&mut bytes, &header, b"catalogue").and_then(|mut writer| {
        [1, 1, 2].into_iter().try_for_each(|shard| writer.part(shard, b"part"))?;
        writer.finish()
    });
    assert!(written.is_ok());
    vec![bytes]
}

/// Checks that a backup is accepted exactly if it is unchanged.
pub fn backup_stream(bytes: &[u8], _: &mut Rng) {
    let is_accepted = Reader::open(bytes).is_ok_and(|mut reader| reader.all(|part| part.is_ok()));
    assert_eq!(is_accepted, backup_stream_seeds().iter().any(|seed| seed == bytes));
}
