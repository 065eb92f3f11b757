//! Starts the nodes of `warren dev`, and describes how to reach them.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::Pid;
use serde_json::{Map, Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;
use tokio::net::unix::pipe;
use warren_cli::DEFAULT_USER;

use super::processes::own_program;

/// The variables that a node inherits: those of the dynamic linker, the CA certificates and an emulator.
const INHERITED_PREFIXES: [&str; 3] = ["LD_", "SSL_CERT_", "QEMU_"];
/// Fewer than the default, because each shard adds disk syncs to the startup, and timers to an idle node.
const SHARDS: &str = "3";
/// The disk space that a node needs for its log and a few messages.
const NODE_SPACE_MIB: u64 = 48;
/// The number of log lines that are shown for a failed node.
const LOG_TAIL_LINES: usize = 20;

/// A listener for clients.
pub(super) struct Listener {
    /// The `NAME` in the flag `--NAME-listen` and in the JSON field `NAME_url`.
    pub(super) name: &'static str,
    /// The name in the text output.
    pub(super) label: &'static str,
    /// The variable in which the command gets the URL.
    pub(super) variable: Option<&'static str>,
    scheme: &'static str,
}

pub(super) const LISTENERS: [Listener; 6] = [
    Listener { name: "amqp", label: "AMQP", variable: Some("AMQP_URL"), scheme: "amqp" },
    Listener { name: "mqtt", label: "MQTT", variable: Some("MQTT_URL"), scheme: "mqtt" },
    Listener { name: "stomp", label: "STOMP", variable: Some("STOMP_URL"), scheme: "stomp" },
    Listener { name: "stream", label: "Streams", variable: Some("STREAM_URL"), scheme: "rabbitmq-stream" },
    Listener { name: "http", label: "HTTP", variable: None, scheme: "http" },
    Listener { name: "metrics", label: "Metrics", variable: None, scheme: "http" },
];

/// A loopback port that stays bound, so that the kernel assigns it to no other socket. The node can listen on it
/// nevertheless, because both sockets have `SO_REUSEADDR` and this one never listens.
struct Reservation {
    address: SocketAddr,
    _socket: TcpSocket,
}

impl Reservation {
    fn new() -> io::Result<Self> {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            Ok(Self { address: socket.local_addr()?, _socket: socket })
        };
        reserve().map_err(|error: io::Error| io::Error::other(format!("failed to find a free port: {error}")))
    }
}

/// A node's process and ports.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) pid: Pid,
    pub(super) log: PathBuf,
    data_dir: PathBuf,
    /// One port for each of [`LISTENERS`].
    ports: Vec<Reservation>,
    _cluster_port: Reservation,
    stdout: Option<pipe::Receiver>,
}

/// Starts `count` nodes with their files in `directory`, and appends each to `nodes` as soon as it runs.
pub(super) fn start(count: u8, directory: &Path, nodes: &mut Vec<Node>) -> io::Result<()> {
    check_free_space(count, directory)?;
    let cluster_ports = (0..count).map(|_| Reservation::new()).collect::<io::Result<Vec<_>>>()?;
    let seeds: Vec<String> = cluster_ports.iter().map(|port| port.address.to_string()).collect();
    // It takes the place of the host's file.
    let config = directory.join("warren.toml");
    File::create(&config)?;
    for (number, cluster_port) in (1..).zip(cluster_ports) {
        let (name, log) = (format!("dev{number}@localhost"), directory.join(format!("dev{number}.log")));
        let ports = LISTENERS.iter().map(|_| Reservation::new()).collect::<io::Result<Vec<_>>>()?;
        let mut command =
            own_program(|name| INHERITED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))?;
        command.arg("server").arg("--config").arg(&config);
        let data_dir = directory.join(format!("dev{number}"));
        command.arg("--data-dir").arg(&data_dir);
        command.args(["--node-name", &name, "--bootstrap-wait-ms", "0", "--shards", SHARDS]);
        // On a small tmpfs, the disk alarm would block the first publish without any message.
        command.args(["--disk-free-limit", "0"]);
        command.arg(format!("--cluster-listen={}", cluster_port.address));
        if count > 1 {
            command.arg(format!("--seeds={}", seeds.join(",")));
        }
        for (listener, port) in LISTENERS.iter().zip(&ports) {
            command.arg(format!("--{}-listen={}", listener.name, port.address));
        }
        let (sender, receiver) = pipe::pipe()?;
        command.stdin(Stdio::null()).stdout(sender.into_blocking_fd()?).stderr(File::create(&log)?);
        // Ctrl+C must not stop the broker before the command has cleaned up.
        let pid = Pid::from_child(&command.process_group(0).spawn()?);
        nodes.push(Node {
            name,
            pid,
            log,
            data_dir,
            ports,
            _cluster_port: cluster_port,
            stdout: Some(receiver),
        });
    }
    Ok(())
}

