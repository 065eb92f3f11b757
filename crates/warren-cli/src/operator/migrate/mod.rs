//! `warren migrate`: moves from another broker without a stop. `plan` says what it would mean, `start` takes the
//! definitions over and links the queues, `finish` ends it once everybody and everything is here, `back` turns it
//! around.

mod plan;
mod there;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::plan::{Plan, listed, plan, shown};
use self::there::{Queue, There, text};
use super::api::{Api, Change, Failure, encode};
use super::table::{Table, field};
use super::{Connection, Output, print_json, say};
use crate::escape::escaped;

const PATH: &str = "/api/warren/migration";
/// Objects sent at once: a node takes a few thousand a second.
const OBJECTS: usize = 500;
/// How long `start` waits for the links to say whether they run.
const LINKS_WAIT: Duration = Duration::from_secs(15);
/// Times that the other broker must say that it is empty, and the pause between them: its counts are some seconds old.
const EMPTY_TIMES: u32 = 3;
const EMPTY_PAUSE: Duration = Duration::from_secs(5);
/// The time over which `status` measures how many messages come.
const RATE_OVER: Duration = Duration::from_secs(1);

/// The steps of a migration.
#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Say what would move, what would differ and what is in the way. Changes nothing; the exit code is 1 if something
    /// is in the way.
    Plan(Old),
    /// Take the definitions over and link the queues: from now on clients can move in any order.
    Start(Old),
    /// Show each queue, and the clients that still use the other broker.
    Status(Now),
    /// Fetch everything that is left and end the migration; refused while anybody is connected there.
    Finish(Now),
    /// Send all messages back to where they came from. `finish` ends that, too.
    Back(Now),
    /// Serve what was published here to a queue at once, though older messages may still be there.
    Release(Release),
}

/// The other broker.
#[derive(Debug, Args)]
pub(crate) struct Old {
    /// The other broker, as amqp://USER:PASSWORD@HOST. With a path only that virtual host moves.
    uri: String,
    /// Its HTTP API; else the usual port of the same host, with the same login.
    #[arg(long, value_name = "URL")]
    http: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The migration that is under way.
#[derive(Debug, Args)]
pub(crate) struct Now {
    #[command(flatten)]
    connection: Connection,
}

/// One queue of it.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// The queue.
    queue: String,
    /// Its virtual host.
    #[arg(long, default_value = "/")]
    vhost: String,
    #[command(flatten)]
    connection: Connection,
}

/// `warren migrate`.
///
/// # Errors
/// [`Failure::No`] when something is in the way, another [`Failure`] when a broker cannot be asked.
pub(crate) fn migrate(command: &Migrate) -> Result<(), Failure> {
    match command {
        Migrate::Plan(old) => show_plan(old),
        Migrate::Start(old) => start(old),
        Migrate::Status(now) => status(&now.connection),
        Migrate::Finish(now) => finish(&now.connection),
        Migrate::Back(now) => {
            let api = now.connection.api()?;
            api.change(Change::Post, PATH, &json!({ "mode": "returning" })).map_err(none)?;
            say("All messages go back. Once the clients are there again: warren migrate finish\n");
            Ok(())
        }
        Migrate::Release(Release { queue, vhost, connection }) => {
            let released = json!({ "release": { "vhost": vhost, "name": queue } });
            connection.api()?.change(Change::Post, PATH, &released).map_err(none)
        }
    }
}

/// Says that there is no migration, where that is what the answer means.
fn none(failure: Failure) -> Failure {
    match failure {
        Failure::NotFound { .. } => Failure::No("no such migration is under way".to_owned()),
        other => other,
    }
}

