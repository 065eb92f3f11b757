//! Keeps other users from reading exports and backups, which contain password hashes and the passwords of links.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{FileType, Mode, fchmod, fstat};

/// Writes a file that only its owner can read.
pub(crate) fn write_private(file: &Path, text: &str) -> io::Result<()> {
    let mut out = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
    // Opening an existing file does not change its mode.
    make_private(&out);
    out.write_all(text.as_bytes())
}

/// Gives a regular file the mode 0600, such as the one that a shell has redirected stdout to. Leaves pipes and terminals
/// alone.
pub(crate) fn make_private(file: impl AsFd) {
    if fstat(&file).is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::RegularFile) {
        // This fails if another user owns the file and has made it writable, which is acceptable.
        let _ignored = fchmod(&file, Mode::RUSR | Mode::WUSR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exported_definitions_are_readable_only_by_their_owner() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let (new, old) = (folder.path().join("new.json"), folder.path().join("old.json"));
        std::fs::write(&old, "longer than the new content").unwrap();
        std::fs::set_permissions(&old, std::fs::Permissions::from_mode(0o644)).unwrap();
        for file in [&new, &old] {
            write_private(file, "{}\n").unwrap();
            assert_eq!(std::fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600, "{file:?}");
            assert_eq!(std::fs::read_to_string(file).unwrap(), "{}\n");
        }
    }
}
