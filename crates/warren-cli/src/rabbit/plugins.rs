//! `rabbitmq-plugins`: Warren has no plugins. What some of RabbitMQ's do is built in, and always there; others
//! have no counterpart.

use serde_json::{Value, json};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::Pattern;

use super::answer::Answer;
use super::command::{ANY, Act, Command, Tool};
use super::line::{Flag, Kind, Line, flag, short};
use super::node::find;
use super::stop::{Stop, USAGE};
use warren_config::plugins::{BUILT_IN, is_built_in};

const PLUGINS: &[Tool] = &[Tool::Plugins];
const WHERE: &[Flag] = &[flag("online", Kind::Truth), flag("offline", Kind::Truth), flag("all", Kind::Truth)];

/// RabbitMQ's plugins that have no counterpart.
const ABSENT: &[&str] = &[
    "rabbitmq_amqp1_0",
    "rabbitmq_auth_backend_cache",
    "rabbitmq_auth_backend_http",
    "rabbitmq_auth_backend_ldap",
    "rabbitmq_auth_backend_oauth2",
    "rabbitmq_event_exchange",
    "rabbitmq_stream",
    "rabbitmq_stream_management",
    "rabbitmq_top",
    "rabbitmq_tracing",
    "rabbitmq_trust_store",
];

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "list",
        tools: PLUGINS,
        usage: "[pattern] [--verbose] [--minimal] [--enabled] [--implicitly-enabled]",
        words: (0, 1),
        flags: &[
            short('v', "verbose", Kind::Truth),
            short('m', "minimal", Kind::Truth),
            short('E', "enabled", Kind::Truth),
            short('e', "implicitly-enabled", Kind::Truth),
        ],
        banner: "",
        about: "Lists RabbitMQ's plugins, and which of them are built in",
        act: Act::Alone(list),
    },
    Command {
        name: "enable",
        tools: PLUGINS,
        usage: "<plugin1> [ <plugin2>] | --all [--offline] [--online]",
        words: (0, ANY),
        flags: WHERE,
        banner: "",
        about: "Checks that plugins are built in",
        act: Act::Alone(enable),
    },
    Command {
        name: "set",
        tools: PLUGINS,
        usage: "<plugin1> [ <plugin2>] [--offline] [--online]",
        words: (0, ANY),
        flags: WHERE,
        banner: "",
        about: "The same as enable: what is built in stays",
        act: Act::Alone(enable),
    },
    Command {
        name: "disable",
        tools: PLUGINS,
        usage: "<plugin1> [ <plugin2>] | --all [--offline] [--online]",
        words: (0, ANY),
        flags: WHERE,
        banner: "",
        about: "Refused for what is built in",
        act: Act::Alone(disable),
    },
    Command {
        name: "is_enabled",
        tools: PLUGINS,
        usage: "<plugin1> [ <plugin2>] [--offline] [--online]",
        words: (1, ANY),
        flags: WHERE,
        banner: "",
        about: "Health check: are plugins built in?",
        act: Act::Alone(is_enabled),
    },
    Command {
        name: "directories",
        tools: PLUGINS,
        usage: "[--offline] [--online]",
        words: (0, 0),
        flags: WHERE,
        banner: "",
        about: "Says that there are no directories of plugins",
        act: Act::Needless(
            "Warren has no directories of plugins: everything that it can do is in the program.",
        ),
    },
];

fn list(line: &Line) -> Result<Answer, Stop> {
    let bad = |error: &dyn std::fmt::Display| Stop::bad_argument(&format!("the pattern: {error}"));
    let pattern =
        Pattern::compile(line.words.first().map_or(".*", String::as_str)).map_err(|error| bad(&error))?;
    let only_enabled = line.is("enabled") || line.is("implicitly-enabled");
    let mut names: Vec<&str> = BUILT_IN.iter().chain(ABSENT).copied().collect();
    names.sort_unstable();
    names.retain(|name| pattern.matches(name) && (is_built_in(name) || !only_enabled));
    if line.is("minimal") {
        return Ok(Answer::Both {
            text: names.join("\n"),
            json: json!({ "format": "minimal", "plugins": names }),
        });
    }
    let node = find(line).map_or_else(|_| "(no node)".to_owned(), |node| node.name);
    let width = names.iter().map(|name| name.len()).max().unwrap_or_default();
    let row = |name: &&str| {
        let mark = if is_built_in(name) { "E*" } else { "  " };
        format!("[{mark}] {name:width$} {RABBITMQ_VERSION}")
    };
    let mut text = format!(
        " Configured: E = explicitly enabled; e = implicitly enabled\n | Status: * = running on {node}\n |/\n"
    );
    text += &names.iter().map(row).collect::<Vec<_>>().join("\n");
    let plugin = |name: &&str| -> Value {
        let runs = is_built_in(name);
        json!({
            "name": name,
            "version": RABBITMQ_VERSION,
            "running_version": if runs { RABBITMQ_VERSION } else { "" },
            "enabled": if runs { "enabled" } else { "not_enabled" },
            "running": runs,
        })
    };
    let plugins: Vec<Value> = names.iter().map(plugin).collect();
    Ok(Answer::Both { text, json: json!({ "status": "running", "format": "normal", "plugins": plugins }) })
}

