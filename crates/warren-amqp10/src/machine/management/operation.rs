//! Translates a management request into broker requests, and their replies into the response.

use warren_message::amqp10::to_field;
use warren_message::amqp10::uri::unescape;
use warren_types::link::{BindingPath, LinkReply, LinkRequest};
use warren_types::request::{
    Binding, ExchangeBinding, ExchangeDeclare, ExchangeDelete, QueueDeclare, QueueDelete, QueuePurge, Reply,
    Request, UpdateSecret,
};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use super::response::{Response, arguments_hash};
use crate::Value;

const NAME_MAX_BYTES: usize = 255;

/// What the reply to the current broker request means.
#[derive(Debug)]
pub(super) enum Operation {
    /// It tells whether this queue exists already, which decides between the statuses 200 and 201.
    FindQueue(QueueDeclare),
    DeclareQueue {
        status: u16,
    },
    DescribeQueue {
        status: u16,
    },
    /// It is the number of messages that were purged or deleted.
    CountMessages,
    /// It only reports success.
    Change,
    ListBindings(BindingPath),
    /// It lists the bindings among which is the one with this hash of its arguments.
    FindBinding(BindingPath, String),
}

fn bad_request(text: impl Into<String>) -> Response {
    Response::text(400, text)
}

fn link(request: LinkRequest) -> Request {
    Request::Link(Box::new(request))
}

impl Operation {
    /// Returns the first broker request, or the response if the request is invalid.
    pub(super) fn parse(method: &str, path: &str, body: &Value) -> Result<(Self, Request), Response> {
        if let ("GET", Some(query)) = (method, path.strip_prefix("/bindings?")) {
            // In a query, a plus sign stands for a space.
            let path = binding_path(&query.replace('+', "%20"), '&')?;
            return Ok((Self::ListBindings(path.clone()), link(LinkRequest::ListBindings(path))));
        }
        Ok(match (method, path.splitn(5, '/').collect::<Vec<_>>().as_slice()) {
            ("GET", ["", "queues", queue]) => {
                (Self::DescribeQueue { status: 200 }, link(LinkRequest::DescribeQueue(name(queue)?)))
            }
            ("PUT", ["", "queues", queue]) => {
                let declare = queue_declare(name(queue)?, body)?;
                let find = link(LinkRequest::DescribeDeclared(declare.name.clone()));
                (Self::FindQueue(declare), find)
            }
            ("DELETE", ["", "queues", queue]) => {
                let delete = QueueDelete { queue: name(queue)?, if_unused: false, if_empty: false };
                (Self::CountMessages, Request::QueueDelete(delete))
            }
            ("DELETE", ["", "queues", queue, "messages"]) => {
                (Self::CountMessages, Request::QueuePurge(QueuePurge { queue: name(queue)? }))
            }
            ("PUT", ["", "exchanges", exchange]) => {
                (Self::Change, Request::ExchangeDeclare(exchange_declare(name(exchange)?, body)?))
            }
            ("DELETE", ["", "exchanges", exchange]) => (
                Self::Change,
                Request::ExchangeDelete(ExchangeDelete { name: name(exchange)?, if_unused: false }),
            ),
            ("POST", ["", "bindings"]) => (Self::Change, bind(body)?),
            ("DELETE", ["", "bindings", segment]) => {
                let (path, hash) =
                    (binding_path(segment, ';')?, parameter(segment, ';', "args").unwrap_or_default());
                match hash {
                    "" => (Self::Change, binding_request(path, FieldTable::default(), Change::Unbind)),
                    _ => (
                        Self::FindBinding(path.clone(), hash.to_owned()),
                        link(LinkRequest::ListBindings(path)),
                    ),
                }
            }
            ("PUT", ["", "auth", "tokens"]) => {
                let Value::Binary(secret) = body else { return Err(bad_request("the token must be binary")) };
                let update = UpdateSecret { secret: secret.clone(), reason: "PUT /auth/tokens".to_owned() };
                (Self::Change, Request::UpdateSecret(update))
            }
            _ => return Err(bad_request("unknown management method or path")),
        })
    }

    /// Takes the reply to the current broker request. Returns the next request, or the response.
    pub(super) fn advance(&mut self, reply: Result<Reply, AmqpError>) -> Result<Request, Response> {
        match (std::mem::replace(self, Self::Change), reply) {
            (Self::FindQueue(declare), found) if !matches!(&found, Err(error) if error.code != ReplyCode::NotFound) =>
            {
                *self = Self::DeclareQueue { status: if found.is_ok() { 200 } else { 201 } };
                Ok(Request::QueueDeclare(declare))
            }
            (Self::DeclareQueue { status }, Ok(Reply::QueueDeclared { name, .. })) => {
                *self = Self::DescribeQueue { status };
                Ok(link(LinkRequest::DescribeDeclared(name)))
            }
            (Self::DescribeQueue { status }, Ok(Reply::Link(LinkReply::Queue(details)))) => {
                Err(Response::queue(status, *details))
            }
            (Self::CountMessages, Ok(Reply::Purged(count) | Reply::Deleted(count))) => {
                Err(Response::message_count(count))
            }
            (Self::ListBindings(path), Ok(Reply::Link(LinkReply::Bindings(bindings)))) => {
                Err(Response::bindings(&path, &bindings))
            }
            (Self::FindBinding(path, hash), Ok(Reply::Link(LinkReply::Bindings(bindings)))) => {
                let arguments = bindings.into_iter().find(|arguments| arguments_hash(arguments) == hash);
                arguments
                    .map(|arguments| binding_request(path, arguments, Change::Unbind))
                    .ok_or(Response::NO_CONTENT)
            }
            (Self::Change, Err(error)) => Err(Response::error(error, 400)),
            (_, Err(error)) => Err(Response::error(error, 404)),
            (_, Ok(_)) => Err(Response::NO_CONTENT),
        }
    }
}

