//! Declares and deletes the queues, exchange and bindings of a run.
//!
//! A queue that outlasts its run is bound to an auto-delete exchange, its *marker*. The broker deletes the marker with
//! the queue, so a later run can tell on any broker that the queue is not another one of the same name.

use bytes::BufMut as _;

use crate::amqp::client::{CHANNEL, Client};
use crate::amqp::settings::{Exchange, QueueSettings};
use crate::amqp::wire::{Envelope, Field, Reader, Write as _, method, put_method};
use crate::arguments::Plan;
use crate::error::BenchError;

/// The flags of `queue.declare` and `exchange.declare`.
const PASSIVE: u8 = 0b1;
const DURABLE: u8 = 0b10;
/// The flag of `exchange.declare` that deletes the exchange with its last binding.
const AUTO_DELETE: u8 = 0b100;

impl Plan {
    /// Returns the exchange, routing key and properties of messages for queue number `queue`.
    pub(crate) fn envelope(&self, queue: usize) -> Envelope {
        let (exchange, routing_key, mut headers) = match self.exchange {
            Exchange::Default => (String::new(), self.queue_name(queue), Vec::new()),
            Exchange::Direct => (self.exchange_name(), key(queue), Vec::new()),
            Exchange::Topic => {
                (self.exchange_name(), format!("bench.{}.message.sent", key(queue)), Vec::new())
            }
            Exchange::Headers => (self.exchange_name(), String::new(), header(queue)),
            Exchange::Fanout => (self.exchange_name(), String::new(), Vec::new()),
        };
        headers.extend_from_slice(&self.headers.fixed);
        let keys = self.headers.keys.clone();
        Envelope {
            exchange,
            routing_key,
            mandatory: self.mandatory,
            random_body: self.random_bodies,
            persistent: self.persistent,
            headers,
            keys,
        }
    }

    fn exchange_name(&self) -> String {
        format!("{}-{}", self.queue_prefix, self.exchange.kind().unwrap_or_default())
    }

    fn marker_name(&self, queue: usize) -> String {
        format!("{}.warren-bench", self.queue_name(queue))
    }

    /// Describes a queue or the exchange of the run, if it exists already.
    pub(crate) fn find_existing(&self, client: &mut Client) -> Result<Option<String>, BenchError> {
        if let Some(queue) = find_queue(client, (0..self.queues).map(|queue| self.queue_name(queue)))? {
            return Ok(Some(queue));
        }
        let exchange = self.exchange_name();
        let exists = self.exchange.kind().is_some() && exchange_exists(client, &exchange)?;
        Ok(exists.then(|| format!("exchange '{exchange}'")))
    }

    /// Returns a queue of the run that has no marker.
    pub(crate) fn find_foreign(&self, client: &mut Client) -> Result<Option<String>, BenchError> {
        for queue in 0..self.queues {
            if !exchange_exists(client, &self.marker_name(queue))? {
                return Ok(Some(self.queue_name(queue)));
            }
        }
        Ok(None)
    }

    /// Declares the queues, the exchange and the bindings. With `--force`, it deletes existing ones first.
    ///
    /// # Errors
    /// Returns an error if the broker refuses a request.
    pub(crate) fn set_up(&self, client: &mut Client) -> Result<(), BenchError> {
        if self.force {
            self.tear_down(client)?;
        }
        for queue in 0..self.queues {
            declare_queue(client, &self.queue_name(queue), &self.queue_settings)?;
            if self.keep {
                self.declare_exchange(client, &self.marker_name(queue), "fanout")?;
                bind(client, &self.queue_name(queue), &self.marker_name(queue), "", &[])?;
            }
        }
        let Some(kind) = self.exchange.kind() else {
            return Ok(());
        };
        let exchange = self.exchange_name();
        if self.force {
            delete_exchange(client, &exchange)?;
        }
        self.declare_exchange(client, &exchange, kind)?;
        for queue in 0..self.queues {
            let (pattern, headers) = match self.exchange {
                Exchange::Default | Exchange::Fanout => (String::new(), Vec::new()),
                Exchange::Direct => (key(queue), Vec::new()),
                Exchange::Topic => (format!("*.{}.#", key(queue)), Vec::new()),
                Exchange::Headers => (String::new(), header(queue)),
            };
            bind(client, &self.queue_name(queue), &exchange, &pattern, &headers)?;
        }
        // Bindings that match no message make routing more expensive.
        for extra in 0..self.extra_bindings {
            let (pattern, headers) = match self.exchange {
                Exchange::Default | Exchange::Fanout => break,
                Exchange::Direct => (format!("other-{extra}"), Vec::new()),
                Exchange::Topic => (format!("*.other-{extra}.#"), Vec::new()),
                Exchange::Headers => (String::new(), header(self.queues + extra)),
            };
            bind(client, &self.queue_name(extra % self.queues.max(1)), &exchange, &pattern, &headers)?;
        }
        Ok(())
    }

