//! Commands about what Warren does not have: Erlang's runtime, applications within a node, log files. Each says
//! so in a sentence, and what to do instead.

use super::command::{ANY, Act, BOTH, CTL, Command, DIAGNOSTICS, Tool};

const NO_ERLANG: &str = "This is about Erlang's runtime, which Warren does not have. See `warren status`, `warren doctor` and /metrics.";
const NO_APP: &str = "A Warren node has no application that could be stopped while its process runs: nothing was \
                      stopped. To look after the host, use `rabbitmq-upgrade drain`, or stop the process.";
const NO_START: &str =
    "A Warren node has no application of its own to start: it runs as long as its process does.";
const NO_LOG: &str =
    "A Warren node writes its log to standard output: see `journalctl -u warren`, or your container's log.";
const SETTING: &str = "A Warren node reads its settings when it starts: change it in its configuration, and restart the \
                       node. `warren server --help` lists all settings.";
const NO_SECRETS: &str = "Warren's configuration has no encrypted values: name a file that holds the secret, as in \
                          WARREN_DEFAULT_PASSWORD_FILE=/run/secrets/password.";

const fn of(name: &'static str, tools: &'static [Tool], act: Act) -> Command {
    Command { name, tools, usage: "[...]", words: (0, ANY), flags: &[], banner: "", about: "", act }
}

const fn absent(name: &'static str, tools: &'static [Tool], why: &'static str) -> Command {
    of(name, tools, Act::Absent(why))
}

const fn needless(name: &'static str, tools: &'static [Tool], why: &'static str) -> Command {
    of(name, tools, Act::Needless(why))
}

pub(super) const COMMANDS: &[Command] = &[
    needless("stop_app", CTL, NO_APP),
    needless("start_app", CTL, NO_START),
    needless("force_boot", CTL, "A Warren node waits for nobody when it starts: there is nothing to force."),
    needless("force_gc", CTL, "Warren has no garbage to collect."),
    needless("reconcile_vhosts", CTL, "Every virtual host runs wherever its node does."),
    needless("node_health_check", BOTH, "This command is DEPRECATED and is a no-op: use check_running."),
    needless("update_cluster_nodes", CTL, "Warren nodes learn each other's addresses by themselves."),
    absent(
        "eval",
        CTL,
        "There is no Erlang in a Warren node that could evaluate this: use the other commands, or the HTTP API.",
    ),
    absent("eval_file", CTL, NO_ERLANG),
    absent("exec", CTL, NO_ERLANG),
    absent(
        "force_standalone_khepri_boot",
        CTL,
        "Remove the other nodes instead: `warren nodes remove NODE`.",
    ),
    absent(
        "rename_cluster_node",
        CTL,
        "Start the node with another --node-name and its own data directory: the others learn the name.",
    ),
    absent("change_cluster_node_type", CTL, "Every Warren node keeps its data on disk."),
    absent("rotate_logs", CTL, NO_LOG),
    absent("log_tail", DIAGNOSTICS, NO_LOG),
    absent("log_tail_stream", DIAGNOSTICS, NO_LOG),
    absent("log_location", DIAGNOSTICS, NO_LOG),
    absent("set_log_level", CTL, SETTING),
    absent("set_vm_memory_high_watermark", CTL, SETTING),
    absent("set_disk_free_limit", CTL, SETTING),
    absent("activate_free_disk_space_monitoring", CTL, SETTING),
    absent("deactivate_free_disk_space_monitoring", CTL, SETTING),
    absent("suspend_listeners", CTL, "Use `rabbitmq-upgrade drain` before you stop the node."),
    absent("resume_listeners", CTL, "Use `rabbitmq-upgrade revive`."),
    absent("encode", CTL, NO_SECRETS),
    absent("decode", CTL, NO_SECRETS),
    absent("encrypt_conf_value", CTL, NO_SECRETS),
    absent("decrypt_conf_value", CTL, NO_SECRETS),
    absent("list_ciphers", CTL, NO_SECRETS),
    absent("list_hashes", CTL, NO_SECRETS),
    absent("erlang_version", DIAGNOSTICS, NO_ERLANG),
    absent("erlang_cookie_hash", DIAGNOSTICS, NO_ERLANG),
    absent("erlang_cookie_sources", DIAGNOSTICS, NO_ERLANG),
    absent("observer", DIAGNOSTICS, "Use `warren top`."),
    absent("remote_shell", DIAGNOSTICS, NO_ERLANG),
    absent("runtime_thread_stats", DIAGNOSTICS, NO_ERLANG),
    absent("maybe_stuck", DIAGNOSTICS, "Use `warren doctor`."),
    absent("metadata_store_status", DIAGNOSTICS, "Use `warren status`: its first shard is the metadata's."),
    absent("consume_event_stream", DIAGNOSTICS, "Warren publishes no events yet: see the node's log."),
    absent("os_env", DIAGNOSTICS, "See /proc/PID/environ of the node's process."),
    absent("command_line_arguments", DIAGNOSTICS, "See /proc/PID/cmdline of the node's process."),
];
