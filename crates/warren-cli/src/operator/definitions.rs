//! `warren definitions`: exports, imports, compares and applies definitions.

use std::path::{Path, PathBuf};

use clap::Subcommand;

use super::api::{Failure, WriteMethod, encode};
use super::apply::{ApplyArguments, DiffArguments, apply, diff};
use super::manage::{file_error, read_definitions};
use super::preview::DryRun;
use super::{Connection, print_json};
use crate::private_file::{make_private, write_private};

/// The command line of `warren definitions`.
#[derive(Debug, Subcommand)]
pub(crate) enum Definitions {
    /// Export definitions in RabbitMQ's JSON format.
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
        /// Import a single-vhost export into this virtual host.
        #[arg(long, short = 'p', value_name = "NAME")]
        vhost: Option<String>,
        #[command(flatten)]
        dry_run: DryRun,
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
    let path = |vhost: &Option<String>| match vhost {
        Some(vhost) => format!("/api/definitions/{}", encode(vhost)),
        None => "/api/definitions".to_owned(),
    };
    match command {
        Definitions::Export { file, vhost, connection } => {
            let document = connection.api()?.get(&path(vhost))?;
            if file == Path::new("-") {
                make_private(std::io::stdout());
                return print_json(&document);
            }
            let text = serde_json::to_string_pretty(&document)
                .map_err(|error| Failure::InvalidResponse(error.to_string()))?;
            write_private(file, &(text + "\n")).map_err(|error| file_error(file, &error))
        }
        Definitions::Import { file, vhost, dry_run, connection } => {
            let document = read_definitions(file)?;
            dry_run.send(connection, WriteMethod::Post, &path(vhost), &document)?;
            super::conflicts::warn(&connection.api()?, &path(vhost), vhost.as_deref(), &document);
            Ok(())
        }
        Definitions::Diff(arguments) => diff(arguments),
        Definitions::Apply(arguments) => apply(arguments),
    }
}
