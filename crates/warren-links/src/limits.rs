//! Applies the operator's [`LinkLimits`] to the hosts and files in a URI.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Component, Path, PathBuf};

use warren_broker::admin::Operator;
use warren_broker::auth::ClientAddress;
use warren_broker::interfaces::links::Owner;
use warren_broker::{FileRule, LinkLimits};

use crate::client::error::ClientError;
use crate::uri::{AmqpUri, Endpoint};

/// Stands for any client in a private network.
const PRIVATE_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

/// The limits for one URI of a link.
pub(crate) struct OwnerLimits {
    pub(crate) limits: LinkLimits,
    /// Whether they are narrower than an administrator's.
    is_narrowed: bool,
}

impl OwnerLimits {
    pub(crate) fn new(admin: &Operator, owner: &Owner, uri: &AmqpUri) -> Self {
        let configured = admin.link_limits();
        if owner.is_administrator(&admin.users()) {
            return Self { limits: configured, is_narrowed: false };
        }
        // In a container, the nodes admit `guest` from each other's addresses, which the link's owner may not have.
        let user = uri.user.as_deref().unwrap_or("guest");
        let admits = |from: ClientAddress| admin.check_origin(user, from).is_ok();
        let excludes_nearby = !admits(ClientAddress::UNKNOWN) && admits(PRIVATE_CLIENT.into());
        let limits = configured.clone().for_tenant(excludes_nearby);
        Self { is_narrowed: limits != configured, limits }
    }

    /// Adds the remedy to a refusal that an administrator's link might not get.
    pub(crate) fn explain(&self, mut error: ClientError) -> ClientError {
        if let (ClientError::NotAllowed(reason), true) = (&mut error, self.is_narrowed) {
            reason.push_str(
                "; unless a link's owner is an administrator, `*` allows no files, no loopback or link-local \
                 addresses, and no login as guest in a container's network; list the host or the file \
                 (see docs/reference/upgrading.md, section 0.5.0)",
            );
        }
        error
    }
}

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
