//! Commands for users, virtual hosts, permissions and policies, and the files that commands read and write.

use std::borrow::Cow;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use warren_api::{PermissionRequest, PolicyRequest, User, UserRequest, VhostRequest};
use warren_types::text;

use super::api::{Api, Failure, WriteMethod, encode};
use super::plan::{self, Consent};
use super::preview::DryRun;
use super::settings::{VhostSettings, set_vhost};
use super::table::{Table, field};
use super::{Connection, Output, passwords, print_json, print_stdout};

/// Maximum size of an input file.
const INPUT_MAX_BYTES: u64 = 20 * 1024 * 1024;

/// The sections of a definitions file.
const SECTIONS: &[&str] = &[
    "users",
    "vhosts",
    "permissions",
    "topic_permissions",
    "parameters",
    "global_parameters",
    "policies",
    "queues",
    "exchanges",
    "bindings",
    "limits",
];

/// The `--vhost` option.
#[derive(Debug, Args)]
pub(crate) struct VhostOption {
    /// The virtual host.
    #[arg(long, short = 'p', value_name = "NAME", default_value = "/")]
    pub(super) vhost: String,
}

impl VhostOption {
    /// Returns the API path of an object in this virtual host.
    pub(super) fn path(&self, collection: &str, name: &str) -> String {
        format!("/api/{collection}/{}/{}", encode(&self.vhost), encode(name))
    }
}

