//! Applies the operator's [`LinkLimits`] to the hosts and files in a URI.

use std::path::{Component, Path, PathBuf};

use warren_broker::{FileRule, LinkLimits};

use crate::client::error::ClientError;
use crate::uri::{AmqpUri, Endpoint};

/// Checks a URI when its link is defined, without resolving its host. The node that runs the link checks again
/// on every connection attempt.
pub(crate) fn check_uri(limits: &LinkLimits, uri: &AmqpUri) -> Result<(), ClientError> {
    let Endpoint::Remote { host, port, tls } = &uri.endpoint else { return Ok(()) };
    check_host(limits, host, *port)?;
    let files = tls.iter().flat_map(|tls| [&tls.cacertfile, &tls.certfile, &tls.keyfile]);
    files.flatten().try_for_each(|file| allowed_path(limits, file).map(drop))
}

/// Refuses a host that is not allowed, whichever address it resolves to.
pub(crate) fn check_host(limits: &LinkLimits, host: &str, port: u16) -> Result<(), ClientError> {
    if limits.may_allow(host, port) { Ok(()) } else { Err(host_not_allowed(host, port)) }
}

pub(crate) fn host_not_allowed(host: &str, port: u16) -> ClientError {
    ClientError::NotAllowed(format!("link_allowed_hosts does not allow connections to {host}:{port}"))
}

/// Returns the path to open for a file, if the file is allowed. Symbolic links count as their targets. The error
/// does not reveal whether a file outside the allowed paths exists.
pub(crate) fn allowed_path(limits: &LinkLimits, file: &str) -> Result<PathBuf, ClientError> {
    if limits.files.contains(&FileRule::Any) {
        return Ok(file.into());
    }
    let is_below = |path: &Path, rule: &FileRule| match rule {
        FileRule::Any => true,
        FileRule::Below(root) => resolve(root).is_some_and(|root| path.starts_with(root)),
    };
    let path = resolve(Path::new(file)).filter(|path| limits.files.iter().any(|rule| is_below(path, rule)));
    path.ok_or_else(|| ClientError::NotAllowed(format!("link_allowed_files does not allow the file {file}")))
}

/// Canonicalizes the part of an absolute path that exists. A certificate may be installed after its link is
/// defined. Paths with `..` are refused, because resolving them would reveal which directories exist.
fn resolve(path: &Path) -> Option<PathBuf> {
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok())?;
    let mut resolved = existing.canonicalize().ok()?;
    resolved.extend(path.strip_prefix(existing).ok()?);
    Some(resolved)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn rejects_files_outside_allowed_directories() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for name in ["certs", "certs-other"] {
            std::fs::create_dir(at(name)).unwrap();
            std::fs::write(at(name).join("ca.pem"), "").unwrap();
        }
        for (target, link) in [
            ("certs", "mounted"),
            ("certs/ca.pem", "certs/inner"),
            ("certs-other", "certs/outer"),
            ("certs-other/missing", "certs/dangling"),
        ] {
            symlink(at(target), at(link)).unwrap();
        }
        let limits = LinkLimits { hosts: Vec::new(), files: vec![FileRule::Below(at("mounted"))] };
        for (file, allowed) in [
            ("certs/ca.pem", true),
            ("mounted/inner", true),
            ("certs/later.pem", true),
            ("certs-other/ca.pem", false),
            ("certs-other/missing", false),
            ("certs/../certs-other/ca.pem", false),
            ("certs/outer/ca.pem", false),
            ("certs/outer/missing", false),
            ("certs/dangling", false),
        ] {
            assert_eq!(allowed_path(&limits, at(file).to_str().unwrap()).is_ok(), allowed, "{file}");
        }
        let nothing = LinkLimits { files: Vec::new(), ..limits };
        assert!(allowed_path(&nothing, at("certs/ca.pem").to_str().unwrap()).is_err());
    }
}
