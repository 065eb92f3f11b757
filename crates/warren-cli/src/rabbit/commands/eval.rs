//! `rabbitmqctl eval`, for the few expressions that deployment tools send. Warren has no Erlang runtime, so it
//! recognizes each one and gets the result from the HTTP API.

use warren_config::syntax::erlang::{self, Value};

use super::users::accepts_password;
use crate::rabbit::command::{Action, CTL, Command, UNLIMITED_ARITY};
use crate::rabbit::command_line::CommandLine;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::find;
use crate::rabbit::output::Output;

pub(crate) const COMMANDS: &[Command] = &[Command::new("eval", CTL)
    .about("Evaluates the expressions that Puppet and the cluster operator use")
    .usage("<expression>")
    .arity(0, UNLIMITED_ARITY)
    .action(Action::Local(|line| evaluate(line).map(Output::Text)))];

fn evaluate(line: &CommandLine) -> Result<String, CommandError> {
    let expression = line.argument(0).trim().trim_end_matches('.');
    if let Some((user, password)) = login_check(expression) {
        // Puppet searches the output for "refused", so it must not repeat the user's name.
        let is_accepted = accepts_password(&find(line)?, &user, &password)?;
        return Ok(if is_accepted { "{ok,user}" } else { "{refused,invalid_credentials}" }.to_owned());
    }
    match expression.split_whitespace().collect::<String>().as_str() {
        "rabbit_nodes:reached_target_cluster_size()" => {
            Ok(find(line)?.api.health("/api/health/checks/reached-target-cluster-size")?.is_ok().to_string())
        }
        "node()" => {
            let name = find(line)?.name;
            let is_plain = name.starts_with(|first: char| first.is_ascii_lowercase())
                && name.chars().all(|next| next.is_ascii_alphanumeric() || "_@".contains(next));
            Ok(if is_plain { name } else { format!("'{name}'") })
        }
        // The plugins are built in.
        "application:get_env(rabbit,plugins_dir)" => Ok("undefined".to_owned()),
        _ => Err(CommandError::plain(
            "Warren cannot evaluate Erlang expressions. Use the other commands or the HTTP API.",
        )),
    }
}

/// Returns the user and the password in the expression with which Puppet checks a password.
fn login_check(expression: &str) -> Option<(String, String)> {
    let arguments = expression.strip_prefix("rabbit_access_control:check_user_pass_login(list_to_binary(")?;
    let (user, password) = arguments.strip_suffix("))")?.split_once("), list_to_binary(")?;
    let string = |literal| match erlang::parse(literal).ok()??.value {
        Value::Text(text) => Some(text),
        _ => None,
    };
    string(user).zip(string(password))
}
