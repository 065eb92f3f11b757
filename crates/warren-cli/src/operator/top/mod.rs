//! `warren top`: a live view of the cluster. If stdout is not a terminal, it prints a single snapshot.

mod page;
mod screen;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;

use self::page::{LeaderHistory, Order, Page};
use self::screen::{Key, Screen};
use super::api::{Api, Failure};
use super::{Connection, Output, print_json, print_stdout};

/// Number of queues shown when stdout is not a terminal.
const PLAIN_ROWS: usize = 20;

/// The command line of `warren top`.
#[derive(Debug, Args)]
pub(crate) struct TopArguments {
    /// Refresh interval, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    every: u64,
    /// Sort order of the queues.
    #[arg(long, value_enum, default_value_t = Order::Rate)]
    sort: Order,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren top`.
///
/// # Errors
/// Returns an error if the first request fails. Later failures are shown on the screen.
pub(crate) fn top(arguments: &TopArguments) -> Result<(), Failure> {
    let api = arguments.connection.api()?;
    if arguments.connection.output == Output::Json {
        return print_json(&Page::fetch_json(&api, arguments.sort, PLAIN_ROWS)?);
    }
    if !(std::io::stdout().is_terminal() && std::io::stdin().is_terminal()) {
        print_stdout(
            &Page::fetch(&api, arguments.sort, PLAIN_ROWS)?.lines(&LeaderHistory::default()).join("\n"),
        );
        print_stdout("\n");
        return Ok(());
    }
    watch(&api, arguments)
}

fn watch(api: &Api, arguments: &TopArguments) -> Result<(), Failure> {
    let (mut order, mut history) = (arguments.sort, LeaderHistory::default());
    // Fail before taking over the terminal if the node is unreachable.
    let mut latest: Result<Page, Failure> = Ok(Page::fetch(api, order, PLAIN_ROWS)?);
    let failed = |error: std::io::Error| Failure::Usage(format!("failed to use the terminal: {error}"));
    let screen = Screen::open().map_err(failed)?;
    loop {
        let (width, height) = screen.size();
        let lines = match &latest {
            Ok(page) => {
                history.update(page);
                page.lines(&history)
            }
            Err(failure) => vec![format!("Error: {failure}"), "Retrying...".to_owned()],
        };
        screen.draw(&lines, width, height).map_err(failed)?;
        match screen.key(Duration::from_secs(arguments.every)).map_err(failed)? {
            Some(Key::Quit) => return Ok(()),
            Some(Key::Sort) => order = order.next(),
            None => {}
        }
        latest = Page::fetch(api, order, height);
    }
}