/// Makes the plan, and asks this cluster what it would refuse.
fn make(old: &Old, api: &Api) -> Result<Plan, Failure> {
    let there = There::at(&old.uri, old.http.as_deref())?;
    let mut made = plan(there.read()?, there.vhost.as_deref());
    if !there.nodes()?.is_disjoint(&processes(&api.get("/api/nodes")?)) {
        made.blocks.push("this is the same cluster".to_owned());
    }
    if api.get(PATH).is_ok() {
        made.blocks.push("a migration is under way: see warren migrate status".to_owned());
    }
    match api.answer(Change::Post, "/api/definitions?dry_run=true", &made.definitions) {
        Ok(_) => {}
        Err(Failure::Refused { status: 400, reason }) => {
            made.blocks.extend(reason.lines().filter(|line| !line.is_empty()).map(str::to_owned));
        }
        Err(other) => return Err(other),
    }
    let moving: BTreeSet<(&str, &str)> =
        made.queues.iter().map(|(vhost, name)| (vhost.as_str(), name.as_str())).collect();
    let here = api.get("/api/queues?columns=vhost,name,messages")?;
    let held: Vec<String> = list(&here)
        .iter()
        .filter(|queue| moving.contains(&(text(queue, "vhost"), text(queue, "name"))))
        .filter(|queue| queue.get("messages").and_then(Value::as_u64).is_some_and(|count| count > 0))
        .map(|queue| text(queue, "name").to_owned())
        .collect();
    if !held.is_empty() {
        made.blocks.push(format!("queues that have messages here already: {}", listed(&held)));
    }
    Ok(made)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The processes that a list of nodes has: other clusters may have nodes of the same names.
pub(super) fn processes(nodes: &Value) -> BTreeSet<(String, String)> {
    list(nodes).iter().map(|node| (text(node, "name").to_owned(), text(node, "os_pid").to_owned())).collect()
}

fn show_plan(old: &Old) -> Result<(), Failure> {
    let made = make(old, &old.connection.api()?)?;
    if old.connection.output == Output::Json {
        let clients: Vec<String> = made.clients.iter().map(shown).collect();
        print_json(&json!({
            "version": made.version, "cluster": made.cluster, "queues": made.queues.len(), "messages": made.messages,
            "clients": clients, "differs": made.differs, "blocks": made.blocks,
        }))?;
    } else {
        say(&described(&made));
    }
    if made.blocks.is_empty() { Ok(()) } else { Err(Failure::No("it cannot start like this".to_owned())) }
}

fn described(made: &Plan) -> String {
    let count = |list: &str| list_of(&made.definitions, list).len();
    let mut out = format!(
        "{} runs RabbitMQ {} on {} node(s).\n\nMoves: {} queues with {} messages, {} exchanges, {} bindings, {} users\n",
        escaped(&made.cluster),
        escaped(&made.version),
        made.nodes,
        made.queues.len(),
        made.messages,
        count("exchanges"),
        count("bindings"),
        count("users"),
    );
    let clients: Vec<String> = made.clients.iter().map(shown).collect();
    for (heading, lines) in
        [("Differs", &made.differs), ("In the way", &made.blocks), ("Connected there", &clients)]
    {
        out += &format!("\n{heading}:{}\n", if lines.is_empty() { " nothing" } else { "" });
        lines.iter().for_each(|line| out += &format!("  - {}\n", escaped(line)));
    }
    out
}

fn list_of<'a>(document: &'a Value, name: &str) -> &'a [Value] {
    document.get(name).map(list).unwrap_or_default()
}

/// The definitions in parts that a node takes over quickly. What others refer to comes first.
fn parts(definitions: &Value) -> Vec<Value> {
    const MANY: [&str; 3] = ["exchanges", "queues", "bindings"];
    let mut first = definitions.clone();
    if let Value::Object(first) = &mut first {
        MANY.iter().for_each(|name| drop(first.remove(*name)));
    }
    let mut parts = vec![first];
    for name in MANY {
        parts.extend(list_of(definitions, name).chunks(OBJECTS).map(|part| json!({ name: part })));
    }
    parts
}

