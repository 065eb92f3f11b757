//! Implements `rabbitmq-server -detached`, and the PID file that scripts use to find the node.

use std::fs::{DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

/// The environment variable that marks the background process.
const DETACHED_ENV_VAR: &str = "_WARREN_DETACHED";
const LOG_FILE: &str = "warren.log";
/// How long the foreground process waits for the node's admin socket.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true in the background process, after detaching it from the terminal's session.
pub(crate) fn enter_background() -> bool {
    let is_background = std::env::var_os(DETACHED_ENV_VAR).is_some();
    if is_background {
        // This fails only if the process is already a session leader, which it is after it has re-executed itself.
        let _is_leader = rustix::process::setsid();
    }
    is_background
}

/// Runs this command line again in the background, and returns once commands can reach the node.
pub(crate) fn spawn(data_dir: &Path) -> ExitCode {
    let log = variable("RABBITMQ_LOG_BASE").unwrap_or_else(|| data_dir.to_owned()).join(LOG_FILE);
    match start(&log).and_then(|mut child| wait_for_socket(&mut child, data_dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: failed to start the node in the background (log: {}): {error}", log.display());
            ExitCode::FAILURE
        }
    }
}

fn start(log: &Path) -> std::io::Result<Child> {
    let directory = std::path::absolute(log)?.parent().map(Path::to_owned).unwrap_or_default();
    let created: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    // This may be the data directory, which must survive a power failure.
    for parent in created.iter().filter_map(|path| path.parent()) {
        File::open(parent)?.sync_all()?;
    }
    let log = OpenOptions::new().create(true).append(true).mode(0o600).open(log)?;
    let mut arguments = std::env::args_os();
    let mut command = Command::new(std::env::current_exe()?);
    // The program's name selects the command.
    std::os::unix::process::CommandExt::arg0(&mut command, arguments.next().unwrap_or_default());
    command
        .args(arguments)
        .env(DETACHED_ENV_VAR, "1")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
}

fn wait_for_socket(child: &mut Child, data_dir: &Path) -> std::io::Result<()> {
    let (socket, pid) =
        (data_dir.join(warren_config::ADMIN_SOCKET_NAME), rustix::process::Pid::from_child(child));
    let began = Instant::now();
    while began.elapsed() < START_TIMEOUT {
        if let Some(status) = child.try_wait()? {
            return Err(std::io::Error::other(format!("the node stopped ({status})")));
        }
        // Check the listener's PID, because another node may be listening on the socket.
        let peer = warren_config::socket_path::with_short(&socket, |path| UnixStream::connect(path))
            .and_then(|stream| Ok(rustix::net::sockopt::socket_peercred(stream)?));
        if peer.is_ok_and(|peer| peer.pid == pid) {
            break;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// A guard for the PID file named by `RABBITMQ_PID_FILE`. Dropping it removes the file.
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    pub(crate) fn create() -> Option<Self> {
        let path = variable("RABBITMQ_PID_FILE")?;
        let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        match directory.and_then(|()| std::fs::write(&path, std::process::id().to_string())) {
            Ok(()) => Some(Self(path)),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to write the PID file");
                None
            }
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::debug!(%error, "failed to remove the PID file");
        }
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}
