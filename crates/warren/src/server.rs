//! The `warren server` command, which reads the configuration, runs a node and its HTTP listeners, and stops
//! them in order.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::fs::Mode;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use warren_broker::admin::Role;
use warren_broker::{Node, StartError, renewal};
use warren_cli::print_stdout;
use warren_config::data_files::{INCOMPLETE_STORE, has_store};
use warren_config::{LoadedConfig, ServerConfig};
use warren_gateway::{ActiveListener, Gateway, GatewayError};
use warren_links::{LinkOperations, Links};
use warren_management::{ListenerKind, Management};
use warren_tls::server::{ServerTls, TlsError};

use crate::admin_socket;
use crate::arguments::Arguments;
use crate::data_owner;
use crate::definitions::{self, ImportError, RequiredDefinitions};
use crate::detach::{self, PidFile};
use crate::file_budget;
use crate::kubernetes;
use crate::plugin_listeners::PluginListeners;
use crate::spare_workers::SpareWorkers;
use crate::supervisor::Supervisor;

/// The exit code for an invalid configuration (sysexits' `EX_CONFIG`), after which a supervisor should not
/// restart the node.
const EXIT_BAD_CONFIG: u8 = 78;
/// Interval between readiness checks during startup.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the process waits for blocking tasks at exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The environment variable that marks a process that has re-executed itself, so that it does so only once.
const RESTARTED_ENV_VAR: &str = "_WARREN_STARTED_AGAIN";

/// Runs the command and returns its exit code: 0 after SIGTERM, 1 after a fatal error, 78 for an invalid
/// configuration.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if !crate::dev::stop_with_supervisor() {
        return ExitCode::FAILURE;
    }
    let loaded = arguments.load();
    for error in &loaded.errors {
        eprintln!("error: {error}");
    }
    if arguments.check_config {
        return crate::check_config::run(&loaded);
    }
    if !loaded.errors.is_empty() {
        eprintln!("error: the node was not started, because its configuration is invalid");
        return ExitCode::from(EXIT_BAD_CONFIG);
    }
    if arguments.detached && !detach::enter_background() {
        return detach::spawn(&loaded.config.broker.data_dir);
    }
    start(loaded, arguments)
}

fn start(loaded: LoadedConfig, arguments: &Arguments) -> ExitCode {
    // The node's files are private to its user, regardless of the inherited umask.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    crate::logging::start(&loaded.config);
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    let data_dir = loaded.config.broker.data_dir.clone();
    data_owner::warn_if_root(&data_dir);
    let runtime = match crate::runtime::build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "failed to start the runtime");
            return ExitCode::FAILURE;
        }
    };
    let spare = SpareWorkers::start(runtime.handle());
    runtime.spawn(crate::allocator::return_freed_memory());
    let outcome = runtime.block_on(run_node(loaded, arguments, &spare));
    drop(spare);
    // A blocking task that hangs on a failed disk must not prevent the exit.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let text = failure.with_remedy(&data_dir);
            crate::logging::end_with(|| {
                tracing::error!("{text}");
                if matches!(&failure, Failure::Start(error) if error.is_retryable()) {
                    restart();
                }
            });
            ExitCode::FAILURE
        }
    }
}

/// Re-executes this process with the same command line, at most once. The new process finds the corruption
/// marker, and rebuilds the node from its peers if possible. Returns only if the process was not replaced.
fn restart() {
    if std::env::var_os(RESTARTED_ENV_VAR).is_none() {
        reexecute();
    }
}

/// Replaces this process with a new one that has the same command line. Returns only if that fails.
fn reexecute() {
    tracing::warn!("restarting to recover from corruption");
    let program = std::env::current_exe();
    let error = match program {
        Ok(program) => {
            let mut arguments = std::env::args_os();
            // The program's name selects the command.
            let name = arguments.next().unwrap_or_else(|| program.clone().into());
            Command::new(program).arg0(name).args(arguments).env(RESTARTED_ENV_VAR, "1").exec()
        }
        Err(error) => error,
    };
    tracing::error!(%error, "failed to restart");
}

/// An error that stops the node.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("failed to start the node: {0}")]
    Start(#[from] StartError),
    #[error("failed to listen on {address} for {purpose}: {error}")]
    Listen { address: SocketAddr, purpose: &'static str, error: std::io::Error },
    #[error("failed to start the node: {0}")]
    Gateway(#[from] GatewayError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Definitions(#[from] ImportError),
    #[error("failed to write to the data directory: {0}")]
    DataDirectory(std::io::Error),
    #[error(
        "a restore is running or was interrupted; complete it with `warren restore`, or delete {} to start without its data",
        .0.display()
    )]
    IncompleteRestore(std::path::PathBuf),
    #[error("failed to install signal handlers: {0}")]
    Signals(std::io::Error),
    #[error("the node cannot continue: {0}")]
    Fatal(String),
}