fn start(old: &Old) -> Result<(), Failure> {
    let api = old.connection.api()?;
    let made = make(old, &api)?;
    if !made.blocks.is_empty() {
        say(&described(&made));
        return Err(Failure::No("nothing was started: see what is in the way".to_owned()));
    }
    for part in parts(&made.definitions) {
        api.change(Change::Post, "/api/definitions", &part)?;
    }
    let queues: Vec<Value> =
        made.queues.iter().map(|(vhost, name)| json!({ "vhost": vhost, "name": name })).collect();
    let http = old.http.as_deref().unwrap_or_default();
    api.change(Change::Put, PATH, &json!({ "uri": old.uri, "http": http, "queues": queues }))?;
    let began = Instant::now();
    loop {
        let links = Links::read(&api)?;
        let running = links.0.iter().filter(|link| text(link, "state") == "running").count();
        if running == made.queues.len() {
            say(&format!("{running} queues are linked. Clients can move now, in any order.\n"));
            return Ok(());
        }
        if began.elapsed() > LINKS_WAIT {
            let failing: Vec<String> = links.failing(|_, _| true);
            return Err(Failure::No(format!(
                "{running} of {} links run; they go on trying: {}",
                made.queues.len(),
                listed(&failing)
            )));
        }
        std::thread::sleep(RATE_OVER);
    }
}

/// The links of the queues, as the cluster reports them.
struct Links(Vec<Value>);

impl Links {
    fn read(api: &Api) -> Result<Self, Failure> {
        let current = api.get(PATH).map_err(none)?;
        Ok(Self(list_of(&current, "links").to_vec()))
    }

    /// Those links of the queues in question that do not run, with the reason.
    fn failing(&self, is_meant: impl Fn(&str, &str) -> bool) -> Vec<String> {
        let failing = self.0.iter().filter(|link| text(link, "state") != "running");
        let failing = failing.filter(|link| is_meant(text(link, "vhost"), text(link, "queue")));
        failing.map(|link| format!("{} ({})", text(link, "queue"), text(link, "reason"))).collect()
    }

    fn forwarded(&self) -> BTreeMap<(String, String), u64> {
        let count = |link: &Value| link.get("forwarded").and_then(Value::as_u64).unwrap_or_default();
        let key = |link: &Value| (text(link, "vhost").to_owned(), text(link, "queue").to_owned());
        self.0.iter().map(|link| (key(link), count(link))).collect()
    }
}

/// What is known of the migration that is under way.
struct Current {
    mode: String,
    there: There,
    queues: BTreeSet<(String, String)>,
}

impl Current {
    fn read(api: &Api) -> Result<Self, Failure> {
        let current = api.get(&format!("{PATH}?credentials=true")).map_err(none)?;
        let queues = list_of(&current, "queues").iter();
        let queues = queues.map(|queue| (text(queue, "vhost").to_owned(), text(queue, "name").to_owned()));
        Ok(Self {
            mode: text(&current, "mode").to_owned(),
            there: There::at(text(&current, "uri"), Some(text(&current, "http")))?,
            queues: queues.collect(),
        })
    }
}

fn status(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let current = Current::read(&api)?;
    let (before, began) = (Links::read(&api)?.forwarded(), Instant::now());
    std::thread::sleep(RATE_OVER);
    let links = Links::read(&api)?;
    let seconds = began.elapsed().as_secs_f64();
    let now = links.forwarded();
    let clients = match current.there.clients() {
        Ok(clients) => Some(clients),
        Err(failure) => {
            eprintln!("warning: it is not known who uses the other broker: {failure}");
            None
        }
    };
    if connection.output == Output::Json {
        let clients: Option<Vec<String>> = clients.map(|clients| clients.iter().map(shown).collect());
        return print_json(&json!({ "mode": current.mode, "links": links.0, "clients_there": clients }));
    }
    let mut table = Table::new(&["vhost", "queue", "state", "left there", "came", "a second", "reason"], 3);
    for link in &links.0 {
        let key = (text(link, "vhost").to_owned(), text(link, "queue").to_owned());
        let count = |counts: &BTreeMap<_, u64>| counts.get(&key).copied().unwrap_or_default();
        let rate = count(&now).saturating_sub(count(&before)) as f64 / seconds;
        table.row([
            key.0.clone(),
            key.1.clone(),
            field(link, "state"),
            field(link, "left"),
            field(link, "forwarded"),
            format!("{rate:.0}"),
            field(link, "reason"),
        ]);
    }
    say(&format!("{} ({} queues)\n{table}", current.mode, links.0.len()));
    let Some(clients) = clients else { return Ok(()) };
    say(&match clients.len() {
        0 => "Nobody is connected to the other broker.\n".to_owned(),
        count => format!("{count} clients still use the other broker:\n"),
    });
    for client in &clients {
        let mut does = client.consumes.clone();
        does.dedup();
        let consumes =
            if does.is_empty() { String::new() } else { format!(" consumes from {}", listed(&does)) };
        let publishes = if client.publishes { " publishes" } else { "" };
        say(&format!("  - {}:{publishes}{consumes}\n", escaped(&shown(client))));
    }
    Ok(())
}

