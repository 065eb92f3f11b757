//! Finds the nodes that run on this machine, by the sockets in their data directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::socket::{Socket, Trust, of_directory};
use warren_config as config;

/// The system's list of Unix sockets.
const LISTED: &str = "/proc/net/unix";
/// The data directories of a node that is installed as a service, and of one in the place of RabbitMQ.
const SYSTEM: [&str; 2] = ["/var/lib/warren", "/var/lib/rabbitmq/warren"];
/// A file that every node leaves in its data directory.
const TRACE: &str = "node-id";
/// The data directory of a node that was started without naming one.
const HERE: &str = "warren-data";

/// The socket of the node that is named by its data directory: `data_dir`, or what the environment or the
/// configuration file says. Another node must not answer in its place.
pub(crate) fn named(data_dir: Option<&Path>) -> Option<Socket> {
    let named = match data_dir {
        Some(directory) => directory.to_path_buf(),
        // The node may have been given another directory by a flag, which wins: then none has been in this one.
        None => config::named_data_dir(&config::variables()).filter(|named| named.join(TRACE).exists())?,
    };
    Some(of_directory(&named, Trust::Named))
}

/// The sockets that somebody listens at, the likeliest first: in the usual places, and all others that the
/// system lists.
pub(crate) fn sockets() -> Vec<Socket> {
    let mut found: Vec<Socket> =
        SYSTEM.iter().map(|usual| of_directory(Path::new(usual), Trust::Named)).collect();
    found.push(of_directory(&std::path::absolute(HERE).unwrap_or_else(|_| HERE.into()), Trust::Found));
    let listed = std::fs::read_to_string(LISTED).unwrap_or_default();
    found.extend(paths(&listed).map(|path| Socket { path, trust: Trust::Found }));
    let mut seen = BTreeMap::new();
    found.retain(|socket| seen.insert(real(&socket.path), ()).is_none() && socket.connect().is_ok());
    found
}

/// The socket that is meant when no node is named: one at a usual place, or the only one.
///
/// # Errors
/// All of them, where any could be meant.
pub(crate) fn choose(sockets: Vec<Socket>) -> Result<Option<Socket>, Vec<Socket>> {
    let here = std::path::absolute(HERE).unwrap_or_else(|_| HERE.into());
    match sockets.as_slice() {
        [] => Ok(None),
        [first, rest @ ..]
            if rest.is_empty() || first.trust == Trust::Named || first.path.starts_with(here) =>
        {
            Ok(Some(first.clone()))
        }
        [_, ..] => Err(sockets),
    }
}

/// One path for one file, whatever links lead there.
fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
}

/// The paths of nodes' sockets in the system's list, whose last column is a path.
fn paths(listed: &str) -> impl Iterator<Item = PathBuf> {
    let path = |line: &str| line.find('/').and_then(|at| line.get(at..)).map(PathBuf::from);
    let is_nodes =
        |path: &PathBuf| path.file_name().is_some_and(|name| name == warren_config::ADMIN_SOCKET_NAME);
    listed.lines().filter_map(path).filter(is_nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_systems_list_tells_the_nodes_sockets() {
        let listed = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 31 /srv/a b/admin.sock\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 32\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 33 @/tmp/.X11-unix/X0\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 34 /run/docker.sock\n";
        assert_eq!(paths(listed).collect::<Vec<_>>(), [PathBuf::from("/srv/a b/admin.sock")]);
    }

    #[test]
    fn a_named_directory_is_the_only_one() {
        assert_eq!(named(Some(Path::new("/srv/node"))).unwrap().path, Path::new("/srv/node/admin.sock"));
    }
}