/// The plugins that are meant.
fn named(line: &Line) -> Result<Vec<&str>, Stop> {
    match (line.is("all"), line.words.is_empty()) {
        (true, true) => Ok(BUILT_IN.to_vec()),
        (true, false) => Err(Stop::bad_argument("Cannot set both --all and a list of plugins")),
        (false, true) => Err(Stop::Argument { code: USAGE, text: "not enough arguments.".to_owned() }),
        (false, false) => Ok(line
            .words
            .iter()
            .flat_map(|word| word.split([',', ' ']))
            .filter(|name| !name.is_empty())
            .collect()),
    }
}

fn missing(names: &[&str]) -> Option<String> {
    let say = |name: &&&str| match ABSENT.contains(name) {
        true => format!("{name}: Warren has nothing like it"),
        false => format!("{name}: there is no such plugin"),
    };
    let missing: Vec<String> =
        names.iter().filter(|name| !is_built_in(name)).map(|name| say(&name)).collect();
    (!missing.is_empty()).then(|| missing.join("\n"))
}

fn enable(line: &Line) -> Result<Answer, Stop> {
    let names = named(line)?;
    if let Some(missing) = missing(&names) {
        return Err(Stop::no(format!("The following plugins are not enabled:\n{missing}")));
    }
    let list: Vec<String> = names.iter().map(|name| format!("  {name}")).collect();
    let text = format!(
        "The following plugins have been configured:\n{}\nThey are built in.\nPlugin configuration unchanged.",
        list.join("\n")
    );
    Ok(Answer::Both { text, json: json!({ "result": "ok", "enabled": names }) })
}

fn disable(line: &Line) -> Result<Answer, Stop> {
    let names = named(line)?;
    let built_in: Vec<&str> = names.into_iter().filter(|name| is_built_in(name)).collect();
    if built_in.is_empty() {
        return Ok(Answer::Text("Plugin configuration unchanged.".to_owned()));
    }
    Err(Stop::no(format!(
        "Built in, and not to be disabled: {}. To close the ports of the HTTP API and the metrics, start the node \
         with http_listen = \"none\" and metrics_listen = \"none\".",
        built_in.join(", ")
    )))
}

fn is_enabled(line: &Line) -> Result<Answer, Stop> {
    let names = named(line)?;
    let missing: Vec<&str> = names.iter().copied().filter(|name| !is_built_in(name)).collect();
    let told = |names: &[&str]| match names {
        [name] => format!("Plugin {name} is"),
        names => format!("Plugins {} are", names.join(", ")),
    };
    match missing.as_slice() {
        [] => Ok(Answer::Text(format!("{} enabled", told(&names)))),
        missing => Err(Stop::failed(format!(
            "{} not enabled. Enabled plugins and dependencies: {}",
            told(missing),
            BUILT_IN.join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Line {
        Line::read(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>(), WHERE)
    }

    #[test]
    fn what_is_built_in_is_enabled_and_the_rest_is_named() {
        assert!(enable(&line("rabbitmq_management rabbitmq_prometheus --offline")).is_ok());
        let refused = enable(&line("rabbitmq_management rabbitmq_tracing rabbitmq_magic")).unwrap_err();
        assert_eq!(
            refused,
            Stop::no(
                "The following plugins are not enabled:\nrabbitmq_tracing: Warren has nothing like it\n\
                 rabbitmq_magic: there is no such plugin"
            )
        );
        assert!(is_enabled(&line("rabbitmq_management")).is_ok());
        assert_eq!(is_enabled(&line("rabbitmq_top")).unwrap_err().code(), 69);
    }

    #[test]
    fn what_is_built_in_is_not_said_to_be_disabled() {
        assert_eq!(disable(&line("rabbitmq_management")).unwrap_err().code(), 69);
        assert!(disable(&line("rabbitmq_tracing")).is_ok());
        assert_eq!(disable(&line("")).unwrap_err().code(), 64);
    }
}
