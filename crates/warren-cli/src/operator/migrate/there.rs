//! The broker that is moved away from, as its HTTP API tells of it. Nothing there is changed.

use std::collections::BTreeSet;

use serde_json::Value;
use warren_links::uri::{AmqpUri, Endpoint};

use super::processes;
use crate::operator::api::{Api, Failure, encode};

/// The longest wait for an answer, in seconds: brokers that people leave may be slow.
const TIMEOUT_S: u64 = 60;
/// How migration links and others of this cluster are called there.
const OWN_NAMES: &[&str] = &["Migration of "];

/// The broker.
pub(super) struct There {
    api: Api,
    /// The only virtual host that moves; `None`: all do.
    pub(super) vhost: Option<String>,
}

/// A client that is connected there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) user: String,
    pub(super) vhost: String,
    pub(super) address: String,
    pub(super) protocol: String,
    /// The queues that it consumes from.
    pub(super) consumes: Vec<String>,
    /// Whether it has published.
    pub(super) publishes: bool,
}

/// A queue there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) vhost: String,
    pub(super) name: String,
    /// Ready, delivered or both; `None` when the broker does not know.
    pub(super) messages: Option<u64>,
    pub(super) state: String,
}

/// All that a plan needs.
pub(super) struct Told {
    pub(super) overview: Value,
    pub(super) definitions: Value,
    pub(super) nodes: Vec<Value>,
    pub(super) queues: Vec<Queue>,
    pub(super) clients: Vec<Client>,
}

pub(super) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

impl There {
    /// The broker at this AMQP URI. Its HTTP API is at `http`, or at the usual port of the same host.
    ///
    /// # Errors
    /// [`Failure::Usage`] when one of the two has another form.
    pub(super) fn at(uri: &str, http: Option<&str>) -> Result<Self, Failure> {
        let uri = warren_links::migration::read_uri(uri).map_err(Failure::Usage)?;
        let (base, login) = match http.filter(|http| !http.is_empty()) {
            Some(http) => split_login(http),
            None => (usual_place(&uri), None),
        };
        let password = uri.password.as_ref().map_or("guest", |password| password.reveal());
        let login = login.unwrap_or_else(|| format!("{}:{password}", uri.user.as_deref().unwrap_or("guest")));
        Ok(Self { api: Api::new(&base, &login, TIMEOUT_S, None)?, vhost: uri.vhost })
    }

    fn list(&self, path: &str) -> Result<Vec<Value>, Failure> {
        match self.api.get(path)? {
            Value::Array(items) => Ok(items),
            _ => Err(Failure::Nonsense(format!("{path} is no list"))),
        }
    }

    /// Reads everything.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) fn read(&self) -> Result<Told, Failure> {
        Ok(Told {
            overview: self.api.get("/api/overview")?,
            definitions: self.api.get("/api/definitions")?,
            nodes: self.list("/api/nodes")?,
            queues: self.queues()?,
            clients: self.clients()?,
        })
    }

    /// The processes of its nodes.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) fn nodes(&self) -> Result<BTreeSet<(String, String)>, Failure> {
        Ok(processes(&self.api.get("/api/nodes")?))
    }

    /// The queues of the virtual hosts that move.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) fn queues(&self) -> Result<Vec<Queue>, Failure> {
        let columns = "columns=vhost,name,messages,state";
        let path = match &self.vhost {
            Some(vhost) => format!("/api/queues/{}?{columns}", encode(vhost)),
            None => format!("/api/queues?{columns}"),
        };
        let read = |queue: &Value| Queue {
            vhost: text(queue, "vhost").to_owned(),
            name: text(queue, "name").to_owned(),
            messages: queue.get("messages").and_then(Value::as_u64),
            state: text(queue, "state").to_owned(),
        };
        Ok(self.list(&path)?.iter().map(read).collect())
    }

    /// Messages that exchanges keep until they are due.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) fn delayed(&self) -> Result<u64, Failure> {
        let exchanges = self.list("/api/exchanges")?;
        let here = exchanges
            .iter()
            .filter(|one| self.vhost.as_deref().is_none_or(|vhost| text(one, "vhost") == vhost));
        Ok(here.filter_map(|exchange| exchange.get("messages_delayed")?.as_u64()).sum())
    }

    /// Whoever is connected, except for the links of a migration.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) fn clients(&self) -> Result<Vec<Client>, Failure> {
        let (connections, consumers) = (self.list("/api/connections")?, self.list("/api/consumers")?);
        let channels = self.list("/api/channels")?;
        Ok(clients(&connections, &channels, &consumers, self.vhost.as_deref()))
    }
}

