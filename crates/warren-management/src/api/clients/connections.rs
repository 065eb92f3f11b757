//! Client connections of every node.

use axum::http::HeaderMap;
use warren_api::{Connection, ConnectionDetails, Rate, UserConnection};
use warren_broker::admin::{ConnectionCounts, ConnectionInfo, ListConnections, Partial};
use warren_types::QueueSpec;

use crate::api::{ApiRequest, NodeNames, message_stats};
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::Reply;
use crate::stats::per_second;

const DEFAULT_CLOSE_REASON: &str = "Closed via management plugin";
/// Maximum length of a close reason, chosen so that it fits into an AMQP reply text after the reply code.
const REASON_MAX_BYTES: usize = 200;

impl ApiRequest<'_> {
    pub(crate) async fn connections(&self, vhost: Option<&str>) -> Reply {
        let Partial { value: connections, unresponsive } = self.visible_listing(in_vhost(vhost)).await;
        let names = self.node_names();
        Reply::partial_list(
            connections.iter().map(|connection| describe_connection(connection, &names)),
            unresponsive,
        )
    }

    pub(crate) async fn connection(&self, name: &str) -> Result<Reply, ApiError> {
        let connection = self.find_connection(name).await?;
        let message_stats = message_stats::for_channels(&connection.open);
        Ok(Reply::document(&Connection {
            message_stats,
            ..describe_connection(&connection, &self.node_names())
        }))
    }

    pub(crate) async fn sessions(&self, name: &str) -> Result<Reply, ApiError> {
        let connection = self.find_connection(name).await?;
        if !connection.protocol.ends_with("AMQP 1-0") {
            return Err(ApiError::BadRequest("connection does not use AMQP 1.0".to_owned()));
        }
        Ok(Reply::list(
            connection.open.iter().filter_map(|channel| channel.session.as_ref()).map(field_table::to_map),
        ))
    }

    /// Returns the connection that owns an exclusive queue, if the caller can see it.
    pub(crate) async fn owner_of(&self, queue: &QueueSpec) -> Option<ConnectionDetails> {
        let owner = queue.exclusive?;
        let request = ListConnections { id: Some(owner.connection), ..ListConnections::default() };
        let connection =
            self.visible_listing(request).await.value.into_iter().find(|one| one.node == owner.node)?;
        let (peer_host, peer_port) = peer_address(&connection);
        Some(ConnectionDetails { name: connection.name, peer_host, peer_port })
    }

    pub(crate) async fn close_connection(&self, name: &str, headers: &HeaderMap) -> Result<Reply, ApiError> {
        let connections = self.admin.list_connections(named(name)).await.value;
        let connection = connections.first().ok_or(ApiError::ObjectNotFound)?;
        if !self.caller.is_administrator() && !self.caller.is_user(&connection.user) {
            return Err(ApiError::not_authorised_for_object());
        }
        if self.admin.close_connection(name, close_reason(headers)).await {
            Ok(Reply::NoContent)
        } else {
            Err(ApiError::ObjectNotFound)
        }
    }

    pub(crate) async fn connections_of_user(&self, user: &str) -> Result<Reply, ApiError> {
        let Partial { value: connections, unresponsive } = self.visible_listing(of_user(user)).await;
        let names = self.node_names();
        Ok(Reply::partial_list(
            connections.into_iter().map(|connection| UserConnection {
                name: connection.name,
                vhost: connection.vhost,
                user: connection.user,
                node: names.get(connection.node),
            }),
            unresponsive,
        ))
    }

    pub(crate) async fn close_connections_of_user(
        &self,
        user: &str,
        headers: &HeaderMap,
    ) -> Result<Reply, ApiError> {
        for connection in self.admin.list_connections(of_user(user)).await.value {
            // The connection may have closed in the meantime, which is not an error.
            self.admin.close_connection(&connection.name, close_reason(headers)).await;
        }
        Ok(Reply::NoContent)
    }

    /// Returns a connection that the caller can see, with its channels.
    pub(super) async fn find_connection(&self, name: &str) -> Result<ConnectionInfo, ApiError> {
        let Partial { value, unresponsive } = self.visible_listing(detailed(named(name))).await;
        value.into_iter().next().ok_or_else(|| not_listed(&unresponsive))
    }

    /// Counts the connections and channels that the caller can see. Returns `None` if a node did not report its own.
    pub(crate) async fn count_visible_connections(&self) -> Option<ConnectionCounts> {
        let user = (!self.caller.is_monitor()).then_some(self.caller.name.as_str());
        let counts = self.admin.count_connections(user).await.complete()?;
        Some(if user.is_none_or(|user| self.caller.is_user(user)) {
            counts
        } else {
            ConnectionCounts::default()
        })
    }

    /// Lists the requested connections that the caller can see, and the nodes that did not report theirs.
    pub(crate) async fn visible_listing(&self, mut request: ListConnections) -> Partial<Vec<ConnectionInfo>> {
        if !self.caller.is_monitor() {
            request.user.get_or_insert_with(|| self.caller.name.clone());
        }
        let mut listing = self.admin.list_connections(request).await;
        listing.value.retain(|connection| self.caller.is_monitor() || self.caller.is_user(&connection.user));
        listing
    }
}

