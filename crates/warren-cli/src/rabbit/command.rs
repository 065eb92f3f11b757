//! A command of RabbitMQ's tools: its name, what it takes, what it says first, and what it does.

use super::answer::Answer;
use super::line::{Flag, Line};
use super::node::Node;
use super::stop::Stop;
use crate::escape::escaped;

/// One of RabbitMQ's programs.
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
    const ALL: [Self; 6] =
        [Self::Ctl, Self::Diagnostics, Self::Plugins, Self::Queues, Self::Streams, Self::Upgrade];

    /// The program's name.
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

    /// The program of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|tool| tool.name() == name)
    }
}

/// Only `rabbitmqctl` has it.
pub(super) const CTL: &[Tool] = &[Tool::Ctl];
/// What shows something is in both.
pub(super) const BOTH: &[Tool] = &[Tool::Ctl, Tool::Diagnostics];
/// Only `rabbitmq-diagnostics` has it.
pub(super) const DIAGNOSTICS: &[Tool] = &[Tool::Diagnostics];
/// Only `rabbitmq-queues` has it.
pub(super) const QUEUES: &[Tool] = &[Tool::Queues];

/// A command.
#[derive(Clone, Copy)]
pub(super) struct Command {
    /// Its name.
    pub(super) name: &'static str,
    /// The programs that have it.
    pub(super) tools: &'static [Tool],
    /// What it takes behind its name, for people.
    pub(super) usage: &'static str,
    /// The fewest and the most arguments.
    pub(super) words: (usize, usize),
    /// Its own options.
    pub(super) flags: &'static [Flag],
    /// What is said before it does something. `{node}`, `{vhost}` and `{rest}` (all arguments but the first)
    /// stand for themselves, `{0}` for the first argument, and `{timeout}` for the time limit in seconds.
    pub(super) banner: &'static str,
    /// What it is for.
    pub(super) about: &'static str,
    /// What it does.
    pub(super) act: Act,
}

/// What a command does.
#[derive(Clone, Copy)]
pub(super) enum Act {
    /// Asks a node.
    Ask(fn(&Line, &Node) -> Result<Answer, Stop>),
    /// Waits until a node runs, and asks it then.
    Await(fn(&Line, &Node) -> Result<Answer, Stop>),
    /// Needs no node.
    Alone(fn(&Line) -> Result<Answer, Stop>),
    /// Nothing, because Warren does by itself what scripts want when they call this: the sentence says so.
    Needless(&'static str),
    /// Nothing, because there is nothing like it in Warren: the sentence says what to do instead. Scripts must
    /// not go on as if it had been done.
    Absent(&'static str),
}

/// Any number of arguments.
pub(super) const ANY: usize = usize::MAX;

impl Command {
    /// The line that shows how it is called.
    pub(super) fn usage(&self, tool: Tool) -> String {
        let gap = if self.usage.is_empty() { "" } else { " " };
        format!(
            "\nUsage\n\n{} [--node <node>] [--longnames] [--quiet] {}{gap}{}\n",
            tool.name(),
            self.name,
            self.usage
        )
    }

    /// What it says first; empty for nothing.
    pub(super) fn banner(&self, line: &Line, node: &str) -> String {
        let (mut text, mut rest) = (String::new(), self.banner);
        while let Some((before, behind)) = rest.split_once('{') {
            let (name, after) = behind.split_once('}').unwrap_or((behind, ""));
            text += before;
            text += &escaped(&match name {
                "node" => node.to_owned(),
                "vhost" => line.vhost().to_owned(),
                "rest" => line.words.get(1..).unwrap_or_default().join(", "),
                "timeout" => line.timeout_s().unwrap_or(super::node::PATIENCE_S).to_string(),
                option if line.text(option).is_some() => line.text(option).unwrap_or_default().to_owned(),
                "priority" => "0".to_owned(),
                place => place.parse().map(|place| line.word(place).to_owned()).unwrap_or_default(),
            });
            rest = after;
        }
        text + rest
    }

    /// Checks how many arguments there are.
    ///
    /// # Errors
    /// [`Stop::Argument`] for too few or too many.
    pub(super) fn check(&self, line: &Line) -> Result<(), Stop> {
        let usage = |text: &str| Stop::Argument { code: super::stop::USAGE, text: text.to_owned() };
        if !line.invalid.is_empty() {
            let told: Vec<String> =
                line.invalid.iter().map(|(name, value)| format!("{name} : {value}")).collect();
            return Err(usage(&format!("Invalid options for this command:\n{}", told.join("\n"))));
        }
        let (fewest, most) = self.words;
        if line.words.len() < fewest {
            return Err(usage("not enough arguments."));
        }
        if line.words.len() > most {
            return Err(usage("too many arguments."));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: Command = Command {
        name: "set",
        tools: CTL,
        usage: "<name> <value>",
        words: (2, 3),
        flags: &[],
        banner: "Setting \"{0}\" to [{rest}] for vhost \"{vhost}\" on {node} ...",
        about: "",
        act: Act::Needless(""),
    };

    fn line(text: &str) -> Line {
        Line::read(&text.split(' ').map(str::to_owned).collect::<Vec<_>>(), SET.flags)
    }

    #[test]
    fn the_banner_tells_the_arguments_and_nothing_else() {
        assert_eq!(
            SET.banner(&line("{vhost} b c\u{1b} -p v"), "n@a"),
            "Setting \"{vhost}\" to [b, c\\u{1b}] for vhost \"v\" on n@a ..."
        );
    }

    #[test]
    fn too_few_and_too_many_arguments_are_told() {
        for (text, wrong) in [("a", "not enough arguments."), ("a b c d", "too many arguments.")] {
            let stop = SET.check(&line(text)).unwrap_err();
            assert_eq!(stop, Stop::Argument { code: 64, text: wrong.to_owned() });
        }
        assert!(SET.check(&line("a b")).is_ok());
        assert!(
            SET.usage(Tool::Ctl).contains("\nrabbitmqctl [--node <node>] [--longnames] [--quiet] set <name>")
        );
    }
}