/// Puts together what the lists say of each connection.
fn clients(
    connections: &[Value],
    channels: &[Value],
    consumers: &[Value],
    vhost: Option<&str>,
) -> Vec<Client> {
    let of_connection = |value: &Value, key: &str| {
        value.get(key).map(|details| text(details, "connection_name").to_owned()).unwrap_or_default()
    };
    let mut all = Vec::new();
    for connection in connections {
        let name = text(connection, "name");
        let own_name = connection.get("client_properties").map(|all| text(all, "connection_name"));
        let own_name = own_name.unwrap_or_default();
        if OWN_NAMES.iter().any(|start| own_name.starts_with(start))
            || vhost.is_some_and(|vhost| vhost != text(connection, "vhost"))
        {
            continue;
        }
        let consumes = consumers
            .iter()
            .filter(|consumer| of_connection(consumer, "channel_details") == name)
            .filter_map(|consumer| Some(text(consumer.get("queue")?, "name").to_owned()));
        let published = |channel: &Value| {
            let stats = channel.get("message_stats").and_then(|stats| stats.get("publish"));
            stats.and_then(Value::as_u64).is_some_and(|count| count > 0)
        };
        let publishes = channels
            .iter()
            .any(|channel| of_connection(channel, "connection_details") == name && published(channel));
        let port = connection.get("peer_port").and_then(Value::as_u64).unwrap_or_default();
        all.push(Client {
            name: if own_name.is_empty() { name.to_owned() } else { own_name.to_owned() },
            user: text(connection, "user").to_owned(),
            vhost: text(connection, "vhost").to_owned(),
            address: format!("{}:{port}", text(connection, "peer_host")),
            protocol: text(connection, "protocol").to_owned(),
            consumes: consumes.collect(),
            publishes,
        });
    }
    all
}

/// The URL without a login, and that.
fn split_login(url: &str) -> (String, Option<String>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    match rest.rsplit_once('@') {
        Some((login, rest)) => (format!("{scheme}://{rest}"), Some(login.to_owned())),
        None => (url.to_owned(), None),
    }
}

/// Where RabbitMQ's HTTP API usually is.
fn usual_place(uri: &AmqpUri) -> String {
    let Endpoint::Remote { host, tls, .. } = &uri.endpoint else { return String::new() };
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    match tls {
        Some(_) => format!("https://{host}:15671"),
        None => format!("http://{host}:15672"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn clients_are_told_with_what_they_do_and_the_links_are_not_among_them() {
        let connections = [
            json!({ "name": "10.0.0.1:5 -> 10.0.0.2:5672", "user": "ann", "vhost": "/", "peer_host": "10.0.0.1",
                "peer_port": 5, "protocol": "AMQP 0-9-1", "client_properties": { "connection_name": "billing" } }),
            json!({ "name": "b", "user": "bob", "vhost": "/", "client_properties": {} }),
            json!({ "name": "c", "vhost": "/", "client_properties": { "connection_name": "Migration of q" } }),
            json!({ "name": "d", "vhost": "other" }),
        ];
        let channels =
            [json!({ "connection_details": { "connection_name": "b" }, "message_stats": { "publish": 3 } })];
        let consumers = [json!({ "queue": { "name": "q" },
            "channel_details": { "connection_name": "10.0.0.1:5 -> 10.0.0.2:5672" } })];
        let found = clients(&connections, &channels, &consumers, Some("/"));
        let shown: Vec<(&str, &[String], bool)> =
            found.iter().map(|one| (one.name.as_str(), one.consumes.as_slice(), one.publishes)).collect();
        assert_eq!(shown, [("billing", &["q".to_owned()][..], false), ("b", &[][..], true)]);
        assert_eq!(found[0].address, "10.0.0.1:5");
    }

    #[test]
    fn the_http_api_is_at_the_usual_port_with_the_same_login() {
        assert_eq!(split_login("http://a:b@old:1"), ("http://old:1".to_owned(), Some("a:b".to_owned())));
        let usual = |uri: &str| usual_place(&AmqpUri::parse(uri).unwrap());
        assert_eq!(usual("amqp://u:p@old"), "http://old:15672");
        assert_eq!(usual("amqps://old:5700/v"), "https://old:15671");
        assert_eq!(usual("amqp://[::1]"), "http://[::1]:15672");
    }
}
