//! The files through which local commands control a running node's listeners.
//!
//! A command creates an empty [`RELOAD_FILE`] in the data directory and sends SIGHUP. The node applies
//! `enabled_plugins` and [`SUSPENSION_FILE`], and then writes the result to [`RELOAD_FILE`]: [`APPLIED`],
//! [`RESTART_NEEDED`] or an error message. The command reads the result and deletes the file.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

/// The name of the file that requests a reload, and to which the node writes the result.
pub const RELOAD_FILE: &str = "reload";
/// The name of the file that suspends a node. The node keeps its client listeners closed while the file
/// exists, and deletes it at startup.
pub const SUSPENSION_FILE: &str = "suspended";
/// The result of a successful reload.
pub const APPLIED: &str = "applied";
/// The result of a successful reload if the plugins also change a setting that is read only at startup.
pub const RESTART_NEEDED: &str = "restart needed";
/// The reason that readiness checks report while the node is suspended.
pub const LISTENERS_SUSPENDED: &str = "client listeners are suspended";

/// Atomically replaces a file, or deletes it if `content` is `None`. Symbolic links are never followed,
/// because root may call this in a directory that belongs to the node's user.
///
/// # Errors
/// Returns an error if the file cannot be written or deleted.
pub fn replace_file(path: &Path, content: Option<&str>) -> io::Result<()> {
    let Some(content) = content else {
        return match fs::remove_file(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        };
    };
    let temporary = path.with_extension("new");
    replace_file(&temporary, None)?;
    let mut file = File::create_new(&temporary)?;
    file.set_permissions(Permissions::from_mode(0o644))?;
    // The image's data directory is sticky, so the node could neither replace nor delete a file of root's.
    if let Ok(socket) = path.with_file_name(crate::ADMIN_SOCKET_NAME).symlink_metadata() {
        // Root may lack the capability, and most directories work without the change.
        let _best_effort = fchown(&file, Some(socket.uid()), None);
    }
    file.write_all(content.as_bytes())?;
    fs::rename(temporary, path)
}
