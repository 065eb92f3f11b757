//! The admin socket: a Unix socket in the data directory through which local commands use the HTTP API without
//! a password. If the socket cannot be created, the node runs without it.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use warren_config::ADMIN_SOCKET_NAME as NAME;
use warren_config::socket_path::with_short;
use warren_management::Management;

/// Maximum number of connections. Only local commands and health checks use the socket.
const CONNECTIONS_MAX: usize = 16;
/// The socket's file mode, which allows only the node's user and root to connect.
const MODE: u32 = 0o600;
/// Interval between checks whether the node has created its data directory.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Serves the HTTP API on the socket in `data_dir` until `stop` is cancelled, then removes the socket.
pub(crate) async fn serve(management: Management, data_dir: PathBuf, stop: CancellationToken) {
    // The node creates the directory itself, because that must be synced to disk.
    while !data_dir.is_dir() {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    let path = match std::path::absolute(&data_dir) {
        Ok(directory) => directory.join(NAME),
        Err(_) => data_dir.join(NAME),
    };
    match open(&path) {
        Ok(listener) => {
            tracing::info!(path = %path.display(), "listening on the admin socket");
            let owner = rustix::process::geteuid().as_raw();
            warren_management::serve_socket(management, listener, owner, CONNECTIONS_MAX, stop).await;
            if let Err(error) = fs::remove_file(&path) {
                tracing::debug!(%error, path = %path.display(), "failed to remove the admin socket");
            }
        }
        Err(error) => tracing::warn!(
            path = %path.display(),
            %error,
            "failed to create the admin socket; local commands need --node and --user"
        ),
    }
}

/// Binds the socket, replacing a stale one.
fn open(path: &Path) -> io::Result<UnixListener> {
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "the path exists and is not a socket"));
        }
        Ok(_) => match with_short(path, |path| UnixStream::connect(path)) {
            Ok(_) => return Err(io::Error::new(ErrorKind::AddrInUse, "another process is listening on it")),
            Err(_) => fs::remove_file(path)?,
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let listener = with_short(path, |path| UnixListener::bind(path))?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stale_socket_is_replaced_but_a_live_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(NAME);
        let first = open(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(open(&path).unwrap_err().kind(), ErrorKind::AddrInUse);
        drop(first);
        assert!(path.exists());
        open(&path).unwrap();
    }

    #[tokio::test]
    async fn a_regular_file_is_an_error_and_a_long_path_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(NAME);
        fs::write(&path, "content").unwrap();
        assert_eq!(open(&path).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "content");
        let deep = directory.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        let _listener = open(&deep.join(NAME)).unwrap();
        assert_eq!(open(&deep.join(NAME)).unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
