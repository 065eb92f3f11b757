//! `rabbitmq-plugins`. The features of the supported plugins are built into Warren, so enabling or disabling one
//! updates `enabled_plugins`, and opens or closes its listeners if it has any.

use std::path::PathBuf;

use serde_json::{Value, json};
use warren_catalogue::Pattern;
use warren_config::plugins::with_dependencies;
use warren_config::plugins::{BUILT_IN_PLUGINS, is_built_in};
use warren_types::RABBITMQ_VERSION;

use super::plugin_file::{self, Plugins};
use super::plugin_listeners::{self, has_listeners, is_listening};
use super::{startup, suspension};
use crate::locate::is_local_host;
use crate::rabbit::command::{Action, Command, Tool, UNLIMITED_ARITY};
use crate::rabbit::command_line::{CommandLine, Flag, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::{Target, find, is_on_another_host};
use crate::rabbit::output::Output;

const PLUGINS: &[Tool] = &[Tool::Plugins];
const MODE_FLAGS: &[Flag] =
    &[flag("online", Kind::Switch), flag("offline", Kind::Switch), flag("all", Kind::Switch)];

/// Plugins that change a setting which a node reads only at startup.
const STARTUP_ONLY_PLUGINS: &[&str] = &[
    "rabbitmq_auth_backend_cache",
    "rabbitmq_auth_backend_http",
    "rabbitmq_auth_backend_internal_loopback",
    "rabbitmq_auth_backend_ldap",
    "rabbitmq_auth_backend_oauth2",
    "rabbitmq_auth_mechanism_ssl",
    "rabbitmq_message_deduplication",
];

/// The only plugin without a listener that a running node turns on and off.
const EVENT_EXCHANGE_PLUGIN: &str = "rabbitmq_event_exchange";

/// RabbitMQ plugins that Warren does not support.
const UNSUPPORTED_PLUGINS: &[&str] = &[
    "rabbitmq_jms_topic_exchange",
    "rabbitmq_peer_discovery_aws",
    "rabbitmq_peer_discovery_consul",
    "rabbitmq_peer_discovery_etcd",
    "rabbitmq_sharding",
    "rabbitmq_top",
    "rabbitmq_tracing",
    "rabbitmq_trust_store",
];

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("list", PLUGINS)
        .about("Lists plugins and their state")
        .usage("[pattern] [--verbose] [--minimal] [--enabled] [--implicitly-enabled]")
        .arity(0, 1)
        .flags(&[
            short('v', "verbose", Kind::Switch),
            short('m', "minimal", Kind::Switch),
            short('E', "enabled", Kind::Switch),
            short('e', "implicitly-enabled", Kind::Switch),
        ])
        .action(Action::Local(list)),
    Command::new("enable", PLUGINS)
        .about("Enables plugins and opens their listeners")
        .usage("<plugin1> [ <plugin2>] | --all [--offline] [--online]")
        .arity(0, UNLIMITED_ARITY)
        .flags(MODE_FLAGS)
        .action(Action::Local(enable)),
    Command::new("set", PLUGINS)
        .about("Enables these plugins and disables all others")
        .usage("<plugin1> [ <plugin2>] [--offline] [--online]")
        .arity(0, UNLIMITED_ARITY)
        .flags(MODE_FLAGS)
        .action(Action::Local(set)),
    Command::new("disable", PLUGINS)
        .about("Disables plugins and closes their listeners")
        .usage("<plugin1> [ <plugin2>] | --all [--offline] [--online]")
        .arity(0, UNLIMITED_ARITY)
        .flags(MODE_FLAGS)
        .action(Action::Local(disable)),
    Command::new("is_enabled", PLUGINS)
        .about("Health check that fails unless the given plugins are enabled")
        .usage("<plugin1> [ <plugin2>] [--offline] [--online]")
        .arity(1, UNLIMITED_ARITY)
        .flags(MODE_FLAGS)
        .action(Action::Local(is_enabled)),
    Command::new("directories", PLUGINS)
        .about("Shows the path of the enabled_plugins file")
        .usage("[--offline] [--online]")
        .flags(MODE_FLAGS)
        .action(Action::Local(directories)),
];