pub(crate) fn named(name: &str) -> ListConnections {
    ListConnections { name: Some(name.to_owned()), ..ListConnections::default() }
}

pub(crate) fn of_user(user: &str) -> ListConnections {
    ListConnections { user: Some(user.to_owned()), ..ListConnections::default() }
}

/// Requests the connections to one virtual host, or to all.
pub(crate) fn in_vhost(vhost: Option<&str>) -> ListConnections {
    ListConnections { vhost: vhost.map(str::to_owned), ..ListConnections::default() }
}

/// Adds the channels and consumers to a request.
pub(crate) fn detailed(request: ListConnections) -> ListConnections {
    ListConnections { detailed: true, ..request }
}

/// The error for a client that is not in a listing. It may be connected to a node that did not respond.
fn not_listed(unresponsive: &[String]) -> ApiError {
    if unresponsive.is_empty() {
        return ApiError::ObjectNotFound;
    }
    ApiError::Unavailable(format!("failed to list the clients of {}: no response", unresponsive.join(", ")))
}

fn close_reason(headers: &HeaderMap) -> &str {
    let reason = headers.get("x-reason").and_then(|reason| reason.to_str().ok());
    reason.filter(|reason| reason.len() <= REASON_MAX_BYTES).unwrap_or(DEFAULT_CLOSE_REASON)
}

/// Parses one side of a connection's name, which is `PEER:PORT -> HOST:PORT`.
fn address(text: &str) -> (String, u16) {
    let (host, port) = text.rsplit_once(':').unwrap_or((text, "0"));
    (host.trim_matches(['[', ']']).to_owned(), port.parse::<u16>().unwrap_or(0))
}

/// Returns the client's host and port.
pub(crate) fn peer_address(connection: &ConnectionInfo) -> (String, u16) {
    peer_address_in(&connection.name)
}

/// Returns the client's host and port from a connection's name.
pub(crate) fn peer_address_in(name: &str) -> (String, u16) {
    address(name.split_once(" -> ").map_or(name, |(peer, _)| peer))
}

pub(crate) fn describe_connection(connection: &ConnectionInfo, names: &NodeNames) -> Connection {
    let (peer_host, peer_port) = peer_address(connection);
    let (host, port) = address(connection.name.split_once(" -> ").map_or("", |(_, own)| own));
    let rate = |bytes| Rate::new(per_second(bytes, connection.socket_stats.recent_ms));
    let tls = connection.tls.as_ref();
    let certificate = tls.and_then(|tls| tls.peer.as_ref());
    Connection {
        name: connection.name.clone(),
        node: names.get(connection.node),
        state: if connection.blocked { "blocked" } else { "running" }.into(),
        kind: if connection.is_direct { "direct" } else { "network" }.into(),
        protocol: if connection.protocol.is_empty() { "AMQP 0-9-1" } else { &connection.protocol }.into(),
        user: connection.user.clone(),
        user_who_performed_action: connection.user.clone(),
        container_id: match connection.client_properties.inner().get("container_id") {
            Some(warren_types::AMQPValue::LongString(id)) if connection.protocol == "AMQP 1-0" => {
                Some(id.to_string())
            }
            Some(_) | None => None,
        },
        user_provided_name: connection.user_provided_name.clone(),
        vhost: connection.vhost.clone(),
        connected_at: connection.connected_at,
        host,
        port,
        peer_host,
        peer_port,
        ssl: tls.is_some(),
        ssl_protocol: tls.map(|tls| tls.protocol.clone()),
        ssl_cipher: tls.map(|tls| tls.cipher.clone()),
        ssl_hash: tls.map(|tls| tls.hash.clone()),
        ssl_key_exchange: tls.map(|tls| tls.key_exchange.clone()),
        peer_cert_subject: certificate.map(|peer| peer.subject.clone()),
        peer_cert_issuer: certificate.map(|peer| peer.issuer.clone()),
        peer_cert_validity: certificate.map(|peer| peer.validity.clone()),
        peer_cert_serial_number: certificate.map(|peer| peer.serial_number.clone()),
        frame_max: connection.frame_max.into(),
        timeout: connection.heartbeat_s.into(),
        channel_max: connection.channel_max.into(),
        auth_mechanism: connection.mechanism.clone(),
        recv_oct: connection.socket_stats.received,
        recv_oct_details: rate(connection.socket_stats.recent_received),
        send_oct_details: rate(connection.socket_stats.recent_sent),
        recv_cnt: connection.socket_stats.reads,
        send_oct: connection.socket_stats.sent,
        send_cnt: connection.socket_stats.writes,
        send_pend: connection.socket_stats.waiting,
        channels: connection.channels.into(),
        client_properties: field_table::to_map(&connection.client_properties),
        message_stats: None,
    }
}
