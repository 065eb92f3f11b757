//! Fuzzes the parsers of RabbitMQ's configuration files.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use std::collections::BTreeMap;

use warren_config::syntax::conf::{self, Statement};
use warren_config::syntax::erlang::{self, Term};
use warren_config::syntax::{VALUE_MAX_BYTES, env_file};

use crate::mutate::Rng;

fn seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Returns seed inputs in the format of `rabbitmq.conf`.
#[must_use]
pub fn conf_seeds() -> Vec<Vec<u8>> {
    seeds(&["# é\r\na.b\\.c = $(D) # e\nf = 'g#'\nh = '''\ni\n'''\ninclude j/*.conf\n"])
}

/// Checks that each statement has its own line, and that each key is one word.
pub fn conf(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    let mut previous = 0;
    for statement in conf::parse(&text) {
        let line = statement.as_ref().map_or_else(|error| error.line, |(line, _)| *line);
        assert!(previous < line && line <= text.split('\n').count(), "line {line}");
        previous = line;
        if let Ok((_, Statement::Assign { key, .. })) = statement {
            assert_eq!(key.split_whitespace().count(), 1, "{key:?}");
        }
    }
}

/// Returns seed inputs that each hold an Erlang term.
#[must_use]
pub fn erlang_seeds() -> Vec<Vec<u8>> {
    seeds(&[
        "% é\n[{rabbit, [{a, [{\"::1\", 5_672}]}, {'b.c', <<\"d\\x41\\n\"/utf8, 1>>}]}].",
        "{-0.5e1, 16#ff, #{a => \"b\" \"c\"}, fun m:f/1, [[[[]]]]}",
    ])
}

/// Checks that a parsed term survives being printed and parsed again.
pub fn erlang(bytes: &[u8], _: &mut Rng) {
    if let Ok(Some(term)) = erlang::parse(&String::from_utf8_lossy(bytes)) {
        let written = term.to_string();
        assert_eq!(erlang::parse(&written).ok().flatten().as_ref().map(Term::to_string), Some(written));
    }
}

/// Returns seed inputs in the format of `rabbitmq-env.conf`.
#[must_use]
pub fn env_file_seeds() -> Vec<Vec<u8>> {
    seeds(&[
        "# é\nulimit -n 1\nexport A='a' B; C=\"$A ${B:-b}\\\n`hostname`\"$(id)\nA=$A$A$A$A\nA=$A$A$A$A\n",
    ])
}

/// Checks that no expansion exceeds the limit.
pub fn env_file(bytes: &[u8], _: &mut Rng) {
    let environment = BTreeMap::from([("A".to_owned(), "a".repeat(VALUE_MAX_BYTES / 8))]);
    let assigned = env_file::parse(&String::from_utf8_lossy(bytes), &environment, "host").unwrap_or_default();
    assert!(
        assigned.values().filter_map(|one| one.value.as_ref()).all(|value| value.len() <= VALUE_MAX_BYTES)
    );
}
