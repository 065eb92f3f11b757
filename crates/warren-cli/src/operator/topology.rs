//! `warren exchanges`, and the bindings and optional arguments that it shares with `warren queues`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use warren_api::{Binding, Table};
use warren_types::size::parse_size;

use super::Connection;
use super::api::{Failure, WriteMethod, encode};
use super::manage::{VhostOption, delete, delete_at, list};

/// The command line of `warren exchanges`.
#[derive(Debug, Subcommand)]
pub(crate) enum Exchanges {
    /// List the exchanges.
    List(Connection),
    /// List the bindings of all exchanges.
    Bindings(Connection),
    /// Create a durable exchange, unless an equivalent one exists.
    Declare {
        /// The exchange's type, such as direct, fanout, topic or headers.
        #[arg(long = "type", value_name = "TYPE", default_value = "direct")]
        kind: String,
        #[command(flatten)]
        arguments: OptionalArguments,
        #[command(flatten)]
        target: ExchangeTarget,
    },
    /// Bind an exchange to another exchange.
    Bind(BindingArguments),
    /// Delete a binding between two exchanges.
    Unbind(BindingArguments),
    /// Delete an exchange and its bindings.
    Delete {
        /// Fail if the exchange is the source of a binding.
        #[arg(long)]
        if_unused: bool,
        #[command(flatten)]
        target: ExchangeTarget,
    },
}

/// The exchange that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct ExchangeTarget {
    /// The exchange's name.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    exchange: String,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    connection: Connection,
}

/// The `--argument` option.
#[derive(Debug, Args)]
pub(crate) struct OptionalArguments {
    /// An optional argument. The value is JSON, or else a string. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_argument)]
    argument: Vec<(String, Value)>,
}

impl OptionalArguments {
    pub(super) fn table(&self) -> Table {
        self.argument.iter().cloned().collect()
    }
}

/// The queue arguments that are sizes. The broker accepts only integers for them.
const SIZES: [&str; 4] = [
    "x-max-length-bytes",
    "x-max-in-memory-bytes",
    "x-stream-filter-size-bytes",
    "x-stream-max-segment-size-bytes",
];

pub(super) fn parse_argument(text: &str) -> Result<(String, Value), String> {
    let (key, value) = parse_field(text)?;
    let size = value.as_str().filter(|_| SIZES.contains(&key.as_str())).map(parse_size).transpose()?;
    Ok((key, size.map_or(value, Value::from)))
}

/// Parses `KEY=VALUE`. A value that is not JSON is a string, and so is a number that a field table would alter.
///
/// # Errors
/// Returns a message if the text has no key.
pub fn parse_field(text: &str) -> Result<(String, Value), &'static str> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    let is_exact = |parsed: &Value| {
        parsed
            .as_number()
            .is_none_or(|number| (number.is_i64() || number.is_f64()) && number.to_string() == value)
    };
    Ok((key.to_owned(), serde_json::from_str(value).ok().filter(is_exact).unwrap_or_else(|| value.into())))
}

/// The arguments of `bind` and `unbind`.
#[derive(Debug, Args)]
pub(crate) struct BindingArguments {
    /// The name of the destination, which receives the messages.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// The source exchange.
    #[arg(long, short, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    exchange: String,
    /// The binding key.
    #[arg(long, short = 'k', value_name = "KEY", default_value = "")]
    routing_key: String,
    #[command(flatten)]
    arguments: OptionalArguments,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    connection: Connection,
}

/// The type of a binding's destination.
#[derive(Clone, Copy)]
pub(super) enum Destination {
    Queue,
    Exchange,
}

impl BindingArguments {
    fn path(&self, destination: Destination) -> String {
        let kind = match destination {
            Destination::Queue => "q",
            Destination::Exchange => "e",
        };
        let (vhost, source, name) =
            (encode(&self.location.vhost), encode(&self.exchange), encode(&self.name));
        format!("/api/bindings/{vhost}/e/{source}/{kind}/{name}")
    }

    pub(super) fn bind(&self, destination: Destination) -> Result<(), Failure> {
        let request = json!({ "routing_key": self.routing_key, "arguments": self.arguments.table() });
        self.connection.api()?.change(WriteMethod::Post, &self.path(destination), &request)
    }

    pub(super) fn unbind(&self, destination: Destination) -> Result<(), Failure> {
        let (api, path, arguments) = (self.connection.api()?, self.path(destination), self.arguments.table());
        let bindings: Vec<Binding> = api.get_as(&path)?;
        match bindings
            .iter()
            .find(|found| found.routing_key == self.routing_key && found.arguments == arguments)
        {
            Some(binding) => delete_at(&api, &format!("{path}/{}", encode(&binding.properties_key))),
            None => Err(Failure::NotFound {
                path,
                reason: format!("none has the key '{}' and these arguments", self.routing_key),
            }),
        }
    }
}

/// Runs `warren exchanges`.
pub(crate) fn exchanges(command: &Exchanges) -> Result<(), Failure> {
    let path = |target: &ExchangeTarget| target.location.path("exchanges", &target.exchange);
    match command {
        Exchanges::List(connection) => {
            list(connection, "/api/exchanges", &["vhost", "name", "type", "arguments"])
        }
        Exchanges::Bindings(connection) => list(
            connection,
            "/api/bindings",
            &["vhost", "source", "destination", "destination_type", "routing_key", "arguments"],
        ),
        Exchanges::Declare { kind, arguments, target } => {
            let request = json!({ "type": kind, "durable": true, "arguments": arguments.table() });
            target.connection.api()?.put(&path(target), &request)
        }
        Exchanges::Bind(binding) => binding.bind(Destination::Exchange),
        Exchanges::Unbind(binding) => binding.unbind(Destination::Exchange),
        Exchanges::Delete { if_unused, target } => {
            delete(&target.connection, &format!("{}?if-unused={if_unused}", path(target)))
        }
    }
}
