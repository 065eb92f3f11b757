//! The command line of `warren server`, which is generated from the table of settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use warren_config::{
    self as config, Arity, DEFAULT_FILE, Environment, Flags, LoadedConfig, SECTIONS, SETTINGS,
};

/// The settings that `-h` shows, with summaries that keep it within 24 lines of 80 columns.
const SHORT_HELP: [(&str, &str); 6] = [
    ("data_dir", "Data directory"),
    ("amqp_listen", "Listen addresses for AMQP"),
    ("http_listen", "Listen address for the HTTP API and the UI"),
    ("cluster_advertise", "This node's address for other nodes"),
    ("seeds", "Addresses of all initial members"),
    ("cluster_secret_file", "File that holds the cluster secret"),
];

/// The arguments of `warren server`: a flag for every setting, and three flags that are not settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arguments {
    /// The configuration file.
    config: Option<PathBuf>,
    /// Only validate and print the configuration.
    pub(crate) check_config: bool,
    /// Run in the background.
    pub(crate) detached: bool,
    /// The values of the settings' flags.
    flags: Flags,
}

impl Arguments {
    /// Reads the configuration from all sources.
    pub(crate) fn load(&self) -> LoadedConfig {
        let variables: BTreeMap<String, String> = config::variables();
        let environment = Environment { variables: &variables, default_file: Path::new(DEFAULT_FILE) };
        config::load(self.config.as_deref(), &self.flags, &environment, &config::host_name())
    }
}

impl Args for Arguments {
    fn augment_args(command: clap::Command) -> clap::Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("Configuration file: TOML or rabbitmq.conf")
            .long_help(format!(
                "Configuration file: TOML, or RabbitMQ's format if it is named rabbitmq.conf or rabbitmq.config \
                 [default: {DEFAULT_FILE} if it exists] [env: WARREN_CONFIG]"
            ));
        let check = Arg::new("check-config")
            .long("check-config")
            .action(ArgAction::SetTrue)
            .help("Validate and print the configuration")
            .long_help(
                "Validate the configuration, print the effective values, and exit with 0 if it is valid",
            );
        let detached = Arg::new("detached")
            .long("detached")
            .action(ArgAction::SetTrue)
            .hide_short_help(true)
            .help("Run in the background, and append the log to warren.log in the data directory");
        let after = "Every flag is also a TOML key (data_dir = \"...\") and an environment variable \
             (WARREN_DATA_DIR=...). Append _FILE to a variable to read its value from a file. Flags override \
             variables, and variables override the file. Sizes may have a unit, such as 50MB or 2GiB.";
        let settings = SECTIONS
            .iter()
            .flat_map(|section| section.settings.iter().map(|setting| (section.heading, setting)));
        settings.fold(
            command
                .arg(config)
                .arg(check)
                .arg(detached)
                .after_help("`warren server --help` lists all settings, with their defaults and variables.")
                .after_long_help(after),
            |command, (heading, setting)| {
                let default = setting.default.filter(|default| !default.is_empty());
                let default = default.map(|default| format!(" [default: {default}]")).unwrap_or_default();
                let action = match setting.arity {
                    Arity::One => ArgAction::Set,
                    Arity::Many => ArgAction::Append,
                };
                let flag = Arg::new(setting.key);
                let flag = if setting.is_value_optional {
                    flag.num_args(0..=1).default_missing_value("true")
                } else {
                    flag
                };
                let summary = SHORT_HELP.iter().find(|(key, _)| *key == setting.key).map(|(_, text)| *text);
                command.arg(
                    flag.long(setting.flag())
                        .value_name(setting.value_name)
                        .action(action)
                        .help_heading(heading)
                        .hide_short_help(summary.is_none())
                        .help(summary.unwrap_or(setting.help))
                        .long_help(format!("{}{default} [env: {}]", setting.help, setting.variable())),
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
