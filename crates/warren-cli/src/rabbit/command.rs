//! The definition of a command: its name, arguments, banner and action.

use super::command_line::{CommandLine, Flag};
use super::error::CommandError;
use super::node::Target;
use super::output::Output;
use crate::escape::escaped;

/// One of RabbitMQ's command-line tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    /// `rabbitmqctl`
    Ctl,
    /// `rabbitmq-diagnostics`
    Diagnostics,
    /// `rabbitmq-plugins`
    Plugins,
    /// `rabbitmq-queues`
    Queues,
    /// `rabbitmq-streams`
    Streams,
    /// `rabbitmq-upgrade`
    Upgrade,
}

impl Tool {
    /// All tools.
    pub const ALL: [Self; 6] =
        [Self::Ctl, Self::Diagnostics, Self::Plugins, Self::Queues, Self::Streams, Self::Upgrade];

    /// Returns the tool's program name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ctl => "rabbitmqctl",
            Self::Diagnostics => "rabbitmq-diagnostics",
            Self::Plugins => "rabbitmq-plugins",
            Self::Queues => "rabbitmq-queues",
            Self::Streams => "rabbitmq-streams",
            Self::Upgrade => "rabbitmq-upgrade",
        }
    }

    /// Finds the tool with this program name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|tool| tool.name() == name)
    }
}

/// The `tools` value of a command that only `rabbitmqctl` offers.
pub(crate) const CTL: &[Tool] = &[Tool::Ctl];
/// The `tools` value of a command that both `rabbitmqctl` and `rabbitmq-diagnostics` offer.
pub(crate) const CTL_AND_DIAGNOSTICS: &[Tool] = &[Tool::Ctl, Tool::Diagnostics];
/// The `tools` value of a command that only `rabbitmq-diagnostics` offers.
pub(crate) const DIAGNOSTICS: &[Tool] = &[Tool::Diagnostics];
/// The `tools` value of a command that only `rabbitmq-queues` offers.
pub(crate) const QUEUES: &[Tool] = &[Tool::Queues];
/// The `tools` value of a command that only `rabbitmq-streams` offers.
pub(crate) const STREAMS: &[Tool] = &[Tool::Streams];

/// The definition of one command of RabbitMQ's tools. `Command<()>` is a definition that has no action yet.
#[derive(Clone, Copy)]
pub(crate) struct Command<A = Action> {
    pub(crate) name: &'static str,
    /// The tools that offer this command.
    pub(crate) tools: &'static [Tool],
    /// The arguments, as shown in the usage line.
    pub(crate) usage: &'static str,
    /// The minimum and maximum number of positional arguments.
    pub(crate) arity: (usize, usize),
    /// The options specific to this command.
    pub(crate) flags: &'static [Flag],
    /// The text printed before the command runs. `{node}`, `{vhost}` and `{timeout}` are expanded, as are `{0}` for the
    /// first argument and `{rest}` for all later ones.
    pub(crate) banner: &'static str,
    /// The description shown in the help. A command with an empty description is not listed.
    pub(crate) about: &'static str,
    pub(crate) action: A,
}

impl Command<()> {
    /// Starts the definition of a command without arguments, options or a banner.
    pub(crate) const fn new(name: &'static str, tools: &'static [Tool]) -> Self {
        Self { name, tools, usage: "", arity: (0, 0), flags: &[], banner: "", about: "", action: () }
    }

    pub(crate) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    pub(crate) const fn usage(self, usage: &'static str) -> Self {
        Self { usage, ..self }
    }

    pub(crate) const fn arity(self, min: usize, max: usize) -> Self {
        Self { arity: (min, max), ..self }
    }

    pub(crate) const fn flags(self, flags: &'static [Flag]) -> Self {
        Self { flags, ..self }
    }

    pub(crate) const fn banner(self, banner: &'static str) -> Self {
        Self { banner, ..self }
    }

    pub(crate) const fn action(self, action: Action) -> Command {
        let Self { name, tools, usage, arity, flags, banner, about, action: () } = self;
        Command { name, tools, usage, arity, flags, banner, about, action }
    }
}

