//! Chooses the data directory.
//!
//! Two rules prevent the loss of messages. A node that has a store keeps it, even where a new node would choose
//! another directory. A new node never falls back from RabbitMQ's volume to a directory that may not be persistent.

mod mounts;
mod rabbitmq_volume;

use std::path::{Path, PathBuf};

use rustix::io::Errno;

use self::mounts::{Mounts, check_writable, nearest_existing};
use crate::data_files::{has_identity, has_store, last_start};
use crate::origin::{ConfigError, Origin};
use crate::sources::{Environment, Sources};

/// The data directory of the systemd service and of the image.
const SYSTEM_DIR: &str = "/var/lib/warren";
/// The data directory of a user who cannot write to [`SYSTEM_DIR`].
const LOCAL_DIR: &str = "./warren-data";
/// A file in [`SYSTEM_DIR`] that records that a node has run there without a `data_dir` setting. The systemd unit of
/// earlier releases overrode that setting, so without the marker it may never have been in effect.
const DEFAULT_MARKER: &str = "chosen-by-default";

/// The data directory, and what the operator must know about the choice.
#[derive(Debug, Default)]
pub struct DataDirectory {
    pub(crate) path: PathBuf,
    /// Whether `data_dir` is set, even if an existing store overrides it.
    pub(crate) is_configured: bool,
    pub(crate) warning: Option<String>,
    pub(crate) error: Option<ConfigError>,
}

impl DataDirectory {
    /// Chooses the directory. If an existing store overrides `data_dir`, removes that setting from `sources`.
    pub(crate) fn choose(sources: &mut Sources, process: &Environment<'_>) -> Self {
        let is_in_unit = process.variables.get("STATE_DIRECTORY").is_some_and(|path| path == SYSTEM_DIR);
        // `--check-config` and local commands run outside the unit, and must reach the same result.
        let has_system_file = sources.file.as_deref() == Some(Path::new(crate::DEFAULT_FILE));
        let is_service = is_in_unit || (has_system_file && Path::new("/run/systemd/system").exists());
        // The image has no unit, so its file has always been in effect.
        let may_have_unit = is_service || (has_system_file && !sources.data_paths.replaces_rabbitmq);
        let given = sources.given.get("data_dir");
        let given =
            given.and_then(|given| Some((PathBuf::from(given.values.first()?), given.origin.clone())));
        let Some((path, origin)) = given else {
            return Self::by_default(sources, is_service).check_sandbox(is_in_unit);
        };
        let chosen = if matches!(origin, Origin::File { .. }) && may_have_unit {
            Self::from_service_file(&path, &origin)
        } else {
            Self::at(&path)
        };
        if chosen.path != path {
            sources.given.remove("data_dir");
        }
        Self { is_configured: true, ..chosen }.check_sandbox(is_in_unit)
    }

    /// Records the choice for later starts. The node must own the directory.
    ///
    /// # Errors
    /// Returns an error if the marker cannot be written.
    pub fn record(&self) -> std::io::Result<()> {
        if self.is_configured || self.path != Path::new(SYSTEM_DIR) || self.path.join(DEFAULT_MARKER).exists()
        {
            return Ok(());
        }
        crate::data_files::write_data_file(&self.path, DEFAULT_MARKER, "this node has run without data_dir")
    }