/// The command line of `warren users`.
#[derive(Debug, Subcommand)]
pub(crate) enum Users {
    /// List the users and their tags, and the use of any old password that is still valid.
    List(Connection),
    /// Create a user. The password is read from a file or from stdin.
    Add {
        /// The new user's name.
        name: String,
        /// Comma-separated tags: administrator, monitoring, policymaker, management.
        #[arg(long, default_value = "")]
        tags: String,
        /// Read the password from the first line of this file [default: stdin]
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Change a user's tags or password.
    Set {
        /// The user's name.
        name: String,
        /// The new tags, separated by commas.
        #[arg(long, required_unless_present = "password_file")]
        tags: Option<String>,
        /// Read the new password from the first line of this file; `-` means stdin.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Keep the old password valid for this time, such as 30m or 7d [default: it ends at once]
        #[arg(long, value_name = "DURATION", requires = "password_file", value_parser = passwords::parse_keep_ms)]
        keep_old: Option<u64>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete a user and the user's permissions.
    Delete {
        /// The user's name.
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The command line of `warren vhosts`.
#[derive(Debug, Subcommand)]
pub(crate) enum Vhosts {
    /// List the virtual hosts.
    List(Connection),
    /// Create a virtual host. The calling user gets full permissions in it.
    Add {
        /// The virtual host's name.
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// Change a virtual host's metadata. Options that are not given stay unchanged.
    Set(VhostSettings),
    /// Delete a virtual host with all its queues, exchanges and messages.
    Delete {
        /// The virtual host's name.
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The command line of `warren permissions`.
#[derive(Debug, Subcommand)]
pub(crate) enum Permissions {
    /// List the permissions of all users.
    List(Connection),
    /// Set a user's permissions in a virtual host.
    Set {
        /// The user's name.
        name: String,
        /// Regular expression for the queues and exchanges that the user may declare and delete; empty means none.
        #[arg(long, default_value = "")]
        configure: String,
        /// Regular expression for the resources that the user may publish to and bind to.
        #[arg(long, default_value = "")]
        write: String,
        /// Regular expression for the resources that the user may consume from and bind from.
        #[arg(long, default_value = "")]
        read: String,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
    /// Revoke a user's permissions in a virtual host.
    Clear {
        /// The user's name.
        name: String,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The command line of `warren policies`.
#[derive(Debug, Subcommand)]
pub(crate) enum Policies {
    /// List policies or operator policies.
    List {
        /// List operator policies.
        #[arg(long)]
        operator: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Create or update a policy, for example: warren policies set short '^tmp\.' '{"message-ttl":60000}'
    Set {
        /// The policy's name.
        name: String,
        /// Regular expression for the names of the queues and exchanges that it applies to.
        pattern: String,
        /// The settings, as a JSON object.
        definition: String,
        /// If several policies match, the one with the highest priority applies.
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        priority: i64,
        /// The objects that it applies to: all, queues, exchanges, classic_queues, quorum_queues or streams.
        #[arg(long, default_value = "all")]
        apply_to: String,
        /// Set an operator policy, which users cannot override.
        #[arg(long)]
        operator: bool,
        /// Set the policy even if that removes messages, or a safeguard such as a dead letter exchange.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete a policy.
    Delete {
        /// The policy's name.
        name: String,
        /// Delete an operator policy.
        #[arg(long)]
        operator: bool,
        /// Delete the policy even if another one then applies and removes messages.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Runs `warren users`.
pub(crate) fn users(command: &Users) -> Result<(), Failure> {
    let path = |name: &str| format!("/api/users/{}", encode(name));
    match command {
        Users::List(connection) => passwords::list_users(connection),
        Users::Add { name, tags, password_file, connection } => {
            let api = connection.api()?;
            let exists = || Failure::Failed(format!("user '{name}' already exists; use `warren users set`"));
            // This spares the operator the password, and protects the user on a node of release 0.4.0.
            match api.get(&path(name)) {
                Ok(_) => return Err(exists()),
                Err(Failure::NotFound { .. }) => {}
                Err(failure) => return Err(failure),
            }
            let password = Some(read_password(password_file.as_deref().unwrap_or(Path::new("-")))?);
            let request = UserRequest { tags: split_tags(tags), password, ..UserRequest::default() };
            api.add(&path(name), &request)?.then_some(()).ok_or_else(exists)
        }
        Users::Set { name, tags, password_file, keep_old, connection } => {
            let (api, mut password_file) = (connection.api()?, password_file.as_deref());
            if let Some(keep_old_ms) = *keep_old
                && let Some(file) = password_file.take()
            {
                api.get(&path(name))?;
                passwords::rotate(&api, name, read_password(file)?, keep_old_ms)?;
                if tags.is_none() {
                    return Ok(());
                }
            }
            let user: User = api.get_as(&path(name))?;
            let request = UserRequest {
                tags: tags.as_deref().map_or(user.tags, split_tags),
                password: password_file.map(read_password).transpose()?,
                password_hash: password_file.is_none().then_some(user.password_hash),
                ..UserRequest::default()
            };
            set(&api, &path(name), &request)
        }
        Users::Delete { name, connection } => delete(connection, &path(name)),
    }
}

/// Splits a comma-separated list of tags.
pub(crate) fn split_tags(tags: &str) -> Vec<String> {
    tags.split(',').map(str::trim).filter(|tag| !tag.is_empty()).map(str::to_owned).collect()
}

/// Runs `warren vhosts`.
pub(crate) fn vhosts(command: &Vhosts) -> Result<(), Failure> {
    match command {
        Vhosts::List(connection) => list(
            connection,
            "/api/vhosts",
            &["name", "description", "tags", "default_queue_type", "protected_from_deletion"],
        ),
        Vhosts::Set(settings) => set_vhost(settings),
        Vhosts::Add { name, connection } => {
            // Setup scripts run this command repeatedly, so an existing virtual host is no failure.
            if !connection.api()?.add(&format!("/api/vhosts/{}", encode(name)), &VhostRequest::default())? {
                eprintln!("vhost '{name}' already exists; nothing was changed");
            }
            Ok(())
        }
        Vhosts::Delete { name, connection } => delete(connection, &format!("/api/vhosts/{}", encode(name))),
    }
}

/// Runs `warren permissions`.
pub(crate) fn permissions(command: &Permissions) -> Result<(), Failure> {
    match command {
        Permissions::List(connection) => {
            list(connection, "/api/permissions", &["user", "vhost", "configure", "write", "read"])
        }
        Permissions::Set { name, configure, write, read, location, connection } => {
            let request =
                PermissionRequest { configure: configure.clone(), write: write.clone(), read: read.clone() };
            grant(connection, "permissions", location, name, &request)
        }
        Permissions::Clear { name, location, connection } => {
            delete(connection, &location.path("permissions", name))
        }
    }
}

/// Sets permissions or topic permissions. The API does not report whether it is the user or the vhost that is missing.
pub(super) fn grant(
    connection: &Connection,
    collection: &str,
    location: &VhostOption,
    user: &str,
    request: &impl serde::Serialize,
) -> Result<(), Failure> {
    let api = connection.api()?;
    let result = set(&api, &location.path(collection, user), request);
    if let Err(Failure::Refused { .. } | Failure::NotFound { .. }) = result {
        api.reject_missing(&format!("/api/users/{}", encode(user)))?;
        api.reject_missing(&format!("/api/vhosts/{}", encode(&location.vhost)))?;
    }
    result
}

/// Runs `warren policies`.
pub(crate) fn policies(command: &Policies) -> Result<(), Failure> {
    let kind = |operator: bool| if operator { "/api/operator-policies" } else { "/api/policies" };
    let path = |operator: bool, location: &VhostOption, name: &str| {
        format!("{}/{}/{}", kind(operator), encode(&location.vhost), encode(name))
    };
    match command {
        Policies::List { operator, connection } => list(
            connection,
            kind(*operator),
            &["vhost", "name", "pattern", "apply-to", "priority", "definition"],
        ),
        Policies::Set {
            name,
            pattern,
            definition,
            priority,
            apply_to,
            operator,
            force,
            dry_run,
            location,
            connection,
        } => {
            let definition = serde_json::from_str(definition)
                .map_err(|error| Failure::Usage(format!("the definition must be a JSON object: {error}")))?;
            let request = PolicyRequest {
                pattern: pattern.clone(),
                definition,
                priority: Some(*priority),
                apply_to: Some(apply_to.clone()),
            };
            let path = path(*operator, location, name);
            dry_run.run(
                connection,
                (WriteMethod::Put, &path, &json!(request)),
                super::plan::Consent::from_force(*force),
            )
        }
        Policies::Delete { name, operator, force, dry_run, location, connection } => {
            let (path, consent) =
                (path(*operator, location, name), super::plan::Consent::keeping_data_unless(*force));
            dry_run.run(connection, (WriteMethod::Delete, &path, &Value::Null), consent)
        }
    }
}

/// Reads a definitions file, or stdin if `file` is `-`.
pub(super) fn read_definitions(file: &Path) -> Result<Value, Failure> {
    let document: Value = serde_json::from_str(&read_text(file)?)
        .map_err(|error| Failure::Usage(format!("{} is not valid JSON: {error}", file.display())))?;
    // As in RabbitMQ, the API ignores unknown sections, so it accepts any JSON object.
    let is_empty = document.as_object().is_some_and(serde_json::Map::is_empty);
    if !is_empty && SECTIONS.iter().all(|section| document.get(section).is_none()) {
        return Err(file_error(
            file,
            &format!("no definitions found; expected one of {}", SECTIONS.join(", ")),
        ));
    }
    Ok(document)
}

/// Deletes an object according to its plan.
pub(super) fn delete(connection: &Connection, path: &str) -> Result<(), Failure> {
    delete_at(&connection.api()?, path)
}

pub(super) fn delete_at(api: &Api, path: &str) -> Result<(), Failure> {
    plan::run(api, WriteMethod::Delete, path, &Value::Null, Consent::Requested).map(drop)
}

/// Creates or overwrites an object according to its plan.
pub(super) fn set(api: &Api, path: &str, request: &impl serde::Serialize) -> Result<(), Failure> {
    plan::run(api, WriteMethod::Put, path, &json!(request), Consent::Requested).map(drop)
}

/// Prints a list: the given fields as a table, or the whole response as JSON.
pub(super) fn list(connection: &Connection, path: &str, fields: &[&'static str]) -> Result<(), Failure> {
    let response = connection.api()?.get(path)?;
    match connection.output {
        Output::Json => print_json(&response),
        Output::Table => {
            print_stdout(&list_table(&response, fields).to_string());
            Ok(())
        }
    }
}

fn list_table(response: &Value, fields: &[&'static str]) -> Table {
    let mut table = Table::new(fields, fields.len());
    for item in response.as_array().into_iter().flatten() {
        table.row(fields.iter().map(|name| match item.get(*name) {
            Some(Value::Array(values)) => {
                values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            Some(Value::Object(object)) => Value::Object(object.clone()).to_string(),
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) | None => {
                field(item, name)
            }
        }));
    }
    table
}

pub(super) fn read_password(file: &Path) -> Result<String, Failure> {
    let text = read_text(file)?;
    let line = text.lines().next().unwrap_or_default();
    if line.is_empty() {
        return Err(Failure::Usage("the password is empty".to_owned()));
    }
    Ok(line.to_owned())
}

/// Reads a text file, or stdin if `file` is `-`.
pub(crate) fn read_text(file: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = if file == Path::new("-") {
        std::io::stdin().take(INPUT_MAX_BYTES + 1).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(file).and_then(|file| file.take(INPUT_MAX_BYTES + 1).read_to_end(&mut bytes))
    };
    if read.map_err(|error| file_error(file, &error))? as u64 > INPUT_MAX_BYTES {
        return Err(file_error(file, &format!("the input is larger than {} MiB", INPUT_MAX_BYTES >> 20)));
    }
    text::decode(&bytes).map(Cow::into_owned).map_err(|error| file_error(file, &error))
}

pub(super) fn file_error(file: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Usage(format!("{}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_or_object_fills_one_column() {
        let response =
            json!([{ "name": "p", "tags": ["a", "b"], "definition": { "max-length": 5 } }, { "name": "q" }]);
        assert_eq!(
            list_table(&response, &["name", "tags", "definition"]).plain(),
            "name\ttags\tdefinition\np\ta,b\t{\"max-length\":5}\nq\t-\t-\n"
        );
    }

    #[test]
    fn reads_non_empty_password_from_first_line() {
        let folder = std::env::temp_dir().join(format!("warren-password-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let (good, empty) = (folder.join("good"), folder.join("empty"));
        std::fs::write(&good, "\u{feff}s3cret\r\nmore\r\n").unwrap();
        std::fs::write(&empty, "\n").unwrap();
        assert_eq!(read_password(&good).unwrap(), "s3cret");
        assert_eq!(read_password(&empty).unwrap_err().exit_code(), 2);
        assert_eq!(read_password(&folder.join("none")).unwrap_err().exit_code(), 2);
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
