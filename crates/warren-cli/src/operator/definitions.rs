//! `warren definitions`: exports, imports, compares and applies definitions.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;

use super::api::{Failure, WriteMethod, encode};
use super::apply::{ApplyArguments, DiffArguments, apply, diff};
use super::manage::{file_error, read_definitions};
use super::plan::{self, Consent};
use super::plan_text::{render, render_overwrites};
use super::{Connection, print_json};
use crate::private_file::{make_private, write_private};

/// The command line of `warren definitions`.
#[derive(Debug, Subcommand)]
pub(crate) enum Definitions {
    /// Export definitions in RabbitMQ's JSON format, without the queues that belong to clients.
    Export {
        /// The output file; `-` means stdout.
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Export only this virtual host. The output omits its name.
        #[arg(long, short = 'p', value_name = "NAME")]
        vhost: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Import definitions exported from Warren or RabbitMQ. Nothing is deleted.
    Import {
        /// The input file; `-` means stdin.
        file: PathBuf,
        /// Import into this virtual host: all of a single-vhost export, or its part of a full export.
        #[arg(long, short = 'p', value_name = "NAME")]
        vhost: Option<String>,
        /// Show what the import would create, overwrite and lose, and change nothing.
        #[arg(long)]
        dry_run: bool,
        /// Import the file even if that replaces a password, or removes messages, history or a safeguard such as a dead
        /// letter exchange.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show how the cluster differs from a definitions file. Exits with 1 if it does.
    Diff(DiffArguments),
    /// Make the cluster match a definitions file. Existing queues are altered in place.
    Apply(ApplyArguments),
}

/// Runs `warren definitions`.
pub(crate) fn definitions(command: &Definitions) -> Result<(), Failure> {
    match command {
        Definitions::Export { file, vhost, connection } => {
            let document = with_path(vhost.as_deref(), |path| connection.api()?.get(path))?;
            if file == Path::new("-") {
                make_private(std::io::stdout());
                return print_json(&document);
            }
            let text = serde_json::to_string_pretty(&document)
                .map_err(|error| Failure::InvalidResponse(error.to_string()))?;
            write_private(file, &(text + "\n")).map_err(|error| file_error(file, &error))
        }
        Definitions::Import { file, vhost, dry_run, force, connection } => {
            let (document, api) = (read_definitions(file)?, connection.api()?);
            with_path(vhost.as_deref(), |path| match dry_run {
                true => {
                    let preview = plan::preview(&api, WriteMethod::Post, path, &document)?;
                    connection.print(preview, |preview| render(&preview))
                }
                false => {
                    let consent = Consent::from_force(*force);
                    let plan = plan::approve(&api, WriteMethod::Post, path, &document, consent)?;
                    // The command line does not show which users and permissions a file overwrites, so a script's
                    // log must. A terminal has got the whole plan.
                    if !std::io::stderr().is_terminal() {
                        eprint!("{}", render_overwrites(&plan));
                    }
                    api.request(WriteMethod::Post, &consent.request_path(path, &plan), &document).map(drop)
                }
            })
        }
        Definitions::Diff(arguments) => diff(arguments),
        Definitions::Apply(arguments) => apply(arguments),
    }
}

/// Sends a request to the path of the definitions. The error for a missing virtual host names it by that path.
fn with_path<T>(vhost: Option<&str>, send: impl FnOnce(&str) -> Result<T, Failure>) -> Result<T, Failure> {
    let path =
        format!("/api/definitions{}", vhost.map(|vhost| format!("/{}", encode(vhost))).unwrap_or_default());
    send(&format!("{path}?strict=true")).map_err(|failure| match failure {
        Failure::NotFound { reason, .. } => Failure::NotFound { path, reason },
        other => other,
    })
}
