//! The command line. Each seed runs in its own process, so that no state carries over between seeds.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom, Write};
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::faults::Theme;
use crate::mix::{Selection, Workload};
use crate::world::{self, Outcome};

const SEED_VARIABLE: &str = "WARREN_SIMULATION_SEED";
const USAGE: &str = "\
warren-simulation [--seconds N] [--seeds N] [--seed FIRST] [--jobs N] [--keep-going] [MIX] [--plant BUG]
    Runs many seeds, one per core, until one fails. A failing seed is run twice to check that it is deterministic.
    A seed fails if it needs more than five minutes of CPU time.
warren-simulation run --seed SEED [--trace] [MIX] [--plant BUG]
    Runs one seed. RUST_LOG=info shows the nodes' logs.

The seed chooses the parts of the MIX that are not given.
Faults (at most one; --dense if a workload is given):
    --dense           a few seconds of short, frequent faults
    --long            up to a minute of faults, with fault-free periods
    --restless        nodes join and leave all the time
    --one-sick        one node of three is unhealthy, and publishers must not notice
    --slow-network    every link has a long delay with jitter
    --narrow-link     every link carries 1 Mbit/s and is saturated
    --moving-leaders  leaders follow the clients from node to node, without faults
    --failovers       leaders fail after early deliveries, and the clients are on other nodes
    --recovery        a shard loses its majority, and an operator recovers it
    --maintenance     graceful restarts, with plain clients instead of workloads
    --partitions      long partitions and pauses, with plain clients instead of workloads
    --careless        an operator removes nodes, reverts and swaps disks, and sets clocks wrong
    --repairs         nodes fail, return and join, the number of copies changes, and the cluster repairs itself
Workloads (any number):
    --amqp            AMQP 0-9-1 clients of queues with random arguments and policies
    --amqp10          AMQP 1.0 clients of the same queues
    --mqtt            MQTT and STOMP clients
    --streams         stream protocol clients
    --groups          clients of queues with message groups
    --history         clients and a careless operator of a queue with a history
    --standby         a standby cluster with planned promotions, and with forced ones if it is the only workload;
                      it needs --dense faults
History:
    --history-policy  a policy enables history for the queues of the other workloads
Upgrade:
    --hold            the cluster starts under an upgrade hold, which is finalized during the faults
BUG: skip-sync, confirm-early, forget-sequence, serve-early, count-untaken, close-early
    with --mqtt: puback-early, skip-session-log, ignore-publish-id, forget-session, skip-lost-wills, skip-will-delay,
    stale-retained, retain-unauthorized
    with --streams: forget-producers, forget-stored-offsets, serve-uncommitted
    with --groups: release-group-early
    with --history: forget-archived
    with --failovers: reuse-positions, forget-resends, ignore-early-claims
    with --maintenance: keep-reservations
    with --partitions: decide-while-isolated, route-without-lease, ignore-preconditions
    with --standby: torn-cut";

/// The CPU time after which a run counts as hung. Wall-clock time would fail runs on a busy machine.
const MAX_CPU_TIME: Duration = Duration::from_secs(300);
/// The wall-clock time after which a blocked run is killed.
const MAX_WALL_TIME: Duration = Duration::from_secs(3600);

static PANICS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default)]
struct Arguments {
    run: bool,
    trace: bool,
    seed: Option<u64>,
    seeds: Option<u64>,
    seconds: Option<u64>,
    /// The maximum number of seeds that run in parallel.
    jobs: Option<usize>,
    /// Whether to continue after a seed that fails.
    keep_going: bool,
    plant: Option<String>,
    selection: Selection,
}