/// The enabled plugins, and the node that runs them.
struct State {
    file: Option<PathBuf>,
    /// Where a local node without a file has its explicitly enabled plugins.
    record: Option<PathBuf>,
    /// The plugins in `RABBITMQ_ENABLED_PLUGINS`.
    variable: Option<Plugins>,
    /// Whether the node has a list of plugins. Without one, it uses every configured authentication backend.
    has_list: bool,
    explicit: Plugins,
    /// The explicitly enabled plugins and their dependencies.
    enabled: Plugins,
    node: Option<Target>,
}

impl State {
    fn read(line: &CommandLine) -> Result<Self, CommandError> {
        let node = match (line.is_set("online"), line.is_set("offline")) {
            (true, true) => return Err(CommandError::bad_argument("Cannot set both online and offline")),
            (false, true) => None,
            (is_required, false) => match find(line) {
                Ok(node) if node.is_up => Some(node),
                Ok(_) => Some(startup::wait(line)?),
                Err(error) if is_required || matches!(error, CommandError::Argument { .. }) => {
                    return Err(error);
                }
                // Do not fall back to the local file if the node is on another host.
                Err(error) if line.option("node").is_some_and(is_on_another_host) => return Err(error),
                // Dockerfiles often leave out --offline.
                Err(_) => None,
            },
        };
        let file = plugin_file::path(line, node.as_ref())?;
        let record = if file.is_none() { plugin_file::record_path(line, node.as_ref()) } else { None };
        let (explicit, enabled) = if let Some(file) = &file {
            let explicit = plugin_file::read(line, file)?;
            (explicit.clone(), with_dependencies(&explicit))
        } else {
            // Without a file, Warren's own settings determine the enabled plugins. The Prometheus plugin is
            // reported as implicit, because Ansible disables every explicit plugin that a task does not name.
            let is_on = |name: &&&str| match &node {
                Some(node) => has_listeners(name) && is_listening(node, name),
                None => matches!(**name, "rabbitmq_management" | "rabbitmq_prometheus"),
            };
            let mut listening: Plugins =
                BUILT_IN_PLUGINS.iter().filter(is_on).map(|name| (*name).to_owned()).collect();
            let mut recorded = record.as_deref().map(plugin_file::read_record).unwrap_or_default();
            recorded.retain(|name| !has_listeners(name) || listening.contains(name));
            let enabled = with_dependencies(&(&listening | &recorded));
            listening.remove("rabbitmq_prometheus");
            (&listening | &recorded, enabled)
        };
        let has_list = file.as_ref().is_some_and(|file| file.exists());
        let variable = warren_config::enabled_plugins_variable(&plugin_file::variables(line));
        Ok(Self { file, record, variable, has_list, explicit, enabled, node })
    }

    /// Like [`Self::read`], but `RABBITMQ_ENABLED_PLUGINS` replaces the file, as it does for the node.
    fn effective(line: &CommandLine) -> Result<Self, CommandError> {
        let state = Self::read(line)?;
        Ok(match state.variable.clone() {
            Some(explicit) => {
                Self { enabled: with_dependencies(&explicit), explicit, has_list: true, ..state }
            }
            None => state,
        })
    }

    /// Whether `list` shows the plugin as enabled. Puppet and Ansible change only the plugins that differ from it.
    fn is_listed(&self, name: &str) -> bool {
        let can_record = self.file.is_some() || self.has_list;
        self.enabled.contains(name) || (self.is_active(name) && (has_listeners(name) || !can_record))
    }

