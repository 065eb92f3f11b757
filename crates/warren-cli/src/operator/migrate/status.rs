//! `warren migrate status`: shows the links, the clients of the old broker, and the operator's next step.

use std::time::{Duration, Instant};

use serde_json::json;
use warren_api::migrate::Mode;

use super::old_broker::{Client, connected_clients};
use super::progress::Progress;
use super::state::State;
use super::text::{bullet_list, join_names};
use crate::operator::api::Failure;
use crate::operator::table::{Table, or_dash};
use crate::operator::{Connection, Output, print_json, print_stdout};

/// The interval over which message rates are measured.
const RATE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn show(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let (before, started) = (State::read(&api)?, Instant::now());
    std::thread::sleep(RATE_INTERVAL);
    let state = State::read(&api)?;
    let seconds = started.elapsed().as_secs_f64();
    let (clients, problems) = match state.old.clients() {
        Ok(clients) => (Some(clients), Progress::read(&api, &state)?.problems()),
        Err(failure) => (None, vec![format_unreachable(&failure)]),
    };
    let local_clients = match state.mode {
        Mode::Return => Some(connected_clients(&api, state.old.vhost.as_deref())?),
        Mode::Follow | Mode::Drain => None,
    };
    let next = next_step(state.mode);
    if connection.output == Output::Json {
        let names = |clients: Vec<Client>| Vec::from_iter(clients.iter().map(ToString::to_string));
        let links: Vec<_> = state.links.values().collect();
        return print_json(&json!({
            "mode": state.mode.name(), "links": links, "clients_there": clients.map(names),
            "clients_here": local_clients.map(names), "problems": problems, "next": next,
        }));
    }
    // Scripts depend on these column names.
    let mut table = Table::new(&["vhost", "queue", "state", "left there", "came", "a second", "reason"], 3);
    for (queue, link) in &state.links {
        let forwarded_before = before.links.get(queue).map_or(0, |link| link.forwarded);
        let rate = link.forwarded.saturating_sub(forwarded_before) as f64 / seconds;
        table.row([
            queue.vhost.clone(),
            queue.name.clone(),
            link.state.clone(),
            or_dash(link.left),
            link.forwarded.to_string(),
            format!("{rate:.0}"),
            or_dash(link.reason.as_ref()),
        ]);
    }
    print_stdout(&format!("{} ({} queues)\n{table}", state.mode.name(), state.links.len()));
    // Show the clients of whichever broker the messages are moving away from.
    let (broker, remaining) =
        if local_clients.is_some() { ("this cluster", local_clients) } else { ("the old broker", clients) };
    match remaining.as_deref() {
        None => {}
        Some([]) => print_stdout(&format!("No clients are connected to {broker}.\n")),
        Some(clients) => {
            let lines: Vec<String> = clients.iter().map(describe).collect();
            print_stdout(&format!("Clients still connected to {broker}:\n{}", bullet_list(&lines)));
        }
    }
    if !problems.is_empty() {
        print_stdout(&format!("Problems:\n{}", bullet_list(&problems)));
    }
    print_stdout(&format!("Next: {next}\n"));
    Ok(())
}

fn format_unreachable(failure: &Failure) -> String {
    format!(
        "Failed to query the old broker: {failure}. While its links are down, a queue holds back the messages \
         published here; `warren migrate release QUEUE` delivers them. If the old broker is permanently lost, run \
         `warren migrate finish --force`."
    )
}

fn next_step(mode: Mode) -> &'static str {
    match mode {
        Mode::Follow => {
            "move all clients here and run `warren migrate finish`, or undo with `warren migrate back`."
        }
        Mode::Drain => "wait for `warren migrate finish`, or run it again if it was interrupted.",
        Mode::Return => "move all clients back to the old broker and run `warren migrate finish`.",
    }
}

fn describe(client: &Client) -> String {
    let mut activities = Vec::new();
    if client.publishes {
        activities.push("publishes".to_owned());
    }
    if !client.consumes.is_empty() {
        activities.push(format!("consumes from {}", join_names(&Vec::from_iter(&client.consumes))));
    }
    if activities.is_empty() { client.to_string() } else { format!("{client}: {}", activities.join(", ")) }
}
