//! Users: their passwords, tags and limits.

use std::io::BufRead as _;

use serde_json::{Map, Value, json};

use super::answer::{Answer, Cell, Rows};
use super::command::{ANY, Act, BOTH, CTL, Command};
use super::line::{Kind, Line, flag};
use super::node::Node;
use super::settings::parse;
use super::stop::{DATA, NO_USER, SOFTWARE, Stop};
use crate::operator::api::{Change, Failure, encode};
use crate::operator::say;

const DONE: &str = "Done. Don't forget to grant the user permissions to some virtual hosts! See 'rabbitmqctl help \
                    set_permissions' to learn more.";

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "add_user",
        tools: CTL,
        usage: "<username> [<password>] [<password_hash> --pre-hashed-password]",
        words: (1, 2),
        flags: &[flag("pre-hashed-password", Kind::Truth)],
        banner: "Adding user \"{0}\" ...",
        about: "Makes a user, who may do nothing yet; reads the password from standard input if it is left out",
        act: Act::Ask(add),
    },
    Command {
        name: "delete_user",
        tools: CTL,
        usage: "<username>",
        words: (1, 1),
        flags: &[],
        banner: "Deleting user \"{0}\" ...",
        about: "Deletes a user",
        act: Act::Ask(delete),
    },
    Command {
        name: "change_password",
        tools: CTL,
        usage: "<username> [<password>]",
        words: (1, 2),
        flags: &[],
        banner: "Changing password for user \"{0}\" ...",
        about: "Changes a user's password",
        act: Act::Ask(change_password),
    },
    Command {
        name: "clear_password",
        tools: CTL,
        usage: "<username>",
        words: (1, 1),
        flags: &[],
        banner: "Clearing password for user \"{0}\" ...",
        about: "Takes a user's password away, so that it cannot log in with one",
        act: Act::Ask(clear_password),
    },
    Command {
        name: "set_user_tags",
        tools: CTL,
        usage: "<username> <tag> [...]",
        words: (1, ANY),
        flags: &[],
        banner: "Setting tags for user \"{0}\" to [{rest}] ...",
        about: "Sets a user's tags: administrator, monitoring, policymaker, management",
        act: Act::Ask(set_tags),
    },
    Command {
        name: "authenticate_user",
        tools: CTL,
        usage: "<username> [<password>]",
        words: (1, 2),
        flags: &[],
        banner: "Authenticating user \"{0}\" ...",
        about: "Checks a user's password",
        act: Act::Ask(authenticate),
    },
    Command {
        name: "list_users",
        tools: BOTH,
        usage: "[--no-table-headers]",
        words: (0, 0),
        flags: &[],
        banner: "Listing users ...",
        about: "Lists users and their tags",
        act: Act::Ask(list),
    },
    Command {
        name: "hash_password",
        tools: CTL,
        usage: "[<password>]",
        words: (0, 1),
        flags: &[],
        banner: "",
        about: "Hashes a password, for definitions and add_user --pre-hashed-password",
        act: Act::Ask(hash),
    },
    Command {
        name: "set_user_limits",
        tools: CTL,
        usage: "<username> <definition>",
        words: (2, 2),
        flags: &[],
        banner: "Setting user limits to \"{1}\" for user \"{0}\" ...",
        about: "Limits a user's connections and channels, for example: '{\"max-connections\": 10}'",
        act: Act::Ask(set_limits),
    },
    Command {
        name: "clear_user_limits",
        tools: CTL,
        usage: "<username> <limit_type> | all",
        words: (2, 2),
        flags: &[],
        banner: "Clearing \"{1}\" limits for user \"{0}\" ...",
        about: "Takes a user's limits away",
        act: Act::Ask(clear_limits),
    },
    Command {
        name: "list_user_limits",
        tools: BOTH,
        usage: "[--user <username>] [--global]",
        words: (0, 0),
        flags: &[flag("user", Kind::Text), flag("global", Kind::Truth)],
        banner: "Listing limits of users ...",
        about: "Shows the limits of a user, or of all",
        act: Act::Ask(list_limits),
    },
];

/// The path of a user.
pub(super) fn path(user: &str) -> String {
    format!("/api/users/{}", encode(user))
}

/// Why nothing is done for a user that there is not.
fn absent(user: &str) -> Stop {
    Stop::Failed { code: NO_USER, text: format!("User \"{user}\" does not exist") }
}

/// The user as the node knows it.
///
/// # Errors
/// [`Stop`] with [`NO_USER`] when there is none.
pub(super) fn known(node: &Node, user: &str) -> Result<Value, Stop> {
    match node.api.get(&path(user)) {
        Err(Failure::NotFound { .. }) => Err(absent(user)),
        found => Ok(found?),
    }
}

/// The second argument, or the first line of standard input.
fn password(line: &Line) -> Result<String, Stop> {
    secret(line, 1, "Password: ")
}

fn secret(line: &Line, place: usize, prompt: &str) -> Result<String, Stop> {
    if let Some(given) = line.words.get(place) {
        return Ok(given.clone());
    }
    line.begin();
    if !line.is_terse() {
        say(&format!("{prompt}\n"));
    }
    let mut read = String::new();
    match std::io::stdin().lock().read_line(&mut read) {
        Ok(0) | Err(_) => {
            let text = "Password is not provided via argument or stdin".to_owned();
            Err(Stop::Failed { code: DATA, text })
        }
        Ok(_) => Ok(read.trim().to_owned()),
    }
}