fn check_free_space(count: u8, directory: &Path) -> io::Result<()> {
    let volume = rustix::fs::statvfs(directory)?;
    let free_mib = volume.f_bavail.saturating_mul(volume.f_frsize) >> 20;
    let needed_mib = u64::from(count) * NODE_SPACE_MIB;
    if free_mib < needed_mib {
        return Err(io::Error::other(format!(
            "the broker needs {needed_mib} MiB in {}, but only {free_mib} MiB are free; set TMPDIR to another directory",
            directory.parent().unwrap_or(directory).display()
        )));
    }
    Ok(())
}

impl Node {
    /// Waits for the node's only line on stdout, which reports that it serves clients. Never completes if the node
    /// exits instead. Cancel safe.
    pub(super) async fn ready(&mut self) {
        if let Some(stdout) = &mut self.stdout
            && stdout.read_u8().await.is_err()
        {
            std::future::pending::<()>().await;
        }
        self.stdout = None;
    }

    /// Returns the URL of each listener. AMQP's has no path, which all clients take for the vhost `/`.
    pub(super) fn urls(&self) -> impl Iterator<Item = (&'static Listener, String)> {
        let listeners: &'static [Listener] = &LISTENERS;
        listeners.iter().zip(&self.ports).map(|(listener, Reservation { address, .. })| {
            let url = match (listener.name, listener.scheme) {
                ("metrics", scheme) => format!("{scheme}://{address}/metrics"),
                ("http", scheme) => format!("{scheme}://{address}"),
                (_, scheme) => format!("{scheme}://{DEFAULT_USER}@{address}"),
            };
            (listener, url)
        })
    }

    pub(super) fn log_tail(&self) -> String {
        let log = String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned();
        let lines: Vec<&str> = log.lines().collect();
        lines.get(lines.len().saturating_sub(LOG_TAIL_LINES)..).unwrap_or_default().join("\n")
    }

    fn url_fields(&self) -> Map<String, Value> {
        self.urls().map(|(listener, url)| (format!("{}_url", listener.name), url.into())).collect()
    }
}

/// Describes the nodes as JSON. The first node's URLs are also at the top level.
pub(super) fn to_json(nodes: &[Node]) -> Value {
    let describe = |node: &Node| {
        let mut fields = node.url_fields();
        fields.insert("name".to_owned(), json!(node.name));
        fields.insert("pid".to_owned(), json!(node.pid.as_raw_pid()));
        fields.insert("log".to_owned(), json!(node.log.to_string_lossy()));
        fields.insert("data_dir".to_owned(), json!(node.data_dir.to_string_lossy()));
        Value::Object(fields)
    };
    let mut fields = nodes.first().map(Node::url_fields).unwrap_or_default();
    fields.insert("nodes".to_owned(), nodes.iter().map(describe).collect());
    Value::Object(fields)
}

/// Describes the nodes for a person.
pub(super) fn to_text(nodes: &[Node]) -> String {
    let describe = |node: &Node| {
        let urls = node.urls().map(|(listener, url)| (listener.label, url));
        let rows = urls.chain([("Log", node.log.display().to_string())]);
        let rows: Vec<String> = rows.map(|(label, value)| format!("  {label:<8} {value}\n")).collect();
        format!("{}\n{}", node.name, rows.concat())
    };
    nodes.iter().map(describe).collect()
}
