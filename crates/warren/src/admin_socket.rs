//! The Unix socket in a node's data directory, at which commands on the same machine need no password. The
//! node goes on without it where it cannot be.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use warren_management::Management;

use warren_config::ADMIN_SOCKET_NAME as NAME;
/// Most connections: commands come one by one, and a supervisor's probes.
const CONNECTIONS_MAX: usize = 16;
/// For the node's own user alone, and for root.
const MODE: u32 = 0o600;
/// Pause between two looks for a data directory that the node is about to make.
const LOOK: Duration = Duration::from_millis(50);

/// Serves the HTTP API at the socket in `data_dir` until `stop` is cancelled, and removes the socket.
pub(crate) async fn serve(management: Management, data_dir: PathBuf, stop: CancellationToken) {
    // The node makes the directory itself, and in a way that survives a power cut.
    while !data_dir.is_dir() {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
        }
    }
    let path = match std::path::absolute(&data_dir) {
        Ok(directory) => directory.join(NAME),
        Err(_) => data_dir.join(NAME),
    };
    match open(&path) {
        Ok(listener) => {
            tracing::info!(path = %path.display(), "listening for commands on this machine");
            let owner = rustix::process::geteuid().as_raw();
            warren_management::serve_socket(management, listener, owner, CONNECTIONS_MAX, stop).await;
            if let Err(error) = fs::remove_file(&path) {
                tracing::debug!(%error, path = %path.display(), "cannot remove the node's socket");
            }
        }
        Err(error) => tracing::warn!(
            path = %path.display(),
            %error,
            "no socket for commands on this machine: they need --node and --user"
        ),
    }
}

/// Binds the socket, in place of one that a node has left behind.
fn open(path: &Path) -> io::Result<UnixListener> {
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "another file has this name"));
        }
        Ok(_) => match UnixStream::connect(path) {
            Ok(_) => return Err(io::Error::new(ErrorKind::AddrInUse, "another process listens there")),
            Err(_) => fs::remove_file(path)?,
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_left_behind_is_replaced_and_one_in_use_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(NAME);
        let first = open(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(open(&path).unwrap_err().kind(), ErrorKind::AddrInUse);
        drop(first);
        assert!(path.exists());
        open(&path).unwrap();
    }

    #[tokio::test]
    async fn neither_another_file_nor_a_long_path_is_taken() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(NAME);
        fs::write(&path, "somebody's").unwrap();
        assert_eq!(open(&path).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "somebody's");
        let deep = folder.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        assert_eq!(open(&deep.join(NAME)).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