/// # Errors
/// [`Failure::No`] while anybody is connected there.
fn nobody_there(there: &There) -> Result<(), Failure> {
    let clients: Vec<String> = there.clients()?.iter().map(shown).collect();
    if clients.is_empty() {
        return Ok(());
    }
    Err(Failure::No(format!("{} clients still use the other broker: {}", clients.len(), listed(&clients))))
}

fn finish(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let current = Current::read(&api)?;
    if current.mode == "returning" {
        return finish_return(&api, &current);
    }
    nobody_there(&current.there)?;
    api.change(Change::Post, PATH, &json!({ "mode": "finishing" })).map_err(none)?;
    let mut times = 0;
    while times < EMPTY_TIMES {
        std::thread::sleep(EMPTY_PAUSE);
        if let Err(failure) = nobody_there(&current.there) {
            // Whoever came back publishes there, perhaps: the queues go on as before.
            api.change(Change::Post, PATH, &json!({ "mode": "following" })).map_err(none)?;
            return Err(failure);
        }
        let queues = current.there.queues()?;
        let moving: Vec<&Queue> = queues
            .iter()
            .filter(|queue| current.queues.contains(&(queue.vhost.clone(), queue.name.clone())))
            .collect();
        // A queue without a leader says nothing of its messages, or that there are none.
        let left: u64 = moving.iter().map(|queue| queue.messages.unwrap_or(1)).sum();
        let delayed = current.there.delayed()?;
        // The link of a queue that is gone there has nothing to do.
        let failing = Links::read(&api)?
            .failing(|vhost, name| moving.iter().any(|queue| queue.vhost == vhost && queue.name == name));
        let is_empty = left == 0 && delayed == 0 && failing.is_empty();
        times = if is_empty { times + 1 } else { 0 };
        if !is_empty {
            let later = if delayed > 0 { format!(", and {delayed} that are not due") } else { String::new() };
            say(&format!("{left} messages are left there{later}\n"));
        }
        if !failing.is_empty() {
            say(&format!("links that do not run: {}\n", escaped(&listed(&failing))));
        }
    }
    api.change(Change::Delete, PATH, &Value::Null)?;
    say("Everything is here. The other broker has nothing left that moves, and can go.\n");
    Ok(())
}

/// Ends the way back once the queues here are empty.
fn finish_return(api: &Api, current: &Current) -> Result<(), Failure> {
    let mut times = 0;
    while times < EMPTY_TIMES {
        std::thread::sleep(RATE_OVER);
        let mut left = 0;
        for vhost in current.queues.iter().map(|(vhost, _)| vhost).collect::<BTreeSet<_>>() {
            let path = format!("/api/queues/{}?columns=vhost,name,messages", encode(vhost));
            let queues = api.get(&path)?;
            let moving = list(&queues).iter().filter(|queue| {
                current.queues.contains(&(text(queue, "vhost").to_owned(), text(queue, "name").to_owned()))
            });
            left +=
                moving.map(|queue| queue.get("messages").and_then(Value::as_u64).unwrap_or(1)).sum::<u64>();
        }
        times = if left == 0 { times + 1 } else { 0 };
        if left > 0 {
            say(&format!("{left} messages are left here\n"));
        }
    }
    api.change(Change::Delete, PATH, &Value::Null)?;
    say("Everything is back, and the migration has ended.\n");
    Ok(())
}