    fn at(path: &Path) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }

    fn from_service_file(path: &Path, origin: &Origin) -> Self {
        let system = Path::new(SYSTEM_DIR);
        if last_used([path, system]) != Some(system) || path == system {
            return Self::at(path);
        }
        let (chosen, problem) = if system.join(DEFAULT_MARKER).exists() {
            (path, format!("the node's previous store in {SYSTEM_DIR} is not used, because data_dir is set"))
        } else {
            (system, format!("ignoring data_dir, because the node's existing store is in {SYSTEM_DIR}"))
        };
        let warning = format!("{origin}: {problem}; {}", how_to_move(system, path));
        Self { warning: Some(warning), ..Self::at(chosen) }
    }

    fn by_default(sources: &Sources, is_service: bool) -> Self {
        let (paths, mounts, system) = (&sources.data_paths, Mounts::read(), Path::new(SYSTEM_DIR));
        let is_system = is_service || (system.exists() && check_writable(system).is_ok());
        let fallback = if is_system { system } else { Path::new(LOCAL_DIR) };
        // On a host, the volume may belong to a RabbitMQ that is installed beside Warren.
        let mounted = rabbitmq_volume::from_mounts(paths, &mounts)
            .filter(|path| !is_service && (paths.replaces_rabbitmq || check_writable(path).is_ok()));
        let named = rabbitmq_volume::from_variables(paths, &mounts);
        let wanted = match &named {
            // A container's root file system is deleted with it, so any data volume is safer.
            Some(path) if paths.replaces_rabbitmq && !is_service && mounts.volume_of(path).is_none() => {
                let own = mounts.volume_of(system).filter(|point| point == system);
                mounted.clone().or(own).or_else(|| named.clone())
            }
            Some(_) => named.clone(),
            None => mounted.clone(),
        };
        let Some(wanted) = wanted else {
            let error = paths.error.clone().filter(|_| !has_identity(fallback));
            return Self { error, ..Self::at(fallback) };
        };
        let former = rabbitmq_volume::former_directories();
        let others = former.iter().chain(&named).chain(&mounted);
        let candidates = [wanted.as_path(), fallback].into_iter().chain(others.map(PathBuf::as_path));
        if let Some(existing) = last_used(candidates) {
            let warning = (mounts.volume_of(existing) != mounts.volume_of(&wanted)).then(|| {
                format!(
                    "the node's existing store in {} is outside RabbitMQ's data volume, and may be lost when the \
                     container is replaced; {}",
                    existing.display(),
                    how_to_move(existing, &wanted)
                )
            });
            return Self { warning, ..Self::at(existing) };
        }
        let warning = rabbitmq_volume::rabbitmq_data(paths).map(|data| {
            format!(
                "this node starts empty: Warren neither reads nor changes RabbitMQ's data in {}; to transfer its \
                 definitions and messages, start RabbitMQ on that data and run `warren migrate`",
                data.display()
            )
        });
        let unwritable = check_writable(&wanted).err().map(|errno| unwritable_volume(&wanted, errno));
        Self { warning, error: paths.error.clone().or(unwritable), ..Self::at(&wanted) }
    }

    /// Refuses a directory that the unit's sandbox makes read-only or temporary.
    fn check_sandbox(self, is_in_unit: bool) -> Self {
        if !is_in_unit {
            return self;
        }
        let path = self.path.display();
        let text = if check_writable(&self.path) == Err(Errno::ROFS) {
            format!(
                "the data directory {path} is read-only for the service; create it with `install -d -o warren -g \
                 warren {path}`, then run `systemctl edit warren` and add ReadWritePaths={path} under [Service]"
            )
        } else if mounts::is_private_tmp(&self.path) {
            format!(
                "systemd deletes {path} when the service stops (PrivateTmp); set data_dir to another directory"
            )
        } else {
            return self;
        };
        Self { error: Some(ConfigError { origin: Origin::Default, text }), ..self }
    }
}

/// Returns the directory in which a node started most recently, because the others may be outdated copies. The
/// first one wins a tie, which is the result of copying a stopped node.
fn last_used<'a>(directories: impl IntoIterator<Item = &'a Path>) -> Option<&'a Path> {
    let used = directories.into_iter().filter(|directory| has_identity(directory) || has_store(directory));
    used.min_by_key(|directory| std::cmp::Reverse(last_start(directory)))
}

fn how_to_move(from: &Path, to: &Path) -> String {
    format!(
        "to relocate it, stop the node and move the files in {} to {}, which must be empty",
        from.display(),
        to.display()
    )
}

fn unwritable_volume(directory: &Path, errno: Errno) -> ConfigError {
    let (user, place) = (rustix::process::getuid().as_raw(), nearest_existing(directory));
    let remedy = if errno == Errno::ROFS || place.parent().is_none() {
        "mount a writable volume there".to_owned()
    } else {
        format!(
            "run `chown -R {user} DIRECTORY` on the host's directory for {}, or set fsGroup in Kubernetes",
            place.display()
        )
    };
    let text = format!(
        "the data belongs in {}, on RabbitMQ's data volume, but user {user} cannot write there: {errno}; {remedy}. \
         To use another persistent directory, set WARREN_DATA_DIR",
        directory.display()
    );
    ConfigError { origin: Origin::Default, text }
}
