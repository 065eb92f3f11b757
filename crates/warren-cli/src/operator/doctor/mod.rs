//! `warren doctor`: names what is wrong now, in plain sentences, and what to do about it.

#[cfg(test)]
mod tests;
mod troubles;

use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use serde_json::{Value, json};

use self::troubles::{Facts, Trouble};
use super::api::{Api, Failure};
use super::{Connection, NODE, Output, print_json, say};
use crate::escape::escaped;

/// Certificates that expire within this many days are told.
const CERTIFICATES_DAYS: u64 = 30;
/// How long a port may take to answer a connection.
const KNOCK: Duration = Duration::from_secs(2);

/// The command line of `warren doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArguments {
    /// The HTTP address of another node that is asked, too, for its clock and certificates. Can be repeated.
    #[arg(long, value_name = "URL")]
    also: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

/// `warren doctor`.
///
/// # Errors
/// [`Failure::No`] when something is wrong.
pub(crate) fn doctor(arguments: &DoctorArguments) -> Result<(), Failure> {
    let connection = &arguments.connection;
    let found = match connection.api().and_then(|api| gather(&api, arguments)) {
        Ok(facts) => troubles::all(&facts),
        Err(failure @ Failure::Usage(_)) => return Err(failure),
        Err(failure) => vec![unasked(connection, &failure)],
    };
    match connection.output {
        Output::Json => {
            let shape = |trouble: &Trouble| json!({ "trouble": trouble.what, "cure": trouble.cure });
            print_json(&found.iter().map(shape).collect())?;
        }
        Output::Table => say(&written(&found)),
    }
    match found.len() {
        0 => Ok(()),
        1 => Err(Failure::No("one thing is wrong".to_owned())),
        count => Err(Failure::No(format!("{count} things are wrong"))),
    }
}

fn written(found: &[Trouble]) -> String {
    if found.is_empty() {
        return "Nothing is wrong.\n".to_owned();
    }
    found
        .iter()
        .map(|trouble| format!("{}\n    {}.\n", escaped(&trouble.what), escaped(&trouble.cure)))
        .collect::<Vec<_>>()
        .join("\n")
}

fn gather(api: &Api, arguments: &DoctorArguments) -> Result<Facts, Failure> {
    let not_ready = match api.check("/health/ready") {
        Err(Failure::No(reason)) => Some(reason),
        ready => {
            ready?;
            None
        }
    };
    let (overview, date) = match api.get_dated("/api/overview") {
        // Without its cluster a node tells nothing else.
        Err(Failure::Refused { status: 503, .. }) if not_ready.is_some() => {
            return Ok(Facts { not_ready, ..Facts::default() });
        }
        answer => answer?,
    };
    let own = overview.get("node").and_then(Value::as_str).unwrap_or("the node").to_owned();
    let mut facts = Facts {
        not_ready,
        nodes: api.get("/api/nodes")?,
        shards: api.get("/api/warren/shards")?,
        queues: api.get("/api/queues")?,
        connections: api.get("/api/connections")?,
        bindings: api.get("/api/bindings")?,
        overview,
        expiring: expiring(api)?,
        clocks: vec![("this machine".to_owned(), now())],
    };
    facts.clocks.extend(date.and_then(|date| seconds(&date)).map(|clock| (own, clock)));
    let connection = &arguments.connection;
    for node in &arguments.also {
        let user = connection.user.as_deref().unwrap_or(super::USER);
        let api = Api::new(node, user, connection.timeout, connection.ca.as_deref())?;
        let (_, date) = api.get_dated("/api/whoami")?;
        facts.clocks.extend(date.and_then(|date| seconds(&date)).map(|clock| (node.clone(), clock)));
        if let (Value::Array(all), Value::Array(more)) = (&mut facts.expiring, expiring(&api)?) {
            all.extend(more);
        }
    }
    Ok(facts)
}

fn expiring(api: &Api) -> Result<Value, Failure> {
    let path = format!("/api/health/checks/certificate-expiration/{CERTIFICATES_DAYS}/days");
    let (_, said) = api.verdict(&path)?;
    Ok(said.get("expired").cloned().unwrap_or_else(|| json!([])))
}

/// Why no node could be asked.
fn unasked(connection: &Connection, failure: &Failure) -> Trouble {
    let node = connection.node.as_deref().unwrap_or(NODE);
    let trouble = |what: String, cure: &str| Trouble { what, cure: cure.to_owned() };
    match failure {
        Failure::NotAllowed(reason) if reason.contains("localhost") => trouble(
            format!("{node} does not let in the user guest from another machine."),
            "Make a user on the node's machine (warren users add NAME --tags administrator) and name it with --user",
        ),
        Failure::NotAllowed(reason) if reason == "Login failed" => trouble(
            format!("{node} does not know this user, or not this password."),
            "Name the user with --user NAME:PASSWORD. On the node's machine none is needed, and `warren users set \
             NAME --password-file -` sets a new password",
        ),
        Failure::NotAllowed(reason) => trouble(
            format!("{node} does not tell this user enough: {reason}."),
            "Ask as a user with the tag administrator or monitoring",
        ),
        Failure::Unreachable { node, .. } | Failure::Timeout { node, .. } if answers(node) => trouble(
            format!("Something listens at {node}, and does not speak HTTP as a node does."),
            "Name the port of the HTTP API, usually 15672: 5672 is for AMQP, 25672 for other nodes",
        ),
        Failure::Unreachable { .. } | Failure::Timeout { .. } => trouble(
            format!("No node answers: {failure}."),
            "Start the node, or name the address of one that runs with --node. Its log says why it ended",
        ),
        Failure::No(_)
        | Failure::Usage(_)
        | Failure::NotFound { .. }
        | Failure::Refused { .. }
        | Failure::Disk { .. }
        | Failure::Nonsense(_) => {
            trouble(format!("{node} gives no answer of use: {failure}."), "Look at the node's log")
        }
    }
}

/// Whether somebody accepts connections at the address of a URL.
fn answers(node: &str) -> bool {
    let Some((_, address)) = node.split_once("://") else { return false };
    let address = address.split('/').next().unwrap_or_default();
    let found = address.to_socket_addrs().into_iter().flatten();
    found.into_iter().any(|address| TcpStream::connect_timeout(&address, KNOCK).is_ok())
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// The seconds since 1970 of a time as HTTP writes it: `Tue, 22 Dec 2026 02:00:00 GMT`.
fn seconds(date: &str) -> Option<u64> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let mut parts = date.split(' ').skip(1);
    let day: u64 = parts.next()?.parse().ok()?;
    let month = parts.next()?;
    let month = MONTHS.iter().position(|name| *name == month)? as u64 + 1;
    let year: u64 = parts.next()?.parse().ok()?;
    let clock: Vec<u64> = parts.next()?.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let [hour, minute, second] = clock.as_slice() else { return None };
    // Years begin in March, so that the day that comes every four years is the last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    // 719_469 days lie before 1970, counted so.
    Some(days.checked_sub(719_469)? * 86_400 + hour * 3600 + minute * 60 + second)
}