fn arguments() -> Option<Arguments> {
    let mut found = Arguments::default();
    let mut given = std::env::args().skip(1);
    while let Some(argument) = given.next() {
        let mut number = || given.next()?.parse::<u64>().ok();
        match argument.as_str() {
            "run" => found.run = true,
            "--trace" => found.trace = true,
            "--seed" => found.seed = Some(number()?),
            "--seeds" => found.seeds = Some(number()?),
            "--seconds" => found.seconds = Some(number()?),
            "--jobs" => found.jobs = Some(usize::try_from(number()?).ok()?),
            "--keep-going" => found.keep_going = true,
            "--hold" => found.selection.has_hold = true,
            "--history-policy" => found.selection.has_history_policy = true,
            "--plant" => found.plant = Some(given.next()?),
            option => match Theme::ALL.into_iter().find(|theme| theme.option() == option) {
                Some(theme) => found.selection.theme = Some(theme),
                None => {
                    let workload = Workload::ALL.into_iter().find(|workload| workload.option() == option)?;
                    found.selection.workloads.insert(workload);
                }
            },
        }
    }
    found.selection.is_valid().then_some(found)
}

pub(crate) fn main() -> ExitCode {
    let Some(arguments) = arguments() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match (arguments.run, std::env::var_os(SEED_VARIABLE)) {
        (true, Some(_)) => run_seed(&arguments),
        (true, None) => match child(&arguments, arguments.seed.unwrap_or(1)).status() {
            Ok(status) if status.success() => ExitCode::SUCCESS,
            Ok(_) => ExitCode::FAILURE,
            Err(error) => report_error(&error),
        },
        (false, _) => sweep(&arguments),
    }
}

fn report_error(error: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("warren-simulation: {error}");
    ExitCode::from(2)
}

/// Builds the command that runs this program as a child process, with a simulated clock and seeded random
/// numbers.
fn child(arguments: &Arguments, seed: u64) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap_or_default());
    command.args(["run", "--seed", &seed.to_string()]).env(SEED_VARIABLE, seed.to_string());
    if arguments.trace {
        command.arg("--trace");
    }
    command.args(arguments.selection.options());
    if let Some(plant) = &arguments.plant {
        command.args(["--plant", plant]);
    }
    command
}

/// Runs a seed and returns its output. A hung run is killed, because a bug may loop forever within one simulated
/// millisecond.
fn output(command: &mut Command) -> std::io::Result<Output> {
    let (mut stdout, mut stderr) = (tempfile::tempfile()?, tempfile::tempfile()?);
    let mut run = command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).spawn()?;
    let started = Instant::now();
    let status = loop {
        if let Some(status) = run.try_wait()? {
            break status;
        }
        if cpu_time(run.id()).is_some_and(|cpu_time| cpu_time > MAX_CPU_TIME)
            || started.elapsed() > MAX_WALL_TIME
        {
            run.kill()?;
            writeln!(stderr, "the run did not end")?;
            break run.wait()?;
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    let read = |file: &mut std::fs::File| {
        let mut text = Vec::new();
        file.seek(SeekFrom::Start(0))?;
        file.read_to_end(&mut text).map(|_| text)
    };
    Ok(Output { status, stdout: read(&mut stdout)?, stderr: read(&mut stderr)? })
}

/// Returns the CPU time of a process's main thread, if the system reports it.
fn cpu_time(process: u32) -> Option<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{process}/schedstat")).ok()?;
    Some(Duration::from_nanos(text.split_whitespace().next()?.parse().ok()?))
}

/// Runs a range of seeds on several worker threads.
struct SeedRunner<'a> {
    arguments: &'a Arguments,
    first: u64,
    max_seeds: u64,
    until: Option<Instant>,
    /// Number of seeds started.
    started_count: AtomicU64,
    /// Whether to stop starting new seeds.
    is_stopped: AtomicBool,
    found: Mutex<Summary>,
}

#[derive(Default)]
struct Summary {
    count: u64,
    simulated_ms: f64,
    /// The total of each counter in the seeds that passed.
    counters: BTreeMap<String, u64>,
    failed: Vec<u64>,
    error: Option<String>,
}

