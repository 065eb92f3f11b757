//! `warren publish`. No line may be published after one that failed. Lines are therefore sent in batches only to a
//! broker that stops at the first refusal, and one at a time to any other.

use std::ffi::OsString;
use std::io;

use clap::{ArgGroup, Args};
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use warren_cli::{AmqpOptions, Failure, parse_field, print_stdout};
use warren_links::client::{ClientError, Event, Outcome};
use warren_types::{Message, MessageFormat, ShortStr};

use super::input::{LineInput, read_all};
use super::progress::Progress;
use super::session::{Session, failure};

/// The maximum number of lines in flight.
const BATCH_MAX: usize = 1000;

/// The command line of `warren publish`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(crate) struct Arguments {
    /// The queue to publish to.
    #[arg(group = "target")]
    queue: Option<String>,
    /// Publish to this exchange instead of a queue.
    #[arg(long, short, value_name = "NAME", group = "target")]
    exchange: Option<String>,
    /// The routing key for --exchange [default: empty]
    #[arg(long, short = 'k', value_name = "KEY", conflicts_with = "queue")]
    routing_key: Option<String>,
    /// The message body [default: all of stdin]
    #[arg(long, short, value_name = "TEXT", allow_negative_numbers = true)]
    body: Option<OsString>,
    /// Publish each line of stdin as a message, without its LF or CRLF. A byte-order mark is removed, and UTF-16
    /// with one is converted to UTF-8.
    #[arg(long, short, conflicts_with = "body")]
    lines: bool,
    /// A header. The value is JSON, or else a string. Can be repeated.
    #[arg(long, short = 'H', value_name = "KEY=VALUE", value_parser = parse_field)]
    header: Vec<(String, Value)>,
    /// A property, such as content_type=text/plain or priority=5. Can be repeated [default: delivery_mode=2]
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_property)]
    property: Vec<(String, Value)>,
    #[command(flatten)]
    options: AmqpOptions,
}

fn parse_property(text: &str) -> Result<(String, Value), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let key = key.replace('-', "_");
    let value = match key.as_str() {
        "delivery_mode" | "priority" | "timestamp" => {
            value.parse::<u64>().map_err(|_| "expected a number")?.into()
        }
        _ => value.into(),
    };
    Ok((key, value))
}

impl Arguments {
    /// Builds the message without its body.
    fn template(&self) -> Result<Message, Failure> {
        let mut fields: Map<String, Value> = self.property.iter().cloned().collect();
        fields.entry("delivery_mode").or_insert_with(|| 2.into());
        if !self.header.is_empty() {
            fields.insert("headers".to_owned(), Value::Object(self.header.iter().cloned().collect()));
        }
        let table = warren_management::table_from_json(&fields.into()).map_err(Failure::Usage)?;
        let properties = warren_message::from_table(&table).map_err(|error| Failure::Usage(error.text))?;
        let encoded = warren_message::to_table(&properties);
        if let Some((key, _)) = self.property.iter().find(|(key, _)| !encoded.contains_key(key)) {
            return Err(Failure::Usage(format!("unknown property '{key}'; use --header for custom fields")));
        }
        let short = |name: Option<&str>| {
            ShortStr::try_from(name.unwrap_or_default()).map_err(|_| failure(ClientError::TooLong))
        };
        Ok(Message {
            exchange: short(self.exchange.as_deref())?,
            routing_key: short(self.queue.as_deref().or(self.routing_key.as_deref()))?,
            properties,
            body: Default::default(),
            format: MessageFormat::AMQP_091,
        })
    }
}

pub(super) async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let template = arguments.template()?;
    let mut session = Session::open(&arguments.options, "warren publish").await?;
    let mut progress = Progress::default();
    let result = publish_input(&mut session, arguments, &template, &mut progress).await;
    session.broker.close().await;
    if arguments.options.is_json() {
        print_stdout(&format!("{}\n", json!({ "published": progress.published() })));
    }
    if result.is_err()
        && progress.published() > 0
        && (!arguments.options.is_json() || progress.has_later_lines())
    {
        eprintln!("{}", progress.describe_stop());
    }
    result
}

