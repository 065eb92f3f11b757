//! `warren server`: reads the configuration, runs a node and its HTTP listeners, and stops them in order.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use rustix::fs::Mode;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use warren_broker::{Node, StartError, renewal};
use warren_gateway::tls::{ServerTls, TlsError};
use warren_gateway::{Gateway, GatewayError, Listening};
use warren_links::Links;
use warren_management::{ListenerKind, Management};

use crate::admin_socket;
use crate::definitions::{self, ImportError, RequiredDefinitions};
use crate::detach::{self, PidFile};
use crate::files;
use crate::kubernetes;
use crate::plugin_listeners::PluginListeners;
use crate::spare_workers::SpareWorkers;
use crate::supervisor::Supervisor;
use warren_cli::say;
use warren_config::{
    self as config, Arity, DEFAULT_FILE, Flags, Loaded, SETTINGS, ServerConfig, Surroundings,
};

/// The exit code for an invalid configuration (sysexits' `EX_CONFIG`), after which a supervisor should not
/// restart the node.
const BAD_CONFIGURATION: u8 = 78;
/// Time between two checks whether a starting node is ready.
const READY_POLL: Duration = Duration::from_millis(50);
/// How long blocking tasks may take to end after everything else has.
const LINGER: Duration = Duration::from_secs(2);
/// Set for a process that has replaced a former one: it does not replace itself again.
const AGAIN: &str = "_WARREN_STARTED_AGAIN";

/// The command line of `warren server`: a flag for every setting, and three that are only flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arguments {
    /// The configuration file.
    config: Option<PathBuf>,
    /// Only check and print the configuration.
    check_config: bool,
    /// Run in the background.
    detached: bool,
    /// The settings' flags that were given.
    flags: Flags,
}

impl Arguments {
    /// Reads the configuration from all sources.
    pub(crate) fn load(&self) -> Loaded {
        let variables: BTreeMap<String, String> = config::variables();
        let around = Surroundings { variables: &variables, default_file: Path::new(DEFAULT_FILE) };
        config::load(self.config.as_deref(), &self.flags, &around, &config::host_name())
    }
}

impl Args for Arguments {
    fn augment_args(command: clap::Command) -> clap::Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help(format!("TOML file [default: {DEFAULT_FILE} if it exists] [env: WARREN_CONFIG]"));
        let check = Arg::new("check-config")
            .long("check-config")
            .action(ArgAction::SetTrue)
            .help("Validate the configuration, print the effective values, and exit with 0 if it is valid");
        let detached = Arg::new("detached")
            .long("detached")
            .action(ArgAction::SetTrue)
            .help("Run in the background, and append the log to warren.log in the data directory");
        let after = "Every flag is also a TOML key (data_dir = \"...\") and an environment variable \
             (WARREN_DATA_DIR=...). Append _FILE to a variable to read its value from a file. Flags override \
             variables, and variables override the file.";
        SETTINGS.iter().fold(
            command.arg(config).arg(check).arg(detached).after_help(after),
            |command, setting| {
                let default = setting.default.filter(|default| !default.is_empty());
                let default = default.map(|default| format!(" [default: {default}]")).unwrap_or_default();
                let action = match setting.arity {
                    Arity::One => ArgAction::Set,
                    Arity::Many => ArgAction::Append,
                };
                command.arg(
                    Arg::new(setting.key)
                        .long(setting.flag())
                        .value_name(setting.value_name)
                        .action(action)
                        .help_heading(setting.section())
                        .help(format!("{}{default} [env: {}]", setting.help, setting.variable())),
                )
            },
        )
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Arguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut arguments = Self::default();
        arguments.update_from_arg_matches(matches)?;
        Ok(arguments)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.config = matches.get_one::<PathBuf>("config").cloned();
        self.check_config = matches.get_flag("check-config");
        self.detached = matches.get_flag("detached");
        for setting in SETTINGS {
            if let Some(values) = matches.get_many::<String>(setting.key) {
                self.flags.insert(setting.key, values.cloned().collect());
            }
        }
        Ok(())
    }
}