impl SeedRunner<'_> {
    fn work(&self) {
        while !self.is_stopped.load(Ordering::Relaxed)
            && self.until.is_none_or(|until| Instant::now() < until)
        {
            let number = self.started_count.fetch_add(1, Ordering::Relaxed);
            if number >= self.max_seeds {
                return;
            }
            let seed = self.first + number;
            let ran = output(&mut child(self.arguments, seed));
            let again = ran.as_ref().ok().filter(|ran| !ran.status.success());
            let again = again.and_then(|_| output(&mut child(self.arguments, seed)).ok());
            let mut found = self.found.lock();
            match ran {
                Ok(ran) => self.check_outcome(seed, &ran, again.as_ref(), &mut found),
                Err(error) => {
                    found.error = Some(error.to_string());
                    self.is_stopped.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    fn check_outcome(&self, seed: u64, ran: &Output, again: Option<&Output>, found: &mut Summary) {
        found.count += 1;
        let text = String::from_utf8_lossy(&ran.stdout);
        if ran.status.success() {
            let ms = text.split_whitespace().skip_while(|word| *word != "ms:").nth(1);
            found.simulated_ms += ms.and_then(|ms| ms.parse::<f64>().ok()).unwrap_or_default();
            for (name, count) in text.split_whitespace().filter_map(|word| word.split_once('=')) {
                *found.counters.entry(name.to_owned()).or_default() +=
                    count.parse::<u64>().unwrap_or_default();
            }
            return;
        }
        print!("{}{text}", String::from_utf8_lossy(&ran.stderr));
        let mut options =
            self.arguments.plant.as_ref().map(|plant| format!(" --plant {plant}")).unwrap_or_default();
        for option in self.arguments.selection.options() {
            options = format!("{options} {option}");
        }
        let count = found.count;
        println!(
            "seed {seed} FAILS, number {count} of this run. Again: ./warren.sh qualify \
             simulation -- run --seed {seed}{options} --trace"
        );
        if again.is_none_or(|again| again.stdout != ran.stdout) {
            let text = again.map(|again| String::from_utf8_lossy(&again.stdout)).unwrap_or_default();
            println!("seed {seed} IS NOT DETERMINISTIC. The second run printed: {text}");
        }
        found.failed.push(seed);
        if !self.arguments.keep_going {
            self.is_stopped.store(true, Ordering::Relaxed);
        }
    }
}

fn sweep(arguments: &Arguments) -> ExitCode {
    let started = Instant::now();
    let first = arguments.seed.unwrap_or_else(|| u64::from(std::process::id()) * 1000);
    let seconds = arguments.seconds.or(arguments.seeds.is_none().then_some(60));
    let sweep = SeedRunner {
        arguments,
        first,
        max_seeds: arguments.seeds.unwrap_or(u64::MAX),
        until: seconds.and_then(|seconds| started.checked_add(Duration::from_secs(seconds))),
        started_count: AtomicU64::new(0),
        is_stopped: AtomicBool::new(false),
        found: Mutex::default(),
    };
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| sweep.work());
        }
    });
    let Summary { count, simulated_ms, counters, failed, error } = sweep.found.into_inner();
    if let Some(error) = error {
        return report_error(&error);
    }
    print_counters(counters);
    let result = if failed.is_empty() { "nothing found".to_owned() } else { format!("failed: {failed:?}") };
    println!(
        "{count} seeds from {first}, {:.0} simulated seconds in {:.0} s: {result}",
        simulated_ms / 1000.0,
        started.elapsed().as_secs_f64()
    );
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seed(arguments: &Arguments) -> ExitCode {
    if let Err(error) = init_logging() {
        return report_error(&error);
    }
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        default_hook(panic);
    }));
    if let Err(error) = plant(arguments.plant.as_deref()) {
        return report_error(&error);
    }
    let seed = arguments.seed.unwrap_or(1);
    let root = std::path::Path::new("/dev/shm");
    // The name contains the pid. A random name would be the same in every run, and a collision would draw another
    // random number, which changes the run.
    let prefix = format!("warren-simulation-{}-", std::process::id());
    let mut directory = tempfile::Builder::new();
    directory.prefix(&prefix);
    let directory = if root.is_dir() { directory.tempdir_in(root) } else { directory.tempdir() };
    let ran = directory
        .and_then(|directory| world::run(seed, directory.path(), arguments.trace, &arguments.selection));
    let Outcome { mut violations, hash, events, simulated_ms, faults, confirmed, deliveries, counters } =
        match ran {
            Ok(outcome) => outcome,
            Err(error) => return report_error(&error),
        };
    let panics = PANICS.load(Ordering::Relaxed);
    if panics > 0 {
        violations.push(format!("{panics} tasks panicked"));
    }
    println!(
        "seed {seed} trace {hash:016x} of {events} events, ms: {simulated_ms} faults: {faults} confirmed: \
         {confirmed} deliveries: {deliveries}"
    );
    print_counters(counters);
    for violation in &violations {
        println!("VIOLATION {violation}");
    }
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_counters(counters: impl IntoIterator<Item = (String, u64)>) {
    let counters: Vec<String> = counters.into_iter().map(|(name, count)| format!("{name}={count}")).collect();
    if !counters.is_empty() {
        println!("counters: {}", counters.join(" "));
    }
}