    /// Whether the plugin's features are available. Most built-in plugins without a listener always are.
    fn is_active(&self, name: &str) -> bool {
        match &self.node {
            _ if name == EVENT_EXCHANGE_PLUGIN => self.enabled.contains(name),
            _ if self.has_list && STARTUP_ONLY_PLUGINS.contains(&name) => self.enabled.contains(name),
            _ if !has_listeners(name) => is_built_in(name),
            Some(node) if suspension::current(node).is_none() => is_listening(node, name),
            Some(_) | None => self.enabled.contains(name),
        }
    }
}

fn list(line: &CommandLine) -> Result<Output, CommandError> {
    let pattern = Pattern::compile(line.arguments.first().map_or(".*", String::as_str))
        .map_err(|error| CommandError::bad_argument(&format!("invalid pattern: {error}")))?;
    let state = State::effective(line)?;
    let status = |name: &str| match name {
        _ if !is_built_in(name) => (' ', "not_enabled"),
        _ if state.explicit.contains(name) => ('E', "enabled"),
        _ if state.is_listed(name) => ('e', "implicit"),
        _ => (' ', "not_enabled"),
    };
    let is_running = |name: &str| state.node.is_some() && state.is_listed(name) && state.is_active(name);
    let mut names: Vec<&str> = BUILT_IN_PLUGINS.iter().chain(UNSUPPORTED_PLUGINS).copied().collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| match status(name).0 {
        _ if !pattern.matches(name) => false,
        'E' => true,
        'e' => line.is_set("implicitly-enabled") || !line.is_set("enabled"),
        _ => !line.is_set("implicitly-enabled") && !line.is_set("enabled"),
    });
    if line.is_set("minimal") {
        return Ok(Output::Structured {
            text: names.join("\n"),
            json: json!({ "format": "minimal", "plugins": names }),
        });
    }
    let node =
        state.node.as_ref().map_or("[failed to contact the node - status not shown]".to_owned(), |node| {
            format!("* = running on {}", node.name)
        });
    let width = names.iter().map(|name| name.len()).max().unwrap_or_default();
    let row = |name: &&str| {
        format!(
            "[{}{}] {name:width$} {RABBITMQ_VERSION}",
            status(name).0,
            if is_running(name) { '*' } else { ' ' }
        )
    };
    let rows = names.iter().map(row).collect::<Vec<_>>().join("\n");
    let legend =
        format!(" Configured: E = explicitly enabled; e = implicitly enabled\n | Status: {node}\n |/\n");
    let text = if line.is_set("silent") { rows } else { legend + &rows };
    let plugin = |name: &&str| {
        json!({
            "name": name,
            "version": RABBITMQ_VERSION,
            "running_version": if is_running(name) { RABBITMQ_VERSION } else { "" },
            "enabled": status(name).1,
            "running": is_running(name),
        })
    };
    let plugins: Vec<Value> = names.iter().map(plugin).collect();
    let status = if state.node.is_some() { "running" } else { "node_down" };
    Ok(Output::Structured { text, json: json!({ "status": status, "format": "normal", "plugins": plugins }) })
}

