//! Rotates a password, and shows whether the old one is still used.

use serde_json::{Value, json};
use warren_api::{OldPassword, PasswordRotationRequest, User, parse_age};
use warren_types::dates::format_time;

use super::Connection;
use super::api::{Api, Failure, WriteMethod, decode, encode};
use super::table::Table;

pub(super) fn parse_keep_ms(text: &str) -> Result<u64, &'static str> {
    parse_age(text).ok_or("expected a whole number with the unit s, m, h or d, such as 7d")
}

pub(super) fn rotate(api: &Api, user: &str, password: String, keep_old_ms: u64) -> Result<(), Failure> {
    let path = format!("/api/warren/users/{}/rotate-password", encode(user));
    match api.change(WriteMethod::Post, &path, &json!(PasswordRotationRequest { password, keep_old_ms })) {
        Err(Failure::NotFound { .. }) => Err(Failure::Failed(
            "the node's release cannot keep an old password; the password is unchanged".to_owned(),
        )),
        result => result,
    }
}

/// Runs `warren users list`.
pub(super) fn list_users(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let mut response = api.get("/api/users")?;
    let old: Vec<OldPassword> = match api.get("/api/warren/old-passwords") {
        // Release 0.4.0 keeps none.
        Err(Failure::NotFound { .. }) => Vec::new(),
        response => decode(response?)?,
    };
    for user in response.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        let own = old.iter().find(|old| user.get("name").is_some_and(|name| *name == old.user));
        user.extend(own.map(|old| ("old_password".to_owned(), json!(old))));
    }
    connection.print(response, |users: Vec<User>| table(&users, &old).to_string())?;
    if let Some(nodes) = old.first().map(|old| old.missing_nodes.join(", ")).filter(|nodes| !nodes.is_empty())
    {
        eprintln!(
            "warning: the use of old passwords is unknown on these nodes, which did not respond: {nodes}"
        );
    }
    Ok(())
}

fn table(users: &[User], old: &[OldPassword]) -> Table {
    let mut columns = vec!["name", "tags"];
    if !old.is_empty() {
        columns.extend(["old password until", "last login with it", "connections with it"]);
    }
    let mut table = Table::new(&columns, columns.len());
    for user in users {
        let usage = old.iter().find(|old| old.user == user.name).map(usage).unwrap_or_default();
        table.row([user.name.clone(), user.tags.join(",")].into_iter().chain(usage).take(columns.len()));
    }
    table
}

fn usage(old: &OldPassword) -> [String; 3] {
    let (no_login, connections) = match old.missing_nodes.is_empty() {
        true => ("none", old.connections.to_string()),
        false => ("unknown", format!("at least {}", old.connections)),
    };
    [
        format_time(old.valid_until),
        old.last_login.map_or_else(|| no_login.to_owned(), format_time),
        connections,
    ]
}
