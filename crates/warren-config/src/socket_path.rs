//! Reaches a Unix socket whose path does not fit into a socket address.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Maximum length of the path in a socket address.
const PATH_MAX_BYTES: usize = 107;
/// The directory through which a process reaches its open files.
pub const OWN_DESCRIPTORS: &str = "/proc/self/fd";

/// Calls `operation` with a path to the same file that is short enough to bind or connect.
///
/// # Errors
/// Returns the error of `operation`, or of opening the file's directory.
pub fn with_short<T>(path: &Path, operation: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    match (path.parent(), path.file_name()) {
        (Some(directory), Some(name)) if path.as_os_str().len() > PATH_MAX_BYTES => {
            let directory = File::open(directory)?;
            operation(&Path::new(OWN_DESCRIPTORS).join(directory.as_raw_fd().to_string()).join(name))
        }
        _ => operation(path),
    }
}