/// Runs the command and returns its exit code: 0 after SIGTERM, 1 after a fatal error, 78 for an invalid
/// configuration.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let loaded = arguments.load();
    for mistake in &loaded.mistakes {
        eprintln!("error: {mistake}");
    }
    if arguments.check_config {
        for warning in &loaded.warnings {
            eprintln!("warning: {warning}");
        }
        say(&loaded.printed);
        return if loaded.mistakes.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if !loaded.mistakes.is_empty() {
        eprintln!("error: the configuration has {} mistake(s); nothing was started", loaded.mistakes.len());
        return ExitCode::from(BAD_CONFIGURATION);
    }
    if arguments.detached && !detach::enter_background() {
        return detach::spawn(&loaded.config.broker.data_dir);
    }
    start(loaded, arguments)
}

fn start(loaded: Loaded, arguments: &Arguments) -> ExitCode {
    // Files of the node are for its user only, whatever umask the shell or the supervisor has set.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    crate::logging::start(&loaded.config);
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("warren").build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "failed to start the runtime");
            return ExitCode::FAILURE;
        }
    };
    let spare = SpareWorkers::of(runtime.handle());
    let outcome = runtime.block_on(run_node(loaded, arguments, &spare));
    drop(spare);
    // A blocking task that hangs on a broken disk must not hold the process.
    runtime.shutdown_timeout(LINGER);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            tracing::error!("{failure}");
            if matches!(&failure, Failure::Start(error) if error.may_help_to_start_again()) {
                start_again();
            }
            ExitCode::FAILURE
        }
    }
}

/// Replaces this process by a new one with the same command line, once. The new process finds the note of the
/// damage that ended this one, and has the node rebuilt if the others can do that. Returns only if the
/// process cannot be replaced.
fn start_again() {
    if std::env::var_os(AGAIN).is_some() {
        return;
    }
    tracing::warn!("restarting to recover from corruption");
    let program = std::env::current_exe();
    let error = match program {
        Ok(program) => {
            let mut given = std::env::args_os();
            // The name says what is meant, too.
            let name = given.next().unwrap_or_else(|| program.clone().into());
            Command::new(program).arg0(name).args(given).env(AGAIN, "1").exec()
        }
        Err(error) => error,
    };
    tracing::error!(%error, "failed to restart");
}