    fn declare_exchange(&self, client: &mut Client, exchange: &str, kind: &str) -> Result<(), BenchError> {
        let flags = AUTO_DELETE | if self.queue_settings.durable { DURABLE } else { 0 };
        let declaration = exchange_declaration(exchange, kind, flags);
        client.call(&declaration, method::EXCHANGE_DECLARE_OK, "exchange.declare").map(|_arguments| ())
    }

    /// Deletes the queues, if they exist. The broker deletes the run's exchanges with them.
    pub(crate) fn tear_down(&self, client: &mut Client) -> Result<(), BenchError> {
        (0..self.queues).try_for_each(|queue| delete_queue(client, &self.queue_name(queue)))
    }

    /// Returns the total number of ready messages in the queues. The queues must exist.
    pub(crate) fn depth(&self, client: &mut Client) -> Result<u64, BenchError> {
        (0..self.queues).map(|queue| queue_depth(client, &self.queue_name(queue))).sum()
    }
}

fn key(queue: usize) -> String {
    format!("queue-{queue}")
}

fn header(queue: usize) -> Vec<(String, Field)> {
    vec![("queue".to_owned(), Field::Integer(i64::try_from(queue).unwrap_or(i64::MAX)))]
}

/// Appends a `queue.declare` frame to `out`.
pub(crate) fn put_declare(out: &mut Vec<u8>, queue: &str, settings: &QueueSettings) {
    put_method(out, CHANNEL, method::QUEUE_DECLARE, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.push(if settings.durable { DURABLE } else { 0 });
        out.table(&settings.arguments);
    });
}

/// Appends a `queue.delete` frame to `out`.
pub(crate) fn put_delete(out: &mut Vec<u8>, queue: &str) {
    put_method(out, CHANNEL, method::QUEUE_DELETE, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.push(0);
    });
}

/// Declares a queue and waits for the response.
pub(crate) fn declare_queue(
    client: &mut Client,
    queue: &str,
    settings: &QueueSettings,
) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_declare(&mut out, queue, settings);
    client.call(&out, method::QUEUE_DECLARE_OK, "queue.declare").map(|_arguments| ())
}

/// Deletes a queue and waits for the response.
pub(crate) fn delete_queue(client: &mut Client, queue: &str) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_delete(&mut out, queue);
    client.call(&out, method::QUEUE_DELETE_OK, "queue.delete").map(|_arguments| ())
}

/// Describes the first of these queues that exists.
pub(crate) fn find_queue(
    client: &mut Client,
    queues: impl Iterator<Item = String>,
) -> Result<Option<String>, BenchError> {
    for queue in queues {
        if client.exists(&passive_declaration(&queue), method::QUEUE_DECLARE_OK)? {
            return Ok(Some(format!("queue '{queue}'")));
        }
    }
    Ok(None)
}

fn exchange_exists(client: &mut Client, exchange: &str) -> Result<bool, BenchError> {
    client.exists(&exchange_declaration(exchange, "fanout", PASSIVE), method::EXCHANGE_DECLARE_OK)
}

fn exchange_declaration(exchange: &str, kind: &str, flags: u8) -> Vec<u8> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::EXCHANGE_DECLARE, |out| {
        out.put_u16(0);
        out.short_string(exchange);
        out.short_string(kind);
        out.push(flags);
        out.table(&[]);
    });
    out
}

fn delete_exchange(client: &mut Client, exchange: &str) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::EXCHANGE_DELETE, |out| {
        out.put_u16(0);
        out.short_string(exchange);
        out.push(0);
    });
    client.call(&out, method::EXCHANGE_DELETE_OK, "exchange.delete").map(|_arguments| ())
}

fn passive_declaration(queue: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::QUEUE_DECLARE, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.push(PASSIVE);
        out.table(&[]);
    });
    out
}

fn queue_depth(client: &mut Client, queue: &str) -> Result<u64, BenchError> {
    let arguments = client.call(&passive_declaration(queue), method::QUEUE_DECLARE_OK, "queue.declare")?;
    let mut arguments = Reader(&arguments);
    let messages = arguments.short_string().and_then(|_name| arguments.u32());
    Ok(messages.map_or(0, u64::from))
}

fn bind(
    client: &mut Client,
    queue: &str,
    exchange: &str,
    pattern: &str,
    headers: &[(String, Field)],
) -> Result<(), BenchError> {
    let mut out = Vec::new();
    put_method(&mut out, CHANNEL, method::QUEUE_BIND, |out| {
        out.put_u16(0);
        out.short_string(queue);
        out.short_string(exchange);
        out.short_string(pattern);
        out.push(0);
        out.table(headers);
    });
    client.call(&out, method::QUEUE_BIND_OK, "queue.bind").map(|_arguments| ())
}