/// How a command runs.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Runs against a node.
    OnNode(fn(&CommandLine, &Target) -> Result<Output, CommandError>),
    /// Waits until the node serves the HTTP API, and then runs against it.
    WhenStarted(fn(&CommandLine, &Target) -> Result<Output, CommandError>),
    /// Waits until the node is ready, and then runs against it.
    WhenReady(fn(&CommandLine, &Target) -> Result<Output, CommandError>),
    /// Runs without a node, or finds one itself.
    Local(fn(&CommandLine) -> Result<Output, CommandError>),
    /// Prints the given notice and succeeds, because Warren already guarantees what the command is meant to
    /// achieve.
    NoOp(&'static str),
    /// Fails with the given advice, because Warren has no equivalent. A script must not continue as if the
    /// command had succeeded.
    Unsupported(&'static str),
}

/// The maximum arity of a command that takes any number of arguments.
pub(crate) const UNLIMITED_ARITY: usize = usize::MAX;

impl Command {
    /// Formats the usage line.
    pub(crate) fn usage(&self, tool: Tool) -> String {
        let gap = if self.usage.is_empty() { "" } else { " " };
        format!(
            "\nUsage\n\n{} [--node <node>] [--longnames] [--quiet] {}{gap}{}\n",
            tool.name(),
            self.name,
            self.usage
        )
    }

    /// Expands the banner, which may be empty.
    pub(crate) fn banner(&self, line: &CommandLine, node: &str) -> String {
        let (mut text, mut rest) = (String::new(), self.banner);
        while let Some((before, tail)) = rest.split_once('{') {
            let (name, after) = tail.split_once('}').unwrap_or((tail, ""));
            text += before;
            text += &escaped(&match name {
                "node" => node.to_owned(),
                "vhost" => line.vhost().to_owned(),
                "rest" => line.arguments.get(1..).unwrap_or_default().join(", "),
                "timeout" => line.timeout_s().unwrap_or(super::node::DEFAULT_TIMEOUT_S).to_string(),
                option if line.option(option).is_some() => line.option(option).unwrap_or_default().to_owned(),
                "priority" => "0".to_owned(),
                index => index.parse().map(|index| line.argument(index).to_owned()).unwrap_or_default(),
            });
            rest = after;
        }
        text + rest
    }

    /// Rejects invalid options and a wrong number of arguments.
    pub(crate) fn check(&self, line: &CommandLine) -> Result<(), CommandError> {
        let usage =
            |text: &str| CommandError::Argument { code: super::error::EX_USAGE, text: text.to_owned() };
        if !line.invalid.is_empty() {
            let options: Vec<String> =
                line.invalid.iter().map(|(name, value)| format!("{name} : {value}")).collect();
            return Err(usage(&format!("Invalid options for this command:\n{}", options.join("\n"))));
        }
        let (min, max) = self.arity;
        if line.arguments.len() < min {
            return Err(usage("not enough arguments."));
        }
        if line.arguments.len() > max {
            return Err(usage("too many arguments."));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: Command = Command::new("set", CTL)
        .usage("<name> <value>")
        .arity(2, 3)
        .banner("Setting \"{0}\" to [{rest}] for vhost \"{vhost}\" on {node} ...")
        .action(Action::NoOp(""));

    fn line(text: &str) -> CommandLine {
        CommandLine::parse(&text.split(' ').map(str::to_owned).collect::<Vec<_>>(), SET.flags)
    }

    #[test]
    fn the_banner_expands_placeholders_once_and_escapes_arguments() {
        assert_eq!(
            SET.banner(&line("{vhost} b c\u{1b} -p v"), "n@a"),
            "Setting \"{vhost}\" to [b, c\\u{1b}] for vhost \"v\" on n@a ..."
        );
    }

    #[test]
    fn a_wrong_number_of_arguments_is_rejected() {
        for (text, expected) in [("a", "not enough arguments."), ("a b c d", "too many arguments.")] {
            let error = SET.check(&line(text)).unwrap_err();
            assert_eq!(error, CommandError::Argument { code: 64, text: expected.to_owned() });
        }
        assert!(SET.check(&line("a b")).is_ok());
        assert!(
            SET.usage(Tool::Ctl).contains("\nrabbitmqctl [--node <node>] [--longnames] [--quiet] set <name>")
        );
    }
}
