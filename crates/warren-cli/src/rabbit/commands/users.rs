//! Commands for users: their passwords, tags and limits.

use serde_json::{Value, json};
use warren_api::{
    AccessExplanation, ClearedAuthCache, ExplainAccessRequest, PasswordHash, User, UserRequest,
};

use super::parameters::parse;
use crate::operator::api::{Failure, WriteMethod, decode, encode};
use crate::operator::{explain_access, print_stdout};
use crate::rabbit::command::{Action, CTL, CTL_AND_DIAGNOSTICS, Command, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_DATAERR, EX_NOUSER, EX_SOFTWARE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Cell, Output, Rows};

const USER_ADDED: &str = "Done. Don't forget to grant the user permissions to some virtual hosts! See 'rabbitmqctl help \
                    set_permissions' to learn more.";

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("add_user", CTL)
        .about("Creates a user without permissions; reads the password from stdin if it is omitted")
        .usage("<username> [<password>] [<password_hash> --pre-hashed-password]")
        .arity(1, 2)
        .flags(&[flag("pre-hashed-password", Kind::Switch)])
        .banner("Adding user \"{0}\" ...")
        .action(Action::OnNode(add)),
    Command::new("delete_user", CTL)
        .about("Deletes a user")
        .usage("<username>")
        .arity(1, 1)
        .banner("Deleting user \"{0}\" ...")
        .action(Action::OnNode(delete)),
    Command::new("change_password", CTL)
        .about("Changes a user's password")
        .usage("<username> [<password>]")
        .arity(1, 2)
        .banner("Changing password for user \"{0}\" ...")
        .action(Action::OnNode(change_password)),
    Command::new("clear_password", CTL)
        .about("Removes a user's password, which disables password logins")
        .usage("<username>")
        .arity(1, 1)
        .banner("Clearing password for user \"{0}\" ...")
        .action(Action::OnNode(clear_password)),
    Command::new("set_user_tags", CTL)
        .about("Sets a user's tags: administrator, monitoring, policymaker, management")
        .usage("<username> <tag> [...]")
        .arity(1, UNLIMITED_ARITY)
        .banner("Setting tags for user \"{0}\" to [{rest}] ...")
        .action(Action::OnNode(set_tags)),
    Command::new("authenticate_user", CTL)
        .about("Checks a user's password")
        .usage("<username> [<password>]")
        .arity(1, 2)
        .banner("Authenticating user \"{0}\" ...")
        .action(Action::OnNode(authenticate)),
    Command::new("clear_auth_backend_cache", CTL)
        .about("Clears the cache of the authentication backends on all nodes")
        .banner("Clearing the authentication cache on all nodes ...")
        .action(Action::OnNode(clear_auth_cache)),
    Command::new("list_users", CTL_AND_DIAGNOSTICS)
        .about("Lists users and their tags")
        .usage("[--no-table-headers]")
        .banner("Listing users ...")
        .action(Action::OnNode(list)),
    Command::new("hash_password", CTL)
        .about("Hashes a password, for definitions and add_user --pre-hashed-password")
        .usage("[<password>]")
        .arity(0, 1)
        .action(Action::OnNode(hash)),
    Command::new("set_user_limits", CTL)
        .about("Limits a user's connections and channels, for example: '{\"max-connections\": 10}'")
        .usage("<username> <definition>")
        .arity(2, 2)
        .banner("Setting user limits to \"{1}\" for user \"{0}\" ...")
        .action(Action::OnNode(set_limits)),
    Command::new("clear_user_limits", CTL)
        .about("Removes a user's limits")
        .usage("<username> <limit_type> | all")
        .arity(2, 2)
        .banner("Clearing \"{1}\" limits for user \"{0}\" ...")
        .action(Action::OnNode(clear_limits)),
    Command::new("list_user_limits", CTL_AND_DIAGNOSTICS)
        .about("Lists the limits of one or all users")
        .usage("[--user <username>] [--global]")
        .flags(&[flag("user", Kind::Text), flag("global", Kind::Switch)])
        .banner("Listing limits of users ...")
        .action(Action::OnNode(list_limits)),
];

/// Returns the API path of a user.
pub(crate) fn path(user: &str) -> String {
    format!("/api/users/{}", encode(user))
}

/// Creates the error for a user that does not exist.
fn not_found(user: &str) -> CommandError {
    CommandError::Failed { code: EX_NOUSER, text: format!("User \"{user}\" does not exist") }
}

/// Fetches a user, and fails if the user does not exist.
pub(crate) fn require(node: &Target, user: &str) -> Result<User, CommandError> {
    match node.api.get_as(&path(user)) {
        Err(Failure::NotFound { .. }) => Err(not_found(user)),
        found => Ok(found?),
    }
}

/// Returns the password from the second argument, or reads it from the first line of stdin.
fn password(line: &CommandLine) -> Result<String, CommandError> {
    secret(line, 1, "Password: ")
}

fn secret(line: &CommandLine, index: usize, prompt: &str) -> Result<String, CommandError> {
    if let Some(given) = line.arguments.get(index) {
        return Ok(given.clone());
    }
    line.print_banner();
    if !line.is_quiet() {
        print_stdout(&format!("{prompt}\n"));
    }
    let read = warren_types::text::Lines::new(std::io::stdin().lock(), u64::MAX).next();
    match read.and_then(|read| String::from_utf8(read.ok()?).ok()) {
        None => {
            let text = "Password is not provided via argument or stdin".to_owned();
            Err(CommandError::Failed { code: EX_DATAERR, text })
        }
        Some(read) => Ok(read.trim().to_owned()),
    }
}

