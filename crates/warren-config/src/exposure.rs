//! Warns about secrets in world-readable files. The files are still used, because an orchestrator may control
//! their permissions, and a container may have no other user.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::origin::Origin;
use super::rabbitmq::Auth;
use super::settings::{Privacy, Setting};
use super::sources::Sources;

/// Settings whose value is the path of a file that holds a secret.
const SECRET_FILE_SETTINGS: &[&str] = &[
    "tls_key",
    "https_tls_key",
    "metrics_tls_key",
    "web_mqtt_tls_key",
    "web_stomp_tls_key",
    "cluster_tls_key",
    "cluster_secret_file",
];
/// Directories in which container runtimes mount secrets. Only the container's own processes can read them.
const CONTAINER_SECRET_DIRS: &[&str] = &["/run/secrets", "/var/run/secrets"];
/// The target directory of the symbolic links in a Kubernetes secret volume.
const KUBERNETES_DATA_DIR: &str = "..data";

/// Returns one warning for each world-readable file that holds a secret.
pub(super) fn warnings(sources: &Sources, auth: &Auth, variables: &BTreeMap<String, String>) -> Vec<String> {
    let mut files: Vec<PathBuf> = Vec::new();
    for origin in &auth.secret_origins {
        files.extend(file_of(origin, variables));
    }
    for (key, given) in &sources.given {
        if SECRET_FILE_SETTINGS.contains(key) {
            files.extend(given.values.iter().filter(|value| !value.is_empty()).map(PathBuf::from));
        }
        // `auth_config` is masked as a whole, but does not always hold a secret.
        if *key != "auth_config"
            && Setting::find(key).is_some_and(|setting| setting.privacy == Privacy::Secret)
        {
            files.extend(file_of(&given.origin, variables));
        }
    }
    files.sort();
    files.dedup();
    let exposed = files.iter().filter(|file| is_world_readable(file));
    exposed
        .map(|file| {
            format!("{0} holds a secret and is world-readable; run `chmod o-rwx {0}`", file.display())
        })
        .collect()
}

/// Returns the file that a value was read from.
fn file_of(origin: &Origin, variables: &BTreeMap<String, String>) -> Option<PathBuf> {
    match origin {
        Origin::File { path, .. } => Some(path.clone()),
        // A variable whose name ends in `_FILE` holds the path of the secret.
        Origin::Variable(name) if name.ends_with("_FILE") => variables.get(name).map(PathBuf::from),
        Origin::Variable(_) | Origin::Default | Origin::Flag(_) => None,
    }
}

/// Whether all users can read the file and traverse its parent directories.
fn is_world_readable(file: &Path) -> bool {
    if fs::read_link(file).is_ok_and(|target| target.starts_with(KUBERNETES_DATA_DIR)) {
        return false;
    }
    let Ok(file) = file.canonicalize() else { return false };
    let has_mode = |path: &Path, bit: u32| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & bit != 0)
    };
    !CONTAINER_SECRET_DIRS.iter().any(|directory| file.starts_with(directory))
        && has_mode(&file, 0o004)
        && file.ancestors().skip(1).all(|directory| has_mode(directory, 0o001))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_file_is_world_readable_only_if_its_directories_are_traversable() {
        // All users can traverse /tmp.
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let file = directory.path().join("secret");
        fs::write(&file, "x").unwrap();
        for (directory_mode, mode, open) in
            [(0o755, 0o644, true), (0o755, 0o640, false), (0o755, 0o600, false), (0o750, 0o644, false)]
        {
            set_mode(directory.path(), directory_mode);
            set_mode(&file, mode);
            assert_eq!(is_world_readable(&file), open, "{directory_mode:o} {mode:o}");
        }
    }

    #[test]
    fn a_kubernetes_secret_volume_is_exempt() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        set_mode(directory.path(), 0o755);
        let (data, file) = (directory.path().join("..data"), directory.path().join("secret"));
        fs::create_dir(&data).unwrap();
        fs::write(data.join("secret"), "x").unwrap();
        for path in [&data, &data.join("secret")] {
            set_mode(path, 0o755);
        }
        std::os::unix::fs::symlink("..data/secret", &file).unwrap();
        assert!(is_world_readable(&data.join("secret")) && !is_world_readable(&file));
    }

    #[test]
    fn a_missing_file_is_not_world_readable() {
        assert!(!is_world_readable(Path::new("/nowhere/secret")));
    }
}