fn add(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let user = line.word(0);
    if user.is_empty() {
        return Err(Stop::bad_argument("user cannot be an empty string"));
    }
    let password = password(line)?;
    if node.api.get(&path(user)).is_ok() {
        return Err(Stop::Failed { code: SOFTWARE, text: format!("User \"{user}\" already exists") });
    }
    let key = if line.is("pre-hashed-password") { "password_hash" } else { "password" };
    node.api.change(Change::Put, &path(user), &json!({ "tags": "", key: password }))?;
    Ok(match line.is_terse() {
        true => Answer::Done,
        false => Answer::Both {
            text: DONE.to_owned(),
            json: json!({ "status": "ok", "node": node.name, "message": DONE }),
        },
    })
}

fn delete(line: &Line, node: &Node) -> Result<Answer, Stop> {
    match node.api.change(Change::Delete, &path(line.word(0)), &Value::Null) {
        // It is as it should be.
        Ok(()) | Err(Failure::NotFound { .. }) => Ok(Answer::Done),
        Err(failure) => Err(failure.into()),
    }
}

/// Writes a user again with other tags, another password, or both.
fn rewrite(node: &Node, user: &str, changes: Value) -> Result<Answer, Stop> {
    let known = known(node, user)?;
    let of = |key: &str| known.get(key).cloned().unwrap_or_default();
    let mut body = json!({ "tags": of("tags"), "password_hash": of("password_hash") });
    if let (Value::Object(body), Value::Object(changes)) = (&mut body, changes) {
        if changes.contains_key("password") {
            body.remove("password_hash");
        }
        body.extend(changes);
    }
    node.api.change(Change::Put, &path(user), &body)?;
    Ok(Answer::Done)
}

fn change_password(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let password = password(line)?;
    rewrite(node, line.word(0), json!({ "password": password }))
}

fn clear_password(line: &Line, node: &Node) -> Result<Answer, Stop> {
    rewrite(node, line.word(0), json!({ "password_hash": "" }))
}

fn set_tags(line: &Line, node: &Node) -> Result<Answer, Stop> {
    rewrite(node, line.word(0), json!({ "tags": line.words.get(1..).unwrap_or_default() }))
}

fn authenticate(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let user = line.word(0);
    let password = password(line)?;
    // In a login over HTTP the name ends at the first colon.
    if !user.contains(':') && node.api.lets_in(&format!("{user}:{password}"))? {
        return Ok(Answer::Text("Success".to_owned()));
    }
    let text = format!("Error: failed to authenticate user \"{user}\"\nuser '{user}' - invalid credentials");
    Err(Stop::Failed { code: DATA, text })
}

fn list(_line: &Line, node: &Node) -> Result<Answer, Stop> {
    let users = node.api.get("/api/users")?;
    let row = |user: &Value| {
        vec![
            Cell::Plain(user.get("name").cloned().unwrap_or_default()),
            Cell::Plain(user.get("tags").cloned().unwrap_or_default()),
        ]
    };
    let rows = users.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns: vec!["user", "tags"], rows, drawn: false }))
}

fn hash(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let password = secret(line, 0, "Password: ")?;
    let answer = node.api.get(&format!("/api/auth/hash_password/{}", encode(&password)))?;
    let hash = answer.get("ok").and_then(Value::as_str).unwrap_or_default();
    Ok(Answer::Text(hash.to_owned()))
}

fn limit_path(user: &str, limit: &str) -> String {
    format!("/api/user-limits/{}/{}", encode(user), encode(limit))
}

fn set_limits(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let user = line.word(0);
    let Value::Object(limits) = parse(line.word(1))? else {
        return Err(Stop::failed("limits must be a JSON object, for example {\"max-connections\": 10}"));
    };
    known(node, user)?;
    for (limit, value) in limits {
        node.api.change(Change::Put, &limit_path(user, &limit), &json!({ "value": value }))?;
    }
    Ok(Answer::Done)
}

fn clear_limits(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let user = line.word(0);
    known(node, user)?;
    let all = ["max-connections", "max-channels"];
    let limits = if line.word(1) == "all" { all.to_vec() } else { vec![line.word(1)] };
    for limit in limits {
        node.api.change(Change::Delete, &limit_path(user, limit), &Value::Null)?;
    }
    Ok(Answer::Done)
}

fn list_limits(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let users = node.api.get("/api/users")?;
    let limits = |user: &Value| {
        let set = user.get("limits").and_then(Value::as_object).cloned().unwrap_or_else(Map::new);
        Value::Object(set).to_string()
    };
    let name = |user: &Value| user.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut all = users.as_array().into_iter().flatten();
    if line.is("global") {
        let limited = all.filter(|user| limits(user) != "{}");
        let rows = limited.map(|user| vec![Cell::text(name(user)), Cell::text(limits(user))]).collect();
        return Ok(Answer::Rows(Rows { columns: vec!["user", "limits"], rows, drawn: false }));
    }
    let wanted = line.text("user").unwrap_or("guest");
    let user = all.find(|user| name(user) == wanted).ok_or_else(|| absent(wanted))?;
    Ok(Answer::Text(limits(user)))
}