fn checked(name: String) -> Result<String, Response> {
    match name.len() > NAME_MAX_BYTES {
        true => Err(bad_request(format!("a name or key exceeds {NAME_MAX_BYTES} bytes"))),
        false => Ok(name),
    }
}

fn name(segment: &str) -> Result<String, Response> {
    let name =
        checked(unescape(segment).ok_or_else(|| bad_request("invalid percent-encoding in the path"))?)?;
    if name.contains(['\r', '\n']) {
        Err(bad_request("a name must not contain line breaks"))
    } else {
        Ok(name)
    }
}

fn parameter<'a>(text: &'a str, separator: char, key: &str) -> Option<&'a str> {
    text.split(separator).find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
}

fn binding_path(text: &str, separator: char) -> Result<BindingPath, Response> {
    let field = |key: &str| {
        // Some clients do not escape a slash in a query.
        let value = parameter(text, separator, key).and_then(|value| unescape(&value.replace('/', "%2F")));
        checked(
            value.ok_or_else(|| bad_request(format!("missing or invalid '{key}' in the binding's path")))?,
        )
    };
    let is_to_queue = parameter(text, separator, "dste").is_none();
    let destination = field(if is_to_queue { "dstq" } else { "dste" })?;
    Ok(BindingPath { source: field("src")?, destination, is_to_queue, key: field("key")? })
}

/// The fields of a request's body.
struct Body<'a>(&'a Value);

impl<'a> Body<'a> {
    fn new(body: &'a Value, known: &[&str]) -> Result<Self, Response> {
        let Value::Map(entries) = body else { return Err(bad_request("the body must be a map")) };
        match entries.iter().map(|(key, _)| key.as_str().unwrap_or_default()).find(|key| !known.contains(key))
        {
            Some(unknown) => Err(bad_request(format!("unknown field '{unknown}'"))),
            None => Ok(Self(body)),
        }
    }

    fn get<T>(&self, key: &str, convert: impl FnOnce(&Value) -> Option<T>) -> Result<Option<T>, Response> {
        let value = self.0.get(key).filter(|value| **value != Value::Null);
        value
            .map(|value| convert(value).ok_or_else(|| bad_request(format!("invalid field '{key}'"))))
            .transpose()
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool, Response> {
        Ok(self
            .get(key, |value| if let Value::Bool(flag) = value { Some(*flag) } else { None })?
            .unwrap_or(default))
    }

    fn text(&self, key: &str) -> Result<Option<String>, Response> {
        self.get(key, |value| value.as_str().map(str::to_owned))?.map(checked).transpose()
    }

    /// Returns the arguments. One that cannot be converted is an error, since dropping it would change the meaning.
    fn arguments(&self) -> Result<FieldTable, Response> {
        let convert = |value: &Value| match (value, to_field(value)?) {
            (Value::Map(entries), AMQPValue::FieldTable(table)) if table.inner().len() == entries.len() => {
                Some(table)
            }
            _ => None,
        };
        Ok(self.get("arguments", convert)?.unwrap_or_default())
    }
}

fn queue_declare(name: String, body: &Value) -> Result<QueueDeclare, Response> {
    if name.is_empty() {
        return Err(bad_request("declare queue with empty name not allowed"));
    }
    let body = Body::new(body, &["durable", "exclusive", "auto_delete", "arguments"])?;
    Ok(QueueDeclare {
        name,
        passive: false,
        durable: body.flag("durable", true)?,
        exclusive: body.flag("exclusive", false)?,
        auto_delete: body.flag("auto_delete", false)?,
        no_wait: true,
        arguments: body.arguments()?,
    })
}

fn exchange_declare(name: String, body: &Value) -> Result<ExchangeDeclare, Response> {
    let body = Body::new(body, &["type", "durable", "auto_delete", "internal", "arguments"])?;
    Ok(ExchangeDeclare {
        name,
        kind: body.text("type")?.unwrap_or_else(|| "direct".to_owned()),
        passive: false,
        durable: body.flag("durable", true)?,
        auto_delete: body.flag("auto_delete", false)?,
        internal: body.flag("internal", false)?,
        arguments: body.arguments()?,
    })
}

fn bind(body: &Value) -> Result<Request, Response> {
    let body = Body::new(
        body,
        &["source", "destination_queue", "destination_exchange", "binding_key", "arguments"],
    )?;
    let required = |key: &str| body.text(key)?.ok_or_else(|| bad_request(format!("missing field '{key}'")));
    let is_to_queue = body.text("destination_exchange")?.is_none();
    let destination = required(if is_to_queue { "destination_queue" } else { "destination_exchange" })?;
    let key = body.text("binding_key")?.unwrap_or_default();
    let path = BindingPath { source: required("source")?, destination, is_to_queue, key };
    Ok(binding_request(path, body.arguments()?, Change::Bind))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Bind,
    Unbind,
}

fn binding_request(path: BindingPath, arguments: FieldTable, change: Change) -> Request {
    let BindingPath { source, destination, is_to_queue, key: routing_key } = path;
    if is_to_queue {
        let binding = Binding { queue: destination, exchange: source, routing_key, arguments };
        if change == Change::Bind { Request::QueueBind(binding) } else { Request::QueueUnbind(binding) }
    } else {
        let binding = ExchangeBinding { destination, source, routing_key, arguments };
        if change == Change::Bind { Request::ExchangeBind(binding) } else { Request::ExchangeUnbind(binding) }
    }
}