impl Failure {
    /// Returns the error message, followed by the remedy if the node was denied access to its own files.
    fn with_remedy(&self, data_dir: &Path) -> String {
        let text = self.to_string();
        let is_about_data = matches!(
            self,
            Self::Start(StartError::Identity(_) | StartError::Store { .. }) | Self::DataDirectory(_)
        );
        if is_about_data && let Some(remedy) = data_owner::remedy(data_dir, &text) {
            return format!("{text}; {remedy}");
        }
        text
    }
}

/// Runs the node until SIGTERM, SIGINT or a failure.
async fn run_node(loaded: LoadedConfig, arguments: &Arguments, spare: &SpareWorkers) -> Result<(), Failure> {
    let mut signals = Signals::new().map_err(Failure::Signals)?;
    let mut config = loaded.config;
    log_startup(&config, loaded.file.as_deref());
    // The node would otherwise form an empty cluster, and accept clients.
    let restoring = config.broker.data_dir.join(INCOMPLETE_STORE);
    if restoring.exists() && !has_store(&config.broker.data_dir) {
        return Err(Failure::IncompleteRestore(restoring));
    }
    let (http_max, metrics_max) = apply_file_budget(&mut config);
    let supervisor = Supervisor::start();

    // Health probes work from here on, even while the node replays its log.
    let management =
        Management::new(&config, &loaded.printed).with_log_level_setter(crate::logging::set_level);
    let http_stop = CancellationToken::new();
    let mut http = JoinSet::new();
    let mut plugins =
        PluginListeners::new(management.clone(), &config, [http_max, metrics_max], http_stop.clone())
            .map_err(Failure::Signals)?;
    let https = config.https_tls.clone().map(ServerTls::load).transpose()?;
    let metrics_tls = config.metrics_tls.clone().map(ServerTls::load).transpose()?;
    let listeners = [
        (config.http_listen.as_slice(), ListenerKind::Api, http_max, None, "HTTP"),
        (config.https_listen.as_slice(), ListenerKind::Api, http_max, https.clone(), "HTTPS"),
        (config.metrics_listen.as_slice(), ListenerKind::Metrics, metrics_max, None, "metrics"),
        (
            config.metrics_tls_listen.as_slice(),
            ListenerKind::Metrics,
            metrics_max,
            metrics_tls.clone(),
            "metrics with TLS",
        ),
    ];
    for (addresses, kind, connections_max, tls, purpose) in listeners {
        for &address in addresses {
            let listener = warren_broker::interfaces::address::bind(address);
            let listener = listener.map_err(|error| Failure::Listen { address, purpose, error })?;
            let address = listener.local_addr().unwrap_or(address);
            tracing::info!(%address, "listening for {purpose}");
            let protocol = match (kind, tls.is_some()) {
                (ListenerKind::Metrics, false) => "http/prometheus",
                (ListenerKind::Metrics, true) => "https/prometheus",
                (ListenerKind::Api, false) => "http",
                (ListenerKind::Api, true) => "https",
            };
            let stop = http_stop.child_token();
            let closed = CancellationToken::new();
            let active = ActiveListener { protocol, address, tls: tls.clone(), stop: stop.clone(), closed };
            let serving = warren_management::serve(
                management.clone(),
                listener,
                kind,
                connections_max,
                tls.clone(),
                stop,
            );
            http.spawn(active.track(serving));
            plugins.add(active);
        }
    }
    http.spawn(admin_socket::serve(management.clone(), config.broker.data_dir.clone(), http_stop.clone()));
    for (tls, listener) in [(https, "HTTPS"), (metrics_tls, "metrics")] {
        if let Some(tls) = tls {
            tokio::spawn(renewal::follow(
                vec![renewal::Renewable::listener(listener, tls)],
                http_stop.clone(),
            ));
        }
    }

    // An unreadable file is reported now, before clients rely on the node.
    let definitions = config.definitions.as_deref().map(definitions::read).transpose()?;
    let required = RequiredDefinitions::prepare(
        &config.load_definitions,
        config.load_definitions_skip_if_unchanged,
        &mut config.broker,
    )?;
    let cluster_listen = config.broker.cluster_listen;
    let starting = async {
        warren_broker::wait_for_disk_space(&config.broker).await;
        if let Some(name) = &config.seeds_dns {
            crate::discovery::resolve_seeds(name, &mut config.broker).await;
        }
        let statefulset = config.kubernetes_statefulset.as_deref();
        let discovery = kubernetes::Discovery::prepare(statefulset, &mut config.broker).await;
        // Bind first, so that a node whose ports are taken does not touch its data.
        let gateway = Gateway::open(config.gateway)?;
        loaded.adoption.record(&config.broker.data_dir).map_err(Failure::DataDirectory)?;
        Ok::<_, Failure>((gateway, Node::start(config.broker).await?, discovery))
    };
    let (gateway, node, discovery) = tokio::select! {
        started = starting => started?,
        () = signals.next() => {
            tracing::info!("signal received during startup; exiting");
            return Ok(());
        }
    };
    if let Some(discovery) = discovery {
        tokio::spawn(
            http_stop.clone().run_until_cancelled_owned(discovery.run(node.admin(), node.topology())),
        );
    }
    if let Some(files) = config.default_user_sync.filter(|_| required.is_none()) {
        node.sync_default_user(files);
    }
    loaded.data_dir.record().map_err(Failure::DataDirectory)?;
    plugins.clear_suspension().map_err(Failure::DataDirectory)?;
    let _pid_file = PidFile::create();
    node.enable_inline_log_writes(spare.is_quiet(), spare.blocked_nanos());
    // Until the import has finished, clients wait in the listen backlog and the HTTP API responds with 503.
    if let Some(required) = required {
        let failed = tokio::select! {
            imported = required.import(&node) => imported.err().map(|error| Err(error.into())),
            never = report_formation(&node, &management) => match never {},
            () = signals.next() => Some(Ok(())),
            never = exit_on_fatal_error(&node) => match never {},
        };
        management.set_suspension(None);
        if let Some(outcome) = failed {
            drop(gateway);
            node.stop().await;
            return outcome;
        }
        definitions::warn_about_guest(&node.admission().broker);
    }
    let (listening, local, web_sockets) = gateway.serve(&node.admission());
    management.attach_web_sockets(std::sync::Arc::new(web_sockets.clone()));
    management.attach_local_clients(std::sync::Arc::clone(&local));
    for listener in listening {
        tracing::info!(address = %listener.address, "listening for {}", listener.protocol);
        plugins.add(listener);
    }
    let arguments = arguments.clone();
    let reloads = plugins.follow(move || arguments.load(), web_sockets, node.admission().broker);
    tokio::spawn(node.admission().closing.run_until_cancelled_owned(reloads));
    tracing::info!(address = %cluster_listen, "listening for cluster peers");
    management.add_listener("clustering", cluster_listen, None);
    management.attach(node.admin(), &LinkOperations);
    tokio::spawn(
        node.admission().closing.run_until_cancelled_owned(management.clone().run_background_tasks()),
    );
    let links = Links::start(node.admin(), local);

    let warnings = definitions::warn_about_legacy_policies(node.admin());
    tokio::spawn(http_stop.clone().run_until_cancelled_owned(warnings));
    if let Some(document) = definitions {
        let (management, admin, broker) = (management.clone(), node.admin(), node.admission().broker);
        tokio::spawn(http_stop.clone().run_until_cancelled_owned(async move {
            definitions::import_in_background(management, admin, document).await;
            definitions::warn_about_guest(&broker);
        }));
    }

    let outcome = serve_until_signal(&node, &mut signals, &supervisor).await;
    supervisor.notify_stopping();
    if outcome.is_ok() {
        crate::logging::expect_stop();
        tracing::info!("shutting down; a second signal forces the exit");
        tokio::select! {
            () = shut_down(node, links, config.kubernetes_statefulset) => {}
            () = signals.next() => tracing::warn!("second signal received; forcing shutdown"),
        }
    }
    http_stop.cancel();
    while http.join_next().await.is_some() {}
    outcome
}

