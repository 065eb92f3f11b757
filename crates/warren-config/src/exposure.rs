//! Warns of files with secrets that every user of the machine can read. They are used all the same: an
//! orchestrator may decide on their modes, and in a container there may be no other user.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::origin::Origin;
use super::settings::{Privacy, Setting};
use super::sources::Gathered;

/// Settings that name a file in which a secret is.
const FILES: &[&str] = &[
    "tls_key",
    "https_tls_key",
    "metrics_tls_key",
    "web_mqtt_tls_key",
    "web_stomp_tls_key",
    "cluster_tls_key",
    "cluster_secret_file",
];
/// Where containers get their secrets: only processes of the same container can read them.
const OF_CONTAINERS: &[&str] = &["/run/secrets", "/var/run/secrets"];
/// The target of the links that Kubernetes mounts.
const OF_KUBERNETES: &str = "..data";

/// The warnings to be logged at the start.
pub(super) fn warnings(gathered: &Gathered, variables: &BTreeMap<String, String>) -> Vec<String> {
    let mut files: Vec<PathBuf> = Vec::new();
    for (key, given) in &gathered.given {
        if FILES.contains(key) {
            files.extend(given.values.iter().filter(|value| !value.is_empty()).map(PathBuf::from));
        }
        if Setting::find(key).is_none_or(|setting| setting.privacy == Privacy::Public) {
            continue;
        }
        match &given.origin {
            Origin::File { path, .. } => files.push(path.clone()),
            // The value itself is in the variable, or in the file that this one names.
            Origin::Variable(name) if name.ends_with("_FILE") => {
                files.extend(variables.get(name).map(PathBuf::from));
            }
            Origin::Variable(_) | Origin::BuiltIn | Origin::Flag(_) => {}
        }
    }
    files.sort();
    files.dedup();
    let open = files.iter().filter(|file| is_open(file));
    open.map(|file| {
        format!("everybody on this machine can read the secret in {0}: chmod o-rwx {0}", file.display())
    })
    .collect()
}

/// Whether every user can reach and read the file.
fn is_open(file: &Path) -> bool {
    if fs::read_link(file).is_ok_and(|target| target.starts_with(OF_KUBERNETES)) {
        return false;
    }
    let Ok(file) = file.canonicalize() else { return false };
    let lets = |path: &Path, bit: u32| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & bit != 0)
    };
    !OF_CONTAINERS.iter().any(|folder| file.starts_with(folder))
        && lets(&file, 0o004)
        && file.ancestors().skip(1).all(|folder| lets(folder, 0o001))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_secret_is_open_when_everybody_can_read_it_and_get_there() {
        // Everybody may pass there.
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        let file = folder.path().join("secret");
        fs::write(&file, "x").unwrap();
        for (folder_mode, mode, open) in
            [(0o755, 0o644, true), (0o755, 0o640, false), (0o755, 0o600, false), (0o750, 0o644, false)]
        {
            set_mode(folder.path(), folder_mode);
            set_mode(&file, mode);
            assert_eq!(is_open(&file), open, "{folder_mode:o} {mode:o}");
        }
    }

    #[test]
    fn what_kubernetes_mounts_is_as_it_is_meant() {
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        set_mode(folder.path(), 0o755);
        let (data, file) = (folder.path().join("..data"), folder.path().join("secret"));
        fs::create_dir(&data).unwrap();
        fs::write(data.join("secret"), "x").unwrap();
        for path in [&data, &data.join("secret")] {
            set_mode(path, 0o755);
        }
        std::os::unix::fs::symlink("..data/secret", &file).unwrap();
        assert!(is_open(&data.join("secret")) && !is_open(&file));
    }

    #[test]
    fn a_missing_file_is_not_open() {
        assert!(!is_open(Path::new("/nowhere/secret")));
    }
}