/// Prints the log lines that `RUST_LOG` selects. The subscriber is set up on another thread, because only the main
/// thread uses the seeded generator. A global log level therefore does not change a run, but per-crate levels may.
fn init_logging() -> Result<(), String> {
    let installs = || {
        if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).init();
        }
    };
    std::thread::spawn(installs).join().map_err(|_| "failed to set up logging".to_owned())
}

#[cfg(debug_assertions)]
fn plant(bug: Option<&str>) -> Result<(), String> {
    use warren_store::simulation::{InjectedBug, plant};
    plant(match bug {
        None => return Ok(()),
        Some("skip-sync") => InjectedBug::SkipSync,
        Some("confirm-early") => InjectedBug::ConfirmEarly,
        Some("forget-sequence") => InjectedBug::ForgetSequence,
        Some("serve-early") => InjectedBug::ServeEarly,
        Some("close-early") => InjectedBug::CloseEarly,
        Some("count-untaken") => InjectedBug::CountUntaken,
        Some("puback-early") => InjectedBug::PubackEarly,
        Some("skip-session-log") => InjectedBug::SkipSessionLog,
        Some("ignore-publish-id") => InjectedBug::IgnorePublishId,
        Some("forget-session") => InjectedBug::ForgetSession,
        Some("skip-lost-wills") => InjectedBug::SkipLostWills,
        Some("skip-will-delay") => InjectedBug::SkipWillDelay,
        Some("stale-retained") => InjectedBug::StaleRetained,
        Some("retain-unauthorized") => InjectedBug::RetainUnauthorized,
        Some("forget-producers") => InjectedBug::ForgetProducers,
        Some("forget-stored-offsets") => InjectedBug::ForgetStoredOffsets,
        Some("serve-uncommitted") => InjectedBug::ServeUncommitted,
        Some("release-group-early") => InjectedBug::ReleaseGroupEarly,
        Some("forget-archived") => InjectedBug::ForgetArchived,
        Some("ignore-preconditions") => InjectedBug::IgnorePreconditions,
        Some("decide-while-isolated") => InjectedBug::DecideWhileIsolated,
        Some("keep-reservations") => InjectedBug::KeepReservations,
        Some("route-without-lease") => InjectedBug::RouteWithoutLease,
        Some("reuse-positions") => InjectedBug::ReusePositions,
        Some("forget-resends") => InjectedBug::ForgetResends,
        Some("ignore-early-claims") => InjectedBug::IgnoreEarlyClaims,
        Some("torn-cut") => InjectedBug::TornCut,
        Some(other) => return Err(format!("unknown bug: {other}")),
    });
    Ok(())
}

#[cfg(not(debug_assertions))]
fn plant(bug: Option<&str>) -> Result<(), String> {
    bug.map_or(Ok(()), |_| Err("planted bugs need a build with debug assertions".to_owned()))
}