fn plugin_arguments(line: &CommandLine) -> Plugins {
    let names = line.arguments.iter().flat_map(|argument| argument.split([',', ' ']));
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns the plugins named on the command line, or all built-in plugins for `--all`.
fn requested_plugins(line: &CommandLine) -> Result<Plugins, CommandError> {
    match (line.is_set("all"), line.arguments.is_empty()) {
        (true, true) => Ok(BUILT_IN_PLUGINS.iter().map(|name| (*name).to_owned()).collect()),
        (true, false) => Err(CommandError::bad_argument("Cannot set both --all and a list of plugins")),
        (false, true) => {
            Err(CommandError::Argument { code: EX_USAGE, text: "not enough arguments.".to_owned() })
        }
        (false, false) => Ok(plugin_arguments(line)),
    }
}

fn check_supported(names: &Plugins) -> Result<(), CommandError> {
    let reason = |name: &String| match UNSUPPORTED_PLUGINS.contains(&name.as_str()) {
        true => format!("{name}: Warren does not support this plugin"),
        false => format!("{name}: unknown plugin"),
    };
    let reasons: Vec<String> = names.iter().filter(|name| !is_built_in(name)).map(reason).collect();
    if reasons.is_empty() {
        return Ok(());
    }
    Err(CommandError::plain(format!("No plugins were enabled:\n{}", reasons.join("\n"))))
}

fn enable(line: &CommandLine) -> Result<Output, CommandError> {
    let names = requested_plugins(line)?;
    check_supported(&names)?;
    let state = State::read(line)?;
    apply(&state, &state.explicit | &names, &names)
}

fn set(line: &CommandLine) -> Result<Output, CommandError> {
    let names = if line.is_set("all") { requested_plugins(line)? } else { plugin_arguments(line) };
    check_supported(&names)?;
    apply(&State::read(line)?, names.clone(), &names)
}

fn disable(line: &CommandLine) -> Result<Output, CommandError> {
    let names = requested_plugins(line)?;
    let state = State::read(line)?;
    // As in RabbitMQ, plugins that depend on a disabled one are disabled too.
    let stays = |name: &&String| {
        !line.is_set("all") && with_dependencies(&[(*name).clone()].into()).is_disjoint(&names)
    };
    let output = apply(&state, state.explicit.iter().filter(stays).cloned().collect(), &names)?;
    let stays_available = |name: &&String| {
        let is_removed_from_chain = name.starts_with("rabbitmq_auth_backend_") && state.file.is_some();
        is_built_in(name) && !has_listeners(name) && !is_removed_from_chain && *name != EVENT_EXCHANGE_PLUGIN
    };
    for name in names.iter().filter(stays_available) {
        eprintln!("warning: the features of {name} are built into Warren and remain available");
    }
    Ok(output)
}

/// Sets the list of enabled plugins to `explicit`. The listeners of the plugins in `requested_plugins`, which were given
/// on the command line, are verified even if the list does not change.
fn apply(state: &State, explicit: Plugins, requested_plugins: &Plugins) -> Result<Output, CommandError> {
    let mut enabled = with_dependencies(&explicit);
    if state.file.is_none()
        && !requested_plugins.contains("rabbitmq_prometheus")
        && state.is_active("rabbitmq_prometheus")
    {
        enabled.insert("rabbitmq_prometheus".to_owned());
    }
    let (started, stopped) = (&enabled - &state.enabled, &state.enabled - &enabled);
    let expected: Vec<(&str, bool)> = (requested_plugins.iter().chain(&stopped))
        .filter(|name| has_listeners(name))
        .map(|name| (name.as_str(), enabled.contains(name)))
        .collect();
    let remote_host =
        state.node.as_ref().and_then(|node| node.api.host()).filter(|host| !is_local_host(host));

    match &state.file {
        Some(_) if remote_host.is_some() && explicit != state.explicit => {
            return Err(CommandError::failed("Plugins can be changed only on the node's own host."));
        }
        Some(file) if explicit != state.explicit || !file.exists() => plugin_file::write(file, &explicit)?,
        Some(_) => {}
        None if started.contains(EVENT_EXCHANGE_PLUGIN) => {
            return Err(CommandError::failed(format!(
                "{EVENT_EXCHANGE_PLUGIN} was not enabled, because RABBITMQ_ENABLED_PLUGINS_FILE is not set. Restart the \
                 node with the setting event_exchange = true."
            )));
        }
        None => {
            if let Some((name, _)) = expected.iter().find(|(name, is_on)| state.is_active(name) != *is_on) {
                return Err(CommandError::failed(format!(
                    "{name} was not changed, because RABBITMQ_ENABLED_PLUGINS_FILE is not set. Set it for the node \
                     and for this command, or change the node's listener settings (see `warren server --help`), and \
                     restart the node."
                )));
            }
            if let Some(record) = state.record.as_ref().filter(|_| explicit != state.explicit) {
                plugin_file::write_record(record, &explicit)?;
            }
        }
    }
    // A suspended node opens the right listeners when it resumes.
    let live_node = state.node.as_ref().filter(|node| suspension::current(node).is_none());
    if let (Some(node), Some(_)) = (live_node, &state.file) {
        plugin_listeners::reload(node, &expected)?;
        if requested_plugins.contains(EVENT_EXCHANGE_PLUGIN) || stopped.contains(EVENT_EXCHANGE_PLUGIN) {
            suspension::reload(node)?;
        }
        report_restart(node, &(requested_plugins | &stopped))?;
    }
    if state.variable.is_some() {
        eprintln!("warning: the node ignores enabled_plugins while RABBITMQ_ENABLED_PLUGINS is set");
    }
    let section = |title: &str, names: &Plugins| {
        let list: String = names.iter().map(|name| format!("  {name}\n")).collect();
        if names.is_empty() { list } else { format!("The following plugins have been {title}:\n{list}") }
    };
    let outcome = match live_node {
        _ if started.is_empty() && stopped.is_empty() => "Plugin configuration unchanged.".to_owned(),
        _ if state.record.is_some() => "They are built in.".to_owned(),
        _ if state.file.is_none() => "They are built in.\nPlugin configuration unchanged.".to_owned(),
        Some(node) => format!("Applied the plugin configuration to {}.", node.name),
        None => "Offline change; changes will take effect at broker restart.".to_owned(),
    };
    let text =
        section("configured", &enabled) + &section("enabled", &started) + &section("disabled", &stopped);
    let mode = if state.node.is_some() { "online" } else { "offline" };
    let json =
        json!({ "result": "ok", "mode": mode, "enabled": enabled, "started": started, "stopped": stopped });
    Ok(Output::Structured { text: text + &outcome, json })
}

/// Fails if a change takes effect only at startup. Until then, the node may accept logins or messages that it is meant
/// to refuse. That includes enabling a backend, which may restrict the users of another one.
fn report_restart(node: &Target, changed: &Plugins) -> Result<(), CommandError> {
    let pending: Vec<&str> =
        STARTUP_ONLY_PLUGINS.iter().copied().filter(|name| changed.contains(*name)).collect();
    if pending.is_empty() || !suspension::reload(node)? {
        return Ok(());
    }
    let text = format!(
        "enabled_plugins was updated, but {} takes effect only at startup. Restart {} to apply it.",
        pending.join(", "),
        node.name
    );
    Err(CommandError::failed(text))
}

fn is_enabled(line: &CommandLine) -> Result<Output, CommandError> {
    let (names, state) = (requested_plugins(line)?, State::effective(line)?);
    let subject = |names: Vec<&str>| match names.as_slice() {
        [name] => format!("Plugin {name} is"),
        names => format!("Plugins {} are", names.join(", ")),
    };
    let (active, inactive): (Vec<&str>, Vec<&str>) =
        names.iter().map(String::as_str).partition(|name| state.is_active(name));
    if inactive.is_empty() {
        return Ok(Output::Text(format!("{} enabled", subject(active))));
    }
    let all: Vec<&str> = BUILT_IN_PLUGINS.iter().copied().filter(|name| state.is_active(name)).collect();
    Err(CommandError::failed(format!(
        "{} not enabled. Enabled plugins and dependencies: {}",
        subject(inactive),
        all.join(", ")
    )))
}

/// Reports the path of `enabled_plugins`, which scripts look up with this command. Warren has no plugin
/// directories.
fn directories(line: &CommandLine) -> Result<Output, CommandError> {
    let file = plugin_file::path(line, find(line).ok().as_ref())?.map(|file| file.display().to_string());
    let text = format!(
        "Plugin archives directory: (none)\nPlugin expansion directory: (none)\nEnabled plugins file: {}",
        file.as_deref().unwrap_or("(none)")
    );
    let json = json!({ "plugins_dir": null, "plugins_expand_dir": null, "enabled_plugins_file": file });
    Ok(Output::Structured { text, json })
}
