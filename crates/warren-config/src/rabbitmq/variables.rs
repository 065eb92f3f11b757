//! The `RABBITMQ_*` variables, from the environment and from `rabbitmq-env.conf`.

use std::collections::BTreeMap;
use std::path::Path;

use super::keys::Entry;
use super::plugin_list::PluginList;
use super::terms;
use super::translation::Translation;
use crate::origin::{ConfigError, Origin};
use crate::plugins::BUILT_IN_PLUGINS;
use crate::syntax::{env_file, erlang};

const PREFIX: &str = "RABBITMQ_";

/// The variables that Warren uses. The others name RabbitMQ's logs and plugins, or tune the Erlang VM.
const SUPPORTED_VARIABLES: &[&str] = &[
    "ADVANCED_CONFIG_FILE",
    "CONFIG_FILE",
    "CONFIG_FILES",
    "DEFAULT_PASS",
    "DEFAULT_USER",
    "DEFAULT_VHOST",
    "DIST_PORT",
    "ENABLED_PLUGINS",
    "ENABLED_PLUGINS_FILE",
    "ERLANG_COOKIE",
    "MNESIA_BASE",
    "MNESIA_DIR",
    "NODENAME",
    "NODE_IP_ADDRESS",
    "NODE_PORT",
    "QUORUM_DIR",
    "SERVER_ADDITIONAL_ERL_ARGS",
    "SERVER_ERL_ARGS",
    "SERVER_START_ARGS",
    "STREAM_DIR",
];

/// The key for an Erlang cookie that does not come from the `RABBITMQ_ERLANG_COOKIE` environment variable.
/// Such a cookie applies only to new nodes, because earlier releases read only that variable.
pub(super) const SETCOOKIE: &str = "-setcookie";

/// Adds the variables of the environment. They take precedence over those of `rabbitmq-env.conf`.
pub(super) fn read_environment(translation: &mut Translation, environment: &BTreeMap<String, String>) {
    for (name, value) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(short) = name.strip_prefix(PREFIX) else { continue };
        let origin = Origin::Variable(name.clone());
        if SUPPORTED_VARIABLES.contains(&short) || super::tls_variables::is_tls_variable(name) {
            translation.variables.set(name, value, origin);
        } else if short == "PASSWORD" && !environment.contains_key("RABBITMQ_DEFAULT_PASS") {
            translation.warnings.push(format!(
                "ignoring {name}, a variable of Bitnami's image; set RABBITMQ_DEFAULT_USER and RABBITMQ_DEFAULT_PASS"
            ));
        }
    }
}

/// Adds the environment variables that omit the prefix, such as `NODE_IP_ADDRESS`, which RabbitMQ also accepts.
/// `NODENAME` is left out: it restricts nothing, and would rename an existing node.
pub(super) fn read_unprefixed(translation: &mut Translation, environment: &BTreeMap<String, String>) {
    for short in SUPPORTED_VARIABLES.iter().filter(|short| **short != "NODENAME") {
        if let Some(value) = environment.get(*short).filter(|value| !value.is_empty())
            && translation.variables.get(&format!("{PREFIX}{short}")).is_none()
        {
            translation.variables.set(fallback_key(short), value, Origin::Variable((*short).to_owned()));
        }
    }
}

/// Returns the key under which a variable is stored if it does not come from a `RABBITMQ_*` environment
/// variable.
fn fallback_key(short: &str) -> String {
    if short == "ERLANG_COOKIE" { SETCOOKIE.to_owned() } else { format!("{PREFIX}{short}") }
}

