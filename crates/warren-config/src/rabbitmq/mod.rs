//! Translates RabbitMQ's configuration files and variables into Warren's settings.
//!
//! Warren never starts with fewer restrictions than the files specify. This is enforced by construction:
//!
//! 1. `files` merges every source into one map with the keys of `rabbitmq.conf` (`terms` converts Erlang terms).
//! 2. `auth`, `direct`, `listeners`, `tls`, `logins` and `cluster` remove the keys that they implement.
//! 3. `classification` decides on the remaining keys. A key that it does not list as harmless stops the startup.

mod auth;
mod auth_terms;
mod classification;
mod cluster;
mod data_paths;
mod direct;
mod files;
mod keys;
mod listeners;
mod logins;
mod plugin_list;
mod schema;
mod terms;
#[cfg(test)]
mod tests;
mod tls;
mod tls_variables;
mod translation;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

pub(crate) use self::auth::Auth;
pub use self::cluster::AdoptedSettings;
pub(crate) use self::cluster::{ClusterKeys, Output};
pub(crate) use self::data_paths::DataPaths;
pub use self::direct::log_level_named;
pub use self::files::{default_plugins, enabled_plugins_file, enabled_plugins_variable};
pub(crate) use self::keys::is_within;
pub use self::schema::{KeyClass, schema_keys};
pub(crate) use self::translation::{AuthKeys, RejectedKey, Translation};

/// Reads and translates all of RabbitMQ's sources. `named` is the argument of `--config`, if that is one of
/// RabbitMQ's files.
pub(crate) fn read(
    named: Option<&Path>,
    environment: &BTreeMap<String, String>,
    host_name: &str,
    ignored_keys: &[String],
) -> (Translation, ClusterKeys, DataPaths) {
    let mut translation = Translation::default();
    let layout = files::read(&mut translation, named, environment, host_name);
    tls_variables::reject_ignored(&mut translation, ignored_keys);
    let data_paths = DataPaths::read(&mut translation, layout.is_in_use(), host_name);
    let cluster = translate(&mut translation, layout.cookie_files(), host_name);
    (translation, cluster, data_paths)
}

fn translate(
    translation: &mut Translation,
    cookie_files: Vec<std::path::PathBuf>,
    host_name: &str,
) -> ClusterKeys {
    logins::reject_encrypted_values(translation);
    tls_variables::translate(translation);
    // This must run before `tls` and `logins` remove their keys, whose presence enables listeners.
    listeners::translate(translation);
    logins::translate(translation);
    translation.auth = AuthKeys::take(translation);
    tls::translate(translation);
    direct::translate(translation);
    let cluster = ClusterKeys::take(translation, cookie_files, host_name);
    classification::check_remaining(translation);
    cluster
}
