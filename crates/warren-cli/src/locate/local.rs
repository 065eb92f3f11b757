//! Finds the nodes on this machine by their admin sockets.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};
use warren_config as config;

use crate::operator::socket::{Socket, Trust, socket_in_directory};

/// The kernel's list of Unix sockets.
const PROC_NET_UNIX: &str = "/proc/net/unix";
/// The data directories of the system service and of a node that replaces RabbitMQ.
const SYSTEM_DATA_DIRS: [&str; 2] = ["/var/lib/warren", "/var/lib/rabbitmq/warren"];
/// The file in a data directory that a running node has locked.
const STORE_LOCK: &str = "store/LOCK";
/// The default data directory, relative to the working directory.
const DEFAULT_DATA_DIR: &str = "warren-data";

/// Returns the socket in the data directory that a variable or the configuration file names.
pub(super) fn configured() -> Option<Socket> {
    // A flag may have overridden the configured directory, in which case no node has used it.
    let named = config::named_data_dir(&config::variables())
        .filter(|named| config::data_files::has_identity(named))?;
    Some(socket_in_directory(&named, Trust::Explicit))
}

/// Whether a connection fails for another reason than that the node is down. Some file systems support no sockets.
pub(super) fn is_inaccessible(socket: &Socket) -> bool {
    let is_running = || {
        let lock = std::fs::File::open(socket.path.with_file_name(STORE_LOCK));
        lock.is_ok_and(|lock| matches!(fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)), Ok(Some(_))))
    };
    socket.connect().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied || is_running())
}

/// Returns the sockets that accept connections: first those in the standard locations, then the others that the kernel
/// lists.
pub(crate) fn sockets() -> Vec<Socket> {
    // Any user may have created a directory that is relative to the working directory.
    let chosen = Some(config::local_data_dir(&config::variables())).filter(|path| path.is_absolute());
    let standard = chosen.into_iter().chain(SYSTEM_DATA_DIRS.map(PathBuf::from));
    let mut found: Vec<Socket> =
        standard.map(|directory| socket_in_directory(&directory, Trust::Explicit)).collect();
    found.push(socket_in_directory(
        &std::path::absolute(DEFAULT_DATA_DIR).unwrap_or_else(|_| DEFAULT_DATA_DIR.into()),
        Trust::Discovered,
    ));
    let listed = std::fs::read_to_string(PROC_NET_UNIX).unwrap_or_default();
    found.extend(paths(&listed).map(|path| Socket { path, trust: Trust::Discovered }));
    let mut seen = BTreeMap::new();
    found.retain(|socket| seen.insert(canonical(&socket.path), ()).is_none() && socket.connect().is_ok());
    found
}

/// Chooses the socket to use by default, which is either in a standard location or the only one found.
///
/// # Errors
/// Returns all sockets if the choice is ambiguous.
pub(super) fn choose(sockets: Vec<Socket>) -> Result<Option<Socket>, Vec<Socket>> {
    let default_dir = std::path::absolute(DEFAULT_DATA_DIR).unwrap_or_else(|_| DEFAULT_DATA_DIR.into());
    match sockets.as_slice() {
        [] => Ok(None),
        [first, rest @ ..]
            if rest.is_empty() || first.trust == Trust::Explicit || first.path.starts_with(default_dir) =>
        {
            Ok(Some(first.clone()))
        }
        [_, ..] => Err(sockets),
    }
}

/// Resolves symbolic links, so that duplicates can be detected.
fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
}

/// Extracts the admin sockets from the kernel's list, whose last column is the path.
fn paths(listed: &str) -> impl Iterator<Item = PathBuf> {
    let path = |line: &str| line.find('/').and_then(|at| line.get(at..)).map(PathBuf::from);
    let is_admin_socket =
        |path: &PathBuf| path.file_name().is_some_and(|name| name == warren_config::ADMIN_SOCKET_NAME);
    // A script that is meant for the host's node must never act on a test run.
    let is_throwaway = |path: &PathBuf| {
        path.iter().any(|part| part.to_string_lossy().starts_with(warren_config::DEV_DIRECTORY_PREFIX))
    };
    // Such a path was valid only in the process that bound it.
    let is_private = |path: &PathBuf| path.starts_with(config::socket_path::OWN_DESCRIPTORS);
    let all = listed.lines().filter_map(path).filter(is_admin_socket);
    all.filter(move |path| !is_throwaway(path) && !is_private(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_sockets_are_found_in_the_kernels_list() {
        let listed = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 31 /srv/a b/admin.sock\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 32\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 33 @/tmp/.X11-unix/X0\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 34 /run/docker.sock\n";
        assert_eq!(paths(listed).collect::<Vec<_>>(), [PathBuf::from("/srv/a b/admin.sock")]);
    }
}