async fn publish_input(
    session: &mut Session,
    arguments: &Arguments,
    template: &Message,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let read_failure = |error: io::Error| Failure::Failed(format!("failed to read stdin: {error}"));
    session.broker.select_confirms(session.channel).await.map_err(failure)?;
    if !arguments.lines {
        let body = match &arguments.body {
            Some(body) => body.as_encoded_bytes().to_vec(),
            None => session.blocking(read_all).await?.map_err(read_failure)?,
        };
        return publish(session, arguments, template, vec![body], progress).await;
    }
    let mut input = LineInput::new();
    loop {
        // The first line goes alone, so that a wrong target or a missing permission leaves no doubt about the others.
        let max = if session.broker.stops_at_refusal() && progress.sent() > 0 { BATCH_MAX } else { 1 };
        let lines;
        (lines, input) =
            session.blocking(move || Ok((input.read_batch(max)?, input))).await?.map_err(read_failure)?;
        if lines.is_empty() {
            return if progress.sent() == 0 { check_target(session, arguments).await } else { Ok(()) };
        }
        publish(session, arguments, template, lines, progress).await?;
    }
}

/// Fails if the target does not exist. Without any input, no publish detects that.
async fn check_target(session: &mut Session, arguments: &Arguments) -> Result<(), Failure> {
    let result = if let Some(exchange) = arguments.exchange.as_deref().filter(|name| !name.is_empty()) {
        session.broker.check_exchange(session.channel, exchange).await
    } else {
        let queue = arguments.queue.as_deref().or(arguments.routing_key.as_deref()).unwrap_or_default();
        session.broker.declare_passive(session.channel, queue).await.map(drop)
    };
    match result {
        // A user can publish to a queue without a permission on it, and to another connection's exclusive queue.
        Err(ClientError::Channel { code: 403 | 405, .. }) => Ok(()),
        result => result.map_err(failure),
    }
}

/// Publishes messages, and waits for all of their confirms.
async fn publish(
    session: &mut Session,
    arguments: &Arguments,
    template: &Message,
    bodies: Vec<Vec<u8>>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let Session { broker, channel, vhost } = session;
    let (exchange, key) = (template.exchange.to_string_lossy(), template.routing_key.to_string_lossy());
    let target = if exchange.is_empty() {
        format!("queue '{key}' in vhost '{vhost}'")
    } else {
        format!("exchange '{exchange}' in vhost '{vhost}'")
    };
    for body in bodies {
        broker.publish(*channel, &Message { body: body.into(), ..template.clone() });
        progress.on_sent();
    }
    let (timeout, mut cause) = (arguments.options.timeout(), String::new());
    let mut confirmed_at = Instant::now();
    while !progress.is_confirmed() {
        let remaining = timeout.saturating_sub(confirmed_at.elapsed());
        let Ok(event) = tokio::time::timeout(remaining, broker.next()).await else {
            return Err(Failure::Unfinished(format!(
                "{target} did not confirm the message within {} s{cause}; it may still be stored",
                timeout.as_secs()
            )));
        };
        match event.map_err(failure)? {
            Event::ChannelClosed { error, .. } => return Err(failure(error)),
            Event::Blocked(reason) => cause = format!(" (publishers are blocked: {reason})"),
            Event::Unblocked => cause.clear(),
            event => {
                progress.on_event(&event);
                confirmed_at = Instant::now();
            }
        }
    }
    match progress.outcome() {
        Outcome::Stored => Ok(()),
        Outcome::Refused => Err(Failure::Failed(format!(
            "{target} rejected the message, for example because of a length limit"
        ))),
        Outcome::Unroutable(_) if exchange.is_empty() => Err(Failure::missing(target)),
        Outcome::Unroutable(_) => {
            Err(Failure::Failed(format!("{target} routes the key '{key}' to no queue")))
        }
    }
}