/// Makes the readiness probe report that a new cluster has not formed, while the HTTP API is not served yet.
async fn report_formation(node: &Node, management: &Management) -> Infallible {
    loop {
        let is_new = node.admin().ready().is_err_and(|reason| reason == warren_api::CLUSTER_NOT_FORMED);
        management.set_suspension(is_new.then_some(warren_api::CLUSTER_NOT_FORMED));
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
}

/// Stops the node. If its pod is being removed by a scale-down, the node leaves the cluster first.
async fn shut_down(node: Node, links: Links, statefulset: Option<String>) {
    if node.is_removed() {
        tokio::join!(links.stop(), node.finish_removal());
        return node.stop().await;
    }
    let scaled_away = match statefulset {
        Some(name) => kubernetes::is_removed_by_scale_down(&name).await.then_some(name),
        None => None,
    };
    links.stop().await;
    if let Some(statefulset) = scaled_away {
        tokio::select! {
            () = node.leave() => {}
            () = kubernetes::until_paused(&statefulset, node.admin()) => {}
        }
    }
    node.stop().await;
}

/// Waits for a fatal error, and then exits the process. Cancel safe.
async fn exit_on_fatal_error(node: &Node) -> Infallible {
    exit_with(node, fatal_error(node).await)
}

async fn fatal_error(node: &Node) -> String {
    let reason = node.fatal().wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    reason.unwrap_or_else(|| "replication stopped unexpectedly".to_owned())
}

fn exit_with(node: &Node, reason: String) -> ! {
    let is_corruption = node.record_fatal_error(&reason);
    let is_rebuild_request = warren_broker::is_rebuild_request(&reason);
    crate::logging::end_with(|| {
        tracing::error!("{}", Failure::Fatal(reason));
        if is_rebuild_request {
            // The node limits the rate of these restarts itself.
            reexecute();
        } else if is_corruption {
            restart();
        }
    });
    // Exit immediately. Closing the store would retry the failed write, and RocksDB would then abort with an
    // assertion. The log on disk already contains everything that was confirmed.
    std::process::exit(1);
}

/// Announces readiness once, and waits for a signal, a fatal error or the node's removal.
async fn serve_until_signal(
    node: &Node,
    signals: &mut Signals,
    supervisor: &Supervisor,
) -> Result<(), Failure> {
    let admin = node.admin();
    let mut poll = tokio::time::interval(READY_POLL_INTERVAL);
    let mut announced = false;
    loop {
        tokio::select! {
            () = signals.next() => return Ok(()),
            reason = fatal_error(node) => {
                // A removed node that is started again has failed to start.
                if announced && node.is_removed() {
                    return Ok(());
                }
                exit_with(node, reason);
            }
            _ = poll.tick(), if !announced => match admin.ready() {
                Ok(()) => {
                    announced = true;
                    match admin.standby_role().0 {
                        Role::Primary => tracing::info!("ready to serve clients"),
                        role => tracing::info!(role = role.as_str(), "ready; only the primary serves clients"),
                    }
                    // Tools for RabbitMQ wait for this line.
                    print_stdout("Server startup complete\n");
                    supervisor.notify_ready();
                }
                Err(reason) => supervisor.notify_waiting(&reason),
            },
        }
    }
}

/// The process's signal handlers. SIGTERM and SIGINT stop the node. SIGHUP is caught so that it cannot kill a node
/// during startup, which reads all files anyway; `warren_broker::renewal` handles it later.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for SIGTERM or SIGINT. Cancel safe.
    async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                Some(()) = self.hangup.recv() => tracing::debug!("received SIGHUP"),
            }
        }
    }
}

