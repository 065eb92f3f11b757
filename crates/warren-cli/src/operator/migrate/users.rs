//! Decides which of the old broker's users a migration imports. This module does no I/O.
//!
//! The migration replaces a user of this cluster only if it was imported or identical, and nobody has changed it here since.
//! It never creates `guest` with the default password. `--force` lifts both rules.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use warren_api::migrate::fingerprint;
use warren_catalogue::is_default_password;

use super::definitions::Definition;
use super::text::{items, push_finding, text};

/// The result of [`select`].
#[derive(Debug, Default)]
pub(super) struct UserSelection {
    /// The fingerprints to record after the import: of the omitted users, and of each imported user's login.
    pub(super) fingerprints: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Removes the users that are not imported from `definitions`, and the permissions of users that will not exist. `local`
/// has this cluster's users, and `imported` the fingerprints that the migration has recorded.
pub(super) fn select(
    definitions: &mut Vec<Definition>,
    local: &[Value],
    imported: &BTreeSet<String>,
    is_forced: bool,
) -> UserSelection {
    let local: BTreeMap<&str, &Value> = local.iter().map(|user| (text(user, "name"), user)).collect();
    let mut names: BTreeSet<String> = local.keys().map(|name| (*name).to_owned()).collect();
    let (mut selection, mut differing, mut skipped) = (UserSelection::default(), Vec::new(), Vec::new());
    let mut restored = Vec::new();
    // The users precede their permissions.
    definitions.retain(|definition| {
        let Some(name) = definition.user() else { return true };
        let user = &definition.object;
        let is_imported = match local.get(name) {
            _ if definition.kind != "users" => names.contains(name),
            Some(existing) if imported.contains(&login_fingerprint(existing)) => true,
            Some(existing) if login_fingerprint(existing) == login_fingerprint(user) => true,
            Some(existing) => {
                differing.extend((!is_same_login(existing, user)).then(|| name.to_owned()));
                is_forced
            }
            None if !is_forced && name == "guest" && has_default_password(user) => {
                skipped.push(name.to_owned());
                false
            }
            None => {
                restored.extend(definition.is_in(imported).then(|| name.to_owned()));
                true
            }
        };
        // Omitted permissions are not recorded, so that they follow if their user is imported later.
        if definition.kind == "users" && is_imported {
            names.insert(name.to_owned());
            selection.fingerprints.push(login_fingerprint(user));
        } else if definition.kind == "users" {
            selection.fingerprints.push(definition.fingerprint());
        }
        is_imported
    });
    let (what, advice) = if is_forced {
        (
            "Users that exist here get the old broker's password and tags",
            "Run the commands as another administrator, or without `--user` on a node's machine.",
        )
    } else {
        (
            "Users that exist here keep their password and tags, which may differ on the old broker",
            "To replace those, pass `--force` to `start` or `sync`.",
        )
    };
    push_finding(&mut selection.warnings, what, &differing, advice);
    push_finding(
        &mut selection.warnings,
        "These users are created, although they were skipped or deleted here",
        &restored,
        "Remove those that you do not need with `warren users delete`.",
    );
    push_finding(
        &mut selection.warnings,
        "This user is not imported, because it has the default password",
        &skipped,
        "If an application logs in with it, pass `--force` to `start` or `sync`.",
    );
    selection
}

/// Returns the names of the `local` users that the migration has imported, and that nobody has changed since.
pub(super) fn unchanged<'a>(local: &'a [Value], imported: &BTreeSet<String>) -> BTreeSet<&'a str> {
    let users = local.iter().filter(|user| imported.contains(&login_fingerprint(user)));
    users.map(|user| text(user, "name")).collect()
}

/// Returns a user's tags. RabbitMQ 3.8 joins them with commas.
pub(super) fn tags(user: &Value) -> BTreeSet<&str> {
    let listed = items(user, "tags").iter().filter_map(Value::as_str);
    listed.chain(text(user, "tags").split(',')).map(str::trim).filter(|tag| !tag.is_empty()).collect()
}

fn login_fingerprint(user: &Value) -> String {
    fingerprint("login", &json!([text(user, "name"), text(user, "password_hash"), tags(user)]))
}

/// Each broker salts a password differently, so two hashes of any password but the default cannot be compared.
fn is_same_login(one: &Value, other: &Value) -> bool {
    let is_same_password = text(one, "password_hash") == text(other, "password_hash")
        || (has_default_password(one) && has_default_password(other));
    is_same_password && tags(one) == tags(other)
}

fn has_default_password(user: &Value) -> bool {
    is_default_password(text(user, "password_hash"))
}
