//! `warren top`: the cluster on one screen that refreshes. Off a terminal it prints one page.

mod page;
mod screen;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;

use self::page::{Order, Page, Seen};
use self::screen::{Key, Screen};
use super::api::{Api, Failure};
use super::{Connection, Output, print_json, say};

/// The queues that are shown off a terminal.
const PLAIN_ROWS: usize = 20;

/// The command line of `warren top`.
#[derive(Debug, Args)]
pub(crate) struct TopArguments {
    /// Time between two looks, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    every: u64,
    /// Which queues come first.
    #[arg(long, value_enum, default_value_t = Order::Rate)]
    sort: Order,
    #[command(flatten)]
    connection: Connection,
}

/// `warren top`.
///
/// # Errors
/// [`Failure`] when the node cannot be asked. On a screen that has begun, the page says so instead.
pub(crate) fn top(arguments: &TopArguments) -> Result<(), Failure> {
    let api = arguments.connection.api()?;
    if arguments.connection.output == Output::Json {
        return print_json(&page::facts(&api, arguments.sort, PLAIN_ROWS)?.json());
    }
    if !(std::io::stdout().is_terminal() && std::io::stdin().is_terminal()) {
        say(&page::facts(&api, arguments.sort, PLAIN_ROWS)?.lines(&Seen::default()).join("\n"));
        say("\n");
        return Ok(());
    }
    watch(&api, arguments)
}

fn watch(api: &Api, arguments: &TopArguments) -> Result<(), Failure> {
    let (mut order, mut seen) = (arguments.sort, Seen::default());
    // The first look tells whether there is anything to watch.
    let mut latest: Result<Page, Failure> = Ok(page::facts(api, order, PLAIN_ROWS)?);
    let failed = |error: std::io::Error| Failure::Usage(format!("this terminal cannot be used: {error}"));
    let screen = Screen::open().map_err(failed)?;
    loop {
        let (width, height) = screen.size();
        let lines = match &latest {
            Ok(page) => {
                seen.look(page);
                page.lines(&seen)
            }
            Err(failure) => vec![format!("No answer: {failure}"), "Asking again ...".to_owned()],
        };
        screen.draw(&lines, width, height).map_err(failed)?;
        match screen.key(Duration::from_secs(arguments.every)).map_err(failed)? {
            Some(Key::Quit) => return Ok(()),
            Some(Key::Sort) => order = order.next(),
            None => {}
        }
        latest = page::facts(api, order, height);
    }
}