fn log_startup(config: &ServerConfig, file: Option<&Path>) {
    let broker = &config.broker;
    tracing::info!(
        version = crate::VERSION,
        node = broker.node_name,
        data_dir = %broker.data_dir.display(),
        config_file = file.map(|path| path.display().to_string()),
        seeds = ?broker.seeds,
        log_level = config.log_level,
        "starting Warren"
    );
    // Tests that mount a file into RabbitMQ's image search the log for this wording.
    if let Some(file) = file.filter(|file| file.extension().is_some_and(|end| end != "toml")) {
        tracing::info!("config file(s) : {}", file.display());
    }
}

/// Raises the open file limit and divides it among the components. Returns the maximum number of connections for
/// each HTTP API listener and for each metrics listener.
fn apply_file_budget(config: &mut ServerConfig) -> (usize, usize) {
    let limit = file_budget::raise_limit();
    let ports = (config.http_listen.len() + config.https_listen.len()).max(1);
    let metrics_ports = [config.metrics_listen, config.metrics_tls_listen].iter().flatten().count().max(1);
    let broker = &mut config.broker;
    let budget = file_budget::divide(limit.unwrap_or(file_budget::RECOMMENDED_FILE_LIMIT));
    let count = |files: u64| usize::try_from(files).unwrap_or(usize::MAX);
    broker.store_open_files = i32::try_from(budget.store).unwrap_or(i32::MAX);
    broker.cluster_connections_max = count(budget.cluster);
    if let Some(limit) = limit {
        broker.max_connections = broker.max_connections.min(count(budget.clients));
        if limit < file_budget::RECOMMENDED_FILE_LIMIT {
            tracing::warn!(
                open_files_max = limit,
                recommended = file_budget::RECOMMENDED_FILE_LIMIT,
                max_connections = broker.max_connections,
                "the open file limit is low, which limits the number of connections"
            );
        }
    }
    (count(budget.http) / ports, count(budget.metrics) / metrics_ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sighup_does_not_kill_a_starting_node() {
        use rustix::process::{Signal, getpid, kill_process};
        let mut signals = Signals::new().unwrap();
        kill_process(getpid(), Signal::HUP).unwrap();
        assert_eq!(signals.hangup.recv().await, Some(()));
    }
}