fn add(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let user = line.argument(0);
    if user.is_empty() {
        return Err(CommandError::bad_argument("user cannot be an empty string"));
    }
    let password = password(line)?;
    if node.api.get(&path(user)).is_ok() {
        return Err(CommandError::Failed {
            code: EX_SOFTWARE,
            text: format!("User \"{user}\" already exists"),
        });
    }
    let mut request = UserRequest::default();
    if line.is_set("pre-hashed-password") {
        request.password_hash = Some(password);
    } else {
        request.password = Some(password);
    }
    node.api.put(&path(user), &request)?;
    Ok(match line.is_quiet() {
        true => Output::Done,
        false => Output::Structured {
            text: USER_ADDED.to_owned(),
            json: json!({ "status": "ok", "node": node.name, "message": USER_ADDED }),
        },
    })
}

fn delete(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    match node.api.delete(&path(line.argument(0))) {
        // As in RabbitMQ, deleting a missing user succeeds.
        Ok(()) | Err(Failure::NotFound { .. }) => Ok(Output::Done),
        Err(failure) => Err(failure.into()),
    }
}

/// Changes an existing user. `edit` starts from the current tags and password hash.
fn update(node: &Target, name: &str, edit: impl FnOnce(&mut UserRequest)) -> Result<Output, CommandError> {
    let User { tags, password_hash, .. } = require(node, name)?;
    let mut request = UserRequest { tags, password_hash: Some(password_hash), ..UserRequest::default() };
    edit(&mut request);
    node.api.put(&path(name), &request)?;
    Ok(Output::Done)
}

fn change_password(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let password = password(line)?;
    update(node, line.argument(0), |user| (user.password, user.password_hash) = (Some(password), None))
}

fn clear_password(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    update(node, line.argument(0), |user| user.password_hash = Some(String::new()))
}

fn set_tags(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    update(node, line.argument(0), |user| user.tags = line.arguments.get(1..).unwrap_or_default().to_vec())
}

pub(super) fn accepts_password(node: &Target, user: &str, password: &str) -> Result<bool, CommandError> {
    let request = ExplainAccessRequest {
        user: user.to_owned(),
        password: Some(password.to_owned()),
        ..Default::default()
    };
    Ok(match node.api.post::<AccessExplanation>(explain_access::PATH, &request) {
        Ok(explanation) => explanation.allowed,
        // The route is only for administrators. In basic authentication, the user name
        // ends at the first colon.
        Err(Failure::AccessDenied(_)) => {
            !user.contains(':') && node.api.authenticates(&format!("{user}:{password}"))?
        }
        Err(failure) => return Err(failure.into()),
    })
}

fn authenticate(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let user = line.argument(0);
    if accepts_password(node, user, &password(line)?)? {
        return Ok(Output::Text("Success".to_owned()));
    }
    let text = format!("Error: failed to authenticate user \"{user}\"\nuser '{user}' - invalid credentials");
    Err(CommandError::Failed { code: EX_DATAERR, text })
}

fn clear_auth_cache(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let cleared: ClearedAuthCache =
        decode(node.api.request(WriteMethod::Delete, "/api/warren/auth-cache", &Value::Null)?)?;
    Ok(match cleared.unreachable_nodes.join(", ") {
        nodes if nodes.is_empty() => Output::Done,
        nodes => Output::Notice(format!("These nodes did not respond and may still have entries: {nodes}")),
    })
}

fn list(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let users: Vec<User> = node.api.get_as("/api/users")?;
    let rows =
        users.into_iter().map(|user| vec![Cell::text(user.name), Cell::Plain(user.tags.into())]).collect();
    Ok(Output::Rows(Rows { columns: vec!["user", "tags"], rows, bordered: false }))
}

fn hash(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let password = secret(line, 0, "Password: ")?;
    let hash: PasswordHash = node.api.get_as(&format!("/api/auth/hash_password/{}", encode(&password)))?;
    Ok(Output::Text(hash.ok))
}

fn limit_path(user: &str, limit: &str) -> String {
    format!("/api/user-limits/{}/{}", encode(user), encode(limit))
}

fn set_limits(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let user = line.argument(0);
    let Value::Object(limits) = parse(line.argument(1))? else {
        return Err(CommandError::failed(
            "limits must be a JSON object, for example {\"max-connections\": 10}",
        ));
    };
    require(node, user)?;
    for (limit, value) in limits {
        node.api.put(&limit_path(user, &limit), &json!({ "value": value }))?;
    }
    Ok(Output::Done)
}

fn clear_limits(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let user = line.argument(0);
    require(node, user)?;
    let all = ["max-connections", "max-channels"];
    let limits = if line.argument(1) == "all" { all.to_vec() } else { vec![line.argument(1)] };
    for limit in limits {
        node.api.delete(&limit_path(user, limit))?;
    }
    Ok(Output::Done)
}

fn list_limits(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let limits = |user: &User| json!(user.limits).to_string();
    if !line.is_set("global") {
        return Ok(Output::Text(limits(&require(node, line.option("user").unwrap_or("guest"))?)));
    }
    let users: Vec<User> = node.api.get_as("/api/users")?;
    let limited = users.iter().filter(|user| !user.limits.is_empty());
    let rows = limited.map(|user| vec![Cell::text(&user.name), Cell::text(limits(user))]).collect();
    Ok(Output::Rows(Rows { columns: vec!["user", "limits"], rows, bordered: false }))
}
