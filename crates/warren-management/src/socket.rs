//! The HTTP API at a Unix socket, for commands on the node's own machine: the kernel says whose process is at
//! the other end, so that no password is needed.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::Management;
use crate::open_connections::OpenConnections;
use crate::peer::Peer;
use crate::places::Places;
use crate::serve::{ListenerKind, Shared, converse};

/// The user number of root.
const ROOT: u32 = 0;
/// Pause after an accept failed for want of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);
/// The answer to everybody else. The file's mode keeps them out already, unless somebody has changed it.
const REFUSAL: &[u8] = b"HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\ncontent-length: 97\r\n\
    connection: close\r\n\r\n\
    {\"error\":\"not_authorised\",\"reason\":\"This socket is for root and for the user that runs the node\"}";

/// Serves until `stop` is cancelled, at most `most` connections at a time. Processes of root and of the user
/// with the number `owner` are administrators, without credentials; others are refused.
pub async fn serve_socket(
    management: Management,
    listener: UnixListener,
    owner: u32,
    most: usize,
    stop: CancellationToken,
) {
    let shared = Arc::new(Shared::new(management, ListenerKind::Api, None, stop.clone()));
    let places = Places::new(most);
    let connections = OpenConnections::default();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) if is_operator(&stream, owner) => {
                let place = tokio::select! {
                    () = stop.cancelled() => break,
                    place = places.take() => place,
                };
                let stop = stop.clone();
                let connection =
                    converse(Arc::clone(&shared), stream, (Peer::Operator, None), Arc::clone(&place), stop);
                connections.run(place, Peer::Operator, connection);
            }
            Ok((stream, _)) => refuse(stream).await,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection at the node's socket");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
    connections.drain().await;
}

fn is_operator(stream: &UnixStream, owner: u32) -> bool {
    stream.peer_cred().is_ok_and(|peer| peer.uid() == ROOT || peer.uid() == owner)
}

/// The answer fits into the socket's buffer, so that this does not wait for the client.
async fn refuse(mut stream: UnixStream) {
    tracing::info!("refused an admin socket connection: the user is neither root nor the node's");
    if let Err(error) = stream.write_all(REFUSAL).await {
        tracing::debug!(%error, "a refused client has gone");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::testing::Fake;

    /// The answer to a request, where `owner` makes of this process's user the node's owner.
    async fn ask(request: &str, owner: impl Fn(u32) -> u32) -> String {
        let folder = std::env::temp_dir().join(format!("warren-socket-{}", std::process::id()));
        let path = folder.with_extension(format!("{:x}", request.len() * 1000 + owner(1) as usize));
        let _absent = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path).unwrap();
        let user = std::fs::metadata(&path).unwrap().uid();
        let management = Management::new();
        management.attach(Arc::new(Fake::default()));
        let stop = CancellationToken::new();
        let server = tokio::spawn(serve_socket(management, listener, owner(user), 2, stop.clone()));
        let mut client = UnixStream::connect(&path).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        stop.cancel();
        server.await.unwrap();
        std::fs::remove_file(&path).unwrap();
        answer
    }

    #[tokio::test]
    async fn the_nodes_own_user_is_an_administrator_without_a_password() {
        let answer = ask("GET /api/users HTTP/1.0\r\n\r\n", |user| user).await;
        assert!(answer.starts_with("HTTP/1.0 200 "), "{answer}");
        assert!(answer.contains("password_hash"), "{answer}");
    }

    #[tokio::test]
    async fn credentials_count_where_they_are_given() {
        // ann:wrong
        let answer =
            ask("GET /api/whoami HTTP/1.0\r\nauthorization: Basic YW5uOndyb25n\r\n\r\n", |user| user).await;
        assert!(answer.starts_with("HTTP/1.0 401 "), "{answer}");
        let answer =
            ask("GET /api/whoami HTTP/1.0\r\nauthorization: Basic YW5uOmFubg==\r\n\r\n", |user| user).await;
        assert!(answer.contains("\"name\":\"ann\""), "{answer}");
    }

    #[test]
    fn the_refusal_says_its_own_length() {
        let text = std::str::from_utf8(REFUSAL).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())), "{}", body.len());
    }

    #[tokio::test]
    async fn only_root_and_the_owner_are_operators() {
        let (client, server) = UnixStream::pair().unwrap();
        let user = client.peer_cred().unwrap().uid();
        assert!(is_operator(&server, user));
        assert_eq!(is_operator(&server, user + 1), user == ROOT);
    }
}