/// Adds the variables of `rabbitmq-env.conf` that the environment does not set. The file may omit their prefix.
pub(super) fn read_file(
    translation: &mut Translation,
    (path, text): (&Path, &str),
    environment: &BTreeMap<String, String>,
    host_name: &str,
) {
    let origin_at = |line| Origin::File { path: path.to_owned(), line };
    let assigned = match env_file::parse(text, environment, host_name) {
        Ok(assigned) => assigned,
        Err(error) => return translation.error(origin_at(error.line), error.reason),
    };
    for short in SUPPORTED_VARIABLES {
        let name = format!("{PREFIX}{short}");
        let assignment = assigned.get(&name).or_else(|| assigned.get(*short));
        let Some(assignment) = assignment else { continue };
        if let Some(winner) = translation.variables.get(&name) {
            // As in RabbitMQ, `RABBITMQ_NAME` in the file overrides only `NAME` in the environment.
            let is_unprefixed = winner.origin == Origin::Variable((*short).to_owned());
            if !(is_unprefixed && assigned.contains_key(&name)) {
                if assignment.value.as_ref() != Some(&winner.value) {
                    let (line, variable) = (origin_at(assignment.line), &winner.origin);
                    let warning =
                        format!("{line}: ignoring {short}, because the variable {variable} overrides it");
                    translation.warnings.push(warning);
                }
                continue;
            }
        }
        match assignment.value.as_deref() {
            Some("") => {}
            Some(value) => translation.variables.set(fallback_key(short), value, origin_at(assignment.line)),
            None => {
                let origin = origin_at(assignment.line);
                let text = format!(
                    "{short}: only a shell can compute this value; use a literal value, or set {name} instead"
                );
                if matches!(*short, "MNESIA_BASE" | "MNESIA_DIR" | "QUORUM_DIR" | "STREAM_DIR") {
                    translation.data_path_error = Some(ConfigError { origin, text });
                } else {
                    translation.error(origin, text);
                }
            }
        }
    }
}

/// Reads `RABBITMQ_ENABLED_PLUGINS`, which replaces the file.
pub(super) fn plugin_list(translation: &Translation) -> Option<PluginList> {
    let Entry { value, origin, .. } = translation.variables.get("RABBITMQ_ENABLED_PLUGINS")?;
    let names: Vec<&str> = match value.as_str() {
        "ALL" => BUILT_IN_PLUGINS.to_vec(),
        list => list.split([',', ' ']).map(str::trim).filter(|name| !name.is_empty()).collect(),
    };
    let names = names.into_iter().map(|name| (name.to_owned(), origin.clone()));
    Some(PluginList::new(names.collect(), origin.clone()))
}

/// Reads the arguments of the Erlang VM, where `-APPLICATION KEY TERM` sets a key.
pub(super) fn read_vm_arguments(translation: &mut Translation) {
    for short in ["SERVER_ERL_ARGS", "SERVER_ADDITIONAL_ERL_ARGS", "SERVER_START_ARGS"] {
        let Some(entry) = translation.variables.get(&format!("{PREFIX}{short}")).cloned() else { continue };
        let is_flag = |word: &str| {
            word.strip_prefix(['-', '+']).is_some_and(|rest| !rest.starts_with(char::is_numeric))
        };
        let words: Vec<&str> = entry.value.split_whitespace().collect();
        for group in words.chunk_by(|_, next| !is_flag(next)) {
            if let Some((flag, arguments)) = group.split_first() {
                vm_flag(translation, &entry, flag, arguments);
            }
        }
    }
}

fn vm_flag(translation: &mut Translation, variable: &Entry, flag: &str, arguments: &[&str]) {
    let named = Entry { key: flag.trim_start_matches('-').to_owned(), ..variable.clone() };
    match (flag, arguments) {
        (SETCOOKIE, [cookie, ..]) => translation.variables.set(SETCOOKIE, *cookie, named.origin),
        ("-proto_dist", [protocol, ..]) if protocol.contains("tls") => translation.reject(
            &named,
            "Warren does not read Erlang's TLS options for traffic between nodes; set cluster_tls_cert, \
             cluster_tls_key and cluster_tls_ca instead",
        ),
        ("-config" | "-args_file", _) => {
            translation.reject(&named, "Warren does not read this file; move its keys to advanced.config");
        }
        _ if flag.starts_with("-rabbit") || matches!(flag, "-kernel" | "-ssl") => {
            for pair in arguments.chunks(2) {
                let parsed = match pair {
                    [key, term] => erlang::parse(term).ok().flatten().map(|term| (*key, term)),
                    _ => None,
                };
                match parsed {
                    Some((key, term)) => {
                        terms::set(&mut translation.keys, (&named.key, key), &term, &|_| {
                            named.origin.clone()
                        });
                    }
                    // Of the kernel's keys, only those of the cluster port matter.
                    None if flag == "-kernel" && !pair.concat().starts_with("inet_dist_") => {}
                    None => translation
                        .invalid(variable, &format!("expected a key and an Erlang term after {flag}")),
                }
            }
        }
        _ => {}
    }
}