/// Why a node ended by itself.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the node does not start: {0}")]
    Start(#[from] StartError),
    #[error("cannot listen on {address} for {purpose}: {error}")]
    Listen { address: SocketAddr, purpose: &'static str, error: std::io::Error },
    #[error("the node does not start: {0}")]
    Gateway(#[from] GatewayError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Definitions(#[from] ImportError),
    #[error("failed to write to the data directory: {0}")]
    DataDirectory(std::io::Error),
    #[error("cannot receive signals: {0}")]
    Signals(std::io::Error),
    #[error("the node cannot go on: {0}")]
    Fatal(String),
}

/// From the first listener to the last: returns after SIGTERM or SIGINT, or when the node fails.
async fn run_node(loaded: Loaded, arguments: &Arguments, spare: &SpareWorkers) -> Result<(), Failure> {
    let mut signals = Signals::new().map_err(Failure::Signals)?;
    let mut config = loaded.config;
    let (http_max, metrics_max) = introduce(&mut config, loaded.file.as_deref());
    let supervisor = Supervisor::of_a_start();

    // Probes are answered from here on, also while the node reads its log.
    let management =
        Management::new().with_metrics_login(config.metrics_login).with_path_prefix(&config.http_path_prefix);
    let http_stop = CancellationToken::new();
    let mut http = JoinSet::new();
    let mut plugins = PluginListeners::new(management.clone(), [http_max, metrics_max], http_stop.clone())
        .map_err(Failure::Signals)?;
    let https = config.https_tls.clone().map(ServerTls::load).transpose()?;
    let metrics_tls = config.metrics_tls.clone().map(ServerTls::load).transpose()?;
    for (address, kind, most, tls, purpose) in [
        (config.http_listen, ListenerKind::Api, http_max, None, "HTTP"),
        (config.https_listen, ListenerKind::Api, http_max, https.clone(), "HTTPS"),
        (config.metrics_listen, ListenerKind::Metrics, metrics_max, None, "metrics"),
        (
            config.metrics_tls_listen,
            ListenerKind::Metrics,
            metrics_max,
            metrics_tls.clone(),
            "metrics with TLS",
        ),
    ] {
        let Some(address) = address else { continue };
        let listener = warren_gateway::address::bind(address);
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
        plugins.add(Listening { protocol, address, tls: tls.clone(), stop: stop.clone() });
        http.spawn(warren_management::serve(management.clone(), listener, kind, most, tls, stop));
    }
    http.spawn(admin_socket::serve(management.clone(), config.broker.data_dir.clone(), http_stop.clone()));
    for (tls, listener) in [(https, "HTTPS"), (metrics_tls, "metrics")] {
        if let Some(tls) = tls {
            tokio::spawn(renewal::follow(vec![tls.renewable(listener)], http_stop.clone()));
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
        warren_broker::wait_for_room(&config.broker).await;
        if let Some(name) = &config.seeds_dns {
            crate::discovery::resolve_seeds(name, &mut config.broker).await;
        }
        let statefulset = config.kubernetes_statefulset.as_deref();
        let discovery = kubernetes::Discovery::prepare(statefulset, &mut config.broker).await;
        // The addresses are bound first: a node that clients cannot reach must not touch its data.
        let gateway = Gateway::open(config.gateway)?;
        loaded.adoption.record(&config.broker.data_dir).map_err(Failure::DataDirectory)?;
        Ok::<_, Failure>((gateway, Node::start(config.broker).await?, discovery))
    };
    let (gateway, node, discovery) = tokio::select! {
        started = starting => started?,
        () = signals.next() => {
            tracing::info!("stopped before the node had started");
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
    let _pid_file = PidFile::create();
    node.write_log_while(spare.is_quiet(), spare.waited());
    // Until the import has finished, clients wait in the listen backlog and the HTTP API responds with 503.
    if let Some(required) = required {
        let failed = tokio::select! {
            imported = required.import(&node) => imported.err().map(|error| Err(error.into())),
            () = signals.next() => Some(Ok(())),
            never = exit_on_fatal_error(&node) => match never {},
        };
        if let Some(outcome) = failed {
            drop(gateway);
            node.stop().await;
            return outcome;
        }
        definitions::warn_about_guest(&node.admission().broker);
    }
    let (listening, local, web_sockets) = gateway.serve(&node.admission());
    management.attach_web_sockets(web_sockets.clone());
    for listener in listening {
        tracing::info!(address = %listener.address, "listening for {}", listener.protocol);
        plugins.add(listener);
    }
    let arguments = arguments.clone();
    let reloads = plugins.follow(move || arguments.load(), web_sockets);
    tokio::spawn(node.admission().closing.run_until_cancelled_owned(reloads));
    tracing::info!(address = %cluster_listen, "listening for other nodes");
    management.listens("clustering", cluster_listen, None);
    management.attach(node.admin());
    let links = Links::start(node.admin(), local);

    if let Some(document) = definitions {
        let (management, broker) = (management.clone(), node.admission().broker);
        tokio::spawn(http_stop.clone().run_until_cancelled_owned(async move {
            definitions::import_in_background(management, document).await;
            definitions::warn_about_guest(&broker);
        }));
    }

    let outcome = until_told(&node, &mut signals, &supervisor).await;
    supervisor.stops();
    if outcome.is_ok() {
        tracing::info!("shutting down; a second signal forces the exit");
        tokio::select! {
            () = end(node, links, config.kubernetes_statefulset) => {}
            () = signals.next() => tracing::warn!("second signal received; forcing shutdown"),
        }
    }
    http_stop.cancel();
    while http.join_next().await.is_some() {}
    outcome
}

/// Stops the node, after it has left the cluster if its pod ends for good.
async fn end(node: Node, links: Links, statefulset: Option<String>) {
    let scaled_away = match statefulset {
        Some(name) => kubernetes::is_scaled_away(&name).await.then_some(name),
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

/// Waits until the node cannot continue, and then ends the process. Cancel safe.
async fn exit_on_fatal_error(node: &Node) -> Infallible {
    let reason = node.fatal().wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    let reason = reason.unwrap_or_else(|| "replication ended without a reason".to_owned());
    let is_corruption = node.note_fatal(&reason);
    tracing::error!("{}", Failure::Fatal(reason));
    if is_corruption {
        start_again();
    }
    // The process exits at once: closing the store would try to write what could not be written, and RocksDB
    // then aborts with an assertion. The log on disk has everything that was confirmed.
    std::process::exit(1);
}

/// Says once that clients are served, and waits for a signal or the node's failure.
async fn until_told(node: &Node, signals: &mut Signals, supervisor: &Supervisor) -> Result<(), Failure> {
    let admin = node.admin();
    let mut poll = tokio::time::interval(READY_POLL);
    let mut announced = false;
    loop {
        tokio::select! {
            () = signals.next() => return Ok(()),
            never = exit_on_fatal_error(node) => match never {},
            _ = poll.tick(), if !announced => match admin.ready() {
                Ok(()) => {
                    announced = true;
                    tracing::info!("ready: clients are served");
                    // The phrase that tools of RabbitMQ's world wait for.
                    say("Server startup complete\n");
                    supervisor.serves();
                }
                Err(reason) => supervisor.waits(&reason),
            },
        }
    }
}

/// The signals of the process: SIGTERM and SIGINT, which mean the same, and SIGHUP, which must not end a node
/// that is still starting. `warren_broker::renewal` handles SIGHUP itself later; until then all files are
/// being read anyway.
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

    /// Waits until the process is told to end. Cancel safe.
    async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                Some(()) = self.hangup.recv() => tracing::debug!("told to read secrets and certificates \
                     anew"),
            }
        }
    }
}

/// Writes the first lines of the log: the node's name, addresses and settings. Returns how many connections
/// each port of the HTTP API may have, and how many that of the metrics.
fn introduce(config: &mut ServerConfig, file: Option<&Path>) -> (usize, usize) {
    let limit = files::raise_limit();
    let ports = [config.http_listen, config.https_listen].iter().flatten().count().max(1);
    let metrics_ports = [config.metrics_listen, config.metrics_tls_listen].iter().flatten().count().max(1);
    let broker = &mut config.broker;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node = broker.node_name,
        data_dir = %broker.data_dir.display(),
        config_file = file.map(|path| path.display().to_string()),
        seeds = ?broker.seeds,
        open_files_max = limit,
        "Warren starts"
    );
    if limit.is_some_and(|limit| limit < files::ADVISED) {
        let (open_files_max, advised) = (limit, files::ADVISED);
        tracing::warn!(open_files_max, advised, "the open file limit is low; each connection needs one file");
    }
    let shares = files::divide(limit.unwrap_or(files::ADVISED));
    let count = |share: u64| usize::try_from(share).unwrap_or(usize::MAX);
    broker.store_open_files = i32::try_from(shares.store).unwrap_or(i32::MAX);
    broker.cluster_connections_max = count(shares.cluster);
    if count(shares.amqp) < broker.max_connections && limit.is_some() {
        if limit.is_some_and(|limit| limit < files::ADVISED) {
            tracing::warn!(
                max_connections = shares.amqp,
                "the open file limit allows fewer connections than max_connections"
            );
        }
        broker.max_connections = count(shares.amqp);
    }
    (count(shares.http) / ports, count(shares.metrics) / metrics_ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hangup_does_not_end_a_node_that_is_starting() {
        use rustix::process::{Signal, getpid, kill_process};
        let mut signals = Signals::new().unwrap();
        kill_process(getpid(), Signal::HUP).unwrap();
        assert_eq!(signals.hangup.recv().await, Some(()));
    }
}
