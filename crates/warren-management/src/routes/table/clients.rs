//! The routes for connections, channels and consumers, and for the stream protocol.

use warren_api::*;

use crate::routes::Route;

pub(super) static ROUTES: &[Route] = routes! {
    // Connections, channels and consumers. Users without the `monitoring` tag see only their own, and only
    // administrators may close those of others.
    /// List connections
    GET "/api/connections" [Management] Ignored Read -> List(Connection)
        => call!(|api| Ok(api.connections(None).await));
    /// List the connections in a vhost
    GET "/api/vhosts/{vhost}/connections" [Management, Vhost] Ignored Read -> List(Connection)
        => call!(|api, vhost| Ok(api.connections(Some(vhost)).await));
    /// Get a connection
    GET "/api/connections/{name}" [Management] Ignored Read -> Object(Connection)
        => call!(|api, name| api.connection(name).await);
    /// Close a connection; the `X-Reason` header sets the reason
    DELETE "/api/connections/{name}" [Management] Ignored Audited -> NoContent
        => call!(|api, name; headers| api.close_connection(name, headers).await);
    /// List a user's connections
    GET "/api/connections/username/{user}" [Management] Ignored Read -> List(UserConnection)
        => call!(|api, user| api.connections_of_user(user).await);
    /// Close a user's connections
    DELETE "/api/connections/username/{user}" [SelfOrAdministrator] Ignored Audited -> NoContent
        => call!(|api, user; headers| api.close_connections_of_user(user, headers).await);
    /// List channels
    GET "/api/channels" [Management] Ignored Read -> List(Channel)
        => call!(|api| api.channels(None, None).await);
    /// List the channels in a vhost
    GET "/api/vhosts/{vhost}/channels" [Management, Vhost] Ignored Read -> List(Channel)
        => call!(|api, vhost| api.channels(Some(vhost), None).await);
    /// List a connection's channels
    GET "/api/connections/{name}/channels" [Management] Ignored Read -> List(Channel)
        => call!(|api, name| api.channels(None, Some(name)).await);
    /// List the sessions and links of an AMQP 1.0 connection
    GET "/api/connections/{name}/sessions" [Management] Ignored Read -> List(AmqpSession)
        => call!(|api, name| api.sessions(name).await);
    /// Get a channel
    GET "/api/channels/{name}" [Management] Ignored Read -> Object(Channel)
        => call!(|api, name| api.channel(name).await);
    /// List consumers
    GET "/api/consumers" [Management] Ignored Read -> List(Consumer)
        => call!(|api| api.consumers(None).await);
    /// List the consumers in a vhost
    GET "/api/consumers/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(Consumer)
        => call!(|api, vhost| api.consumers(Some(vhost)).await);

    // Streams. Users see and close the same stream connections as other connections.
    /// List stream connections
    GET "/api/stream/connections" [Management] Ignored Read -> List(Connection)
        => call!(|api| Ok(api.stream_connections(None).await));
    /// List the stream connections in a vhost
    GET "/api/stream/connections/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(Connection)
        => call!(|api, vhost| Ok(api.stream_connections(Some(vhost)).await));
    /// Get a stream connection
    GET "/api/stream/connections/{vhost}/{name}" [Management, VhostOrMonitoring] Ignored Read
        -> Object(Connection) => call!(|api, vhost, name| api.stream_connection(vhost, name).await);
    /// Close a stream connection; the `X-Reason` header sets the reason
    DELETE "/api/stream/connections/{vhost}/{name}" [Management, Vhost] Ignored Audited -> NoContent
        => call!(|api, vhost, name; headers| api.close_stream_connection(vhost, name, headers).await);
    /// List a stream connection's publishers
    GET "/api/stream/connections/{vhost}/{name}/publishers" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamPublisher) => call!(|api, vhost, name| api.publishers_of_connection(vhost, name).await);
    /// List a stream connection's consumers
    GET "/api/stream/connections/{vhost}/{name}/consumers" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamConsumer) => call!(|api, vhost, name| api.consumers_of_connection(vhost, name).await);
    /// List stream publishers
    GET "/api/stream/publishers" [Management] Ignored Read -> List(StreamPublisher)
        => call!(|api| Ok(api.stream_publishers(None).await));
    /// List the stream publishers in a vhost
    GET "/api/stream/publishers/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(StreamPublisher)
        => call!(|api, vhost| Ok(api.stream_publishers(Some(vhost)).await));
    /// List a stream's publishers
    GET "/api/stream/publishers/{vhost}/{queue}" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamPublisher) => call!(|api, vhost, queue| api.publishers_of_stream(vhost, queue).await);
    /// List stream consumers with their lag
    GET "/api/stream/consumers" [Management] Ignored Read -> List(StreamConsumer)
        => call!(|api| Ok(api.stream_consumers(None).await));
    /// List the stream consumers in a vhost
    GET "/api/stream/consumers/{vhost}" [Management, VhostOrMonitoring] Ignored Read -> List(StreamConsumer)
        => call!(|api, vhost| Ok(api.stream_consumers(Some(vhost)).await));
    /// List a stream's consumers (a Warren extension)
    GET "/api/stream/consumers/{vhost}/{queue}" [Management, VhostOrMonitoring] Ignored Read
        -> List(StreamConsumer) => call!(|api, vhost, queue| api.consumers_of_stream(vhost, queue).await);
    /// Get a stream's offsets and size (a Warren extension)
    GET "/api/stream/{vhost}/{queue}/status" [Management, Vhost] Ignored Read -> Object(StreamStatus)
        => call!(|api, vhost, queue| api.stream_status(vhost, queue).await);
    /// Get a stream's stored offsets and publishing IDs
    GET "/api/stream/{vhost}/{queue}/tracking" [Management, Vhost, Messages] Ignored Read ?TRACKING
        -> Object(StreamTracking) => call!(|api, vhost, queue| api.stream_tracking(vhost, queue).await);
    /// Create a super stream; also requires read on it, and configure and write on its partitions
    PUT "/api/stream/super-streams/{vhost}/{exchange}" [Management, Vhost, Configure] Json(SuperStreamRequest)
        Topology -> NoContent => call!(|api, vhost, exchange| api.put_super_stream(vhost, exchange).await);
};
