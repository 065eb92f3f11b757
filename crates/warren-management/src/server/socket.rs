//! Serves the HTTP API on the admin socket, a Unix socket for local commands. The kernel reports the client's user
//! ID, so no password is needed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use super::http::{ListenerKind, Shared, serve_connection};
use super::open_connections::OpenConnections;
use super::peer::Peer;
use super::slots::Slots;
use crate::Management;

/// The user ID of root.
const ROOT: u32 = 0;
/// The delay after a failed accept, which usually means that no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The response sent to users other than root and the node's owner. Normally the socket file's permissions
/// already keep them out.
const FORBIDDEN_RESPONSE: &[u8] = b"HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\ncontent-length: 97\r\n\
    connection: close\r\n\r\n\
    {\"error\":\"not_authorised\",\"reason\":\"This socket is for root and for the user that runs the node\"}";

/// Serves at most `max_connections` connections at a time until `stop` is cancelled. Root and the user with the ID `owner`
/// are administrators without credentials. Other users are refused.
pub fn serve_socket(
    management: Management,
    listener: UnixListener,
    owner: u32,
    max_connections: usize,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let shared = Arc::new(Shared::new(management, ListenerKind::Api, None, stop.clone()));
        let slots = Slots::new(max_connections);
        let connections = OpenConnections::default();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            match accepted.map(|(stream, _)| (user_id(&stream), stream)) {
                Ok((Some(uid), stream)) if is_operator(uid, owner) => {
                    let slot = tokio::select! {
                        () = stop.cancelled() => break,
                        slot = slots.take() => slot,
                    };
                    let stop = stop.clone();
                    let connection = serve_connection(
                        Arc::clone(&shared),
                        stream,
                        (Peer::Operator(uid), None),
                        Arc::clone(&slot),
                        stop,
                    );
                    connections.run(slot, Peer::Operator(uid), connection);
                }
                Ok((uid, stream)) => refuse(stream, uid).await,
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a connection on the admin socket");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        connections.drain().await;
    })
}

fn user_id(stream: &UnixStream) -> Option<u32> {
    stream.peer_cred().ok().map(|peer| peer.uid())
}

fn is_operator(uid: u32, owner: u32) -> bool {
    uid == ROOT || uid == owner
}

/// Sends a 403 response and closes the connection. The response fits into the socket's buffer, so this does
/// not wait for the client.
async fn refuse(mut stream: UnixStream, uid: Option<u32>) {
    tracing::info!(
        uid,
        "refused an admin socket connection: the user is neither root nor the owner of the node"
    );
    if let Err(error) = stream.write_all(FORBIDDEN_RESPONSE).await {
        tracing::debug!(%error, "failed to send a refusal on the admin socket");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::testing::TestNode;

    /// Sends a request and returns the response. `owner` maps this process's user ID to the node owner's.
    async fn send(node: &TestNode, request: &str, owner: impl Fn(u32) -> u32) -> String {
        let folder = std::env::temp_dir().join(format!("warren-socket-{}", std::process::id()));
        let path = folder.with_extension(format!("{:x}", request.len() * 1000 + owner(1) as usize));
        let _absent = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path).unwrap();
        let user = std::fs::metadata(&path).unwrap().uid();
        let management = node.management.clone();
        let stop = CancellationToken::new();
        let server = tokio::spawn(serve_socket(management, listener, owner(user), 2, stop.clone()));
        let mut client = UnixStream::connect(&path).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        stop.cancel();
        server.await.unwrap();
        std::fs::remove_file(&path).unwrap();
        response
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_nodes_own_user_is_an_administrator_without_a_password() {
        let node = TestNode::start().await;
        let response = send(&node, "GET /api/users HTTP/1.0\r\n\r\n", |user| user).await;
        assert!(response.starts_with("HTTP/1.0 200 "), "{response}");
        assert!(response.contains("password_hash"), "{response}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn credentials_override_the_operators_rights() {
        let node = TestNode::start().await;
        // The credentials are `ann:wrong`.
        let response =
            send(&node, "GET /api/whoami HTTP/1.0\r\nauthorization: Basic YW5uOndyb25n\r\n\r\n", |user| user)
                .await;
        assert!(response.starts_with("HTTP/1.0 401 "), "{response}");
        let response =
            send(&node, "GET /api/whoami HTTP/1.0\r\nauthorization: Basic YW5uOmFubg==\r\n\r\n", |user| user)
                .await;
        assert!(response.contains("\"name\":\"ann\""), "{response}");
    }

    #[test]
    fn forbidden_response_has_correct_content_length() {
        let text = std::str::from_utf8(FORBIDDEN_RESPONSE).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{}", body.len());
    }

    #[tokio::test]
    async fn only_root_and_the_owner_are_operators() {
        let (client, server) = UnixStream::pair().unwrap();
        let user = client.peer_cred().unwrap().uid();
        assert_eq!(user_id(&server), Some(user));
        assert_eq!([ROOT, 1000, 1001].map(|uid| is_operator(uid, 1000)), [true, true, false]);
    }
}
