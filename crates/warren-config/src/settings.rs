//! All settings of `warren server`. Each setting is a flag, a TOML key and a `WARREN_...` variable.
//!
//! After a change, run `./warren.sh schema` to regenerate the configuration reference and the chart's schema.

mod access;
mod cluster;
mod listeners;
mod node;
mod protocols;
pub(crate) mod tls;

/// The definition of a setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The TOML key. The flag replaces its underscores with dashes, and the environment variable is the
    /// upper-case key prefixed with `WARREN_`.
    pub key: &'static str,
    /// The placeholder for the value in `--help`. With `BYTES`, the value may have a unit.
    pub value_name: &'static str,
    /// The default value, in the syntax of an environment variable. `None` if the default is computed, in
    /// which case the help text ends with `[default: ...]`.
    pub default: Option<&'static str>,
    /// How many values the setting takes.
    pub arity: Arity,
    /// Whether the flag may be given without a value, which means `true`.
    pub is_value_optional: bool,
    /// Whether the value may be shown.
    pub privacy: Privacy,
    /// The equivalent RabbitMQ environment variable, if any.
    pub alias: Option<&'static str>,
    /// The help text: one or two sentences.
    pub help: &'static str,
}

/// How many values a setting takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// Exactly one.
    One,
    /// A list of values. It is written as an array in TOML, with commas in a variable, and with commas or a
    /// repeated flag on the command line.
    Many,
}

/// Whether a setting's value may be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privacy {
    /// The value is shown.
    Public,
    /// The value is printed as `***`.
    Secret,
}

/// Defines a setting with one value, which is empty by default.
const fn scalar(key: &'static str, value_name: &'static str) -> Setting {
    let (arity, privacy) = (Arity::One, Privacy::Public);
    Setting {
        key,
        value_name,
        default: Some(""),
        arity,
        is_value_optional: false,
        privacy,
        alias: None,
        help: "",
    }
}

const fn list(key: &'static str, value_name: &'static str) -> Setting {
    Setting { arity: Arity::Many, ..scalar(key, value_name) }
}

const fn switch(key: &'static str, default: bool) -> Setting {
    scalar(key, "true|false").default(if default { "true" } else { "false" })
}

/// A group of settings with its heading in `--help` and in the configuration reference.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The heading.
    pub heading: &'static str,
    /// The settings, in display order.
    pub settings: &'static [Setting],
}

/// All settings by topic.
pub const SECTIONS: &[Section] = &[
    Section { heading: "Node", settings: node::NODE },
    Section { heading: "Listeners", settings: listeners::LISTENERS },
    Section { heading: "Cluster", settings: cluster::CLUSTER },
    Section { heading: "Users and logins", settings: access::USERS },
    Section { heading: "Definitions", settings: access::DEFINITIONS },
    Section { heading: "Queues", settings: protocols::QUEUES },
    Section { heading: "Resources", settings: node::RESOURCES },
    Section { heading: "Logging", settings: node::LOGGING },
    Section { heading: "AMQP", settings: protocols::AMQP },
    Section { heading: "MQTT", settings: protocols::MQTT },
    Section { heading: "STOMP", settings: protocols::STOMP },
    Section { heading: "Stream protocol", settings: protocols::STREAM },
    Section { heading: "HTTP and WebSocket", settings: listeners::HTTP },
    Section { heading: "Shovels and federation", settings: protocols::LINKS },
    Section { heading: "TLS", settings: tls::MESSAGING_SETTINGS },
    Section { heading: "TLS for the HTTP API", settings: tls::HTTPS_SETTINGS },
    Section { heading: "TLS for metrics", settings: tls::METRICS_SETTINGS },
    Section { heading: "TLS for MQTT over WebSocket", settings: tls::WEB_MQTT_SETTINGS },
    Section { heading: "TLS for STOMP over WebSocket", settings: tls::WEB_STOMP_SETTINGS },
];

/// The settings of all sections.
pub const SETTINGS: &[Setting] = &concatenate::<{ total_length() }>();

const fn total_length() -> usize {
    let (mut sections, mut length) = (SECTIONS, 0);
    while let [section, rest @ ..] = sections {
        (sections, length) = (rest, length + section.settings.len());
    }
    length
}

const fn concatenate<const N: usize>() -> [Setting; N] {
    let (mut all, mut sections, mut next) = ([scalar("", ""); N], SECTIONS, 0);
    while let [Section { settings, .. }, rest @ ..] = sections {
        all.split_at_mut(next).1.split_at_mut(settings.len()).0.copy_from_slice(settings);
        (sections, next) = (rest, next + settings.len());
    }
    all
}

impl Setting {
    const fn default(self, value: &'static str) -> Self {
        Self { default: Some(value), ..self }
    }

    const fn computed_default(self) -> Self {
        Self { default: None, ..self }
    }

    const fn optional_value(self) -> Self {
        Self { is_value_optional: true, ..self }
    }

    const fn secret(self) -> Self {
        Self { privacy: Privacy::Secret, ..self }
    }

    const fn alias(self, variable: &'static str) -> Self {
        Self { alias: Some(variable), ..self }
    }

    const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    /// Finds the setting with the given TOML key.
    pub fn find(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// Returns the setting's flag, without the leading dashes.
    pub fn flag(&self) -> String {
        self.key.replace('_', "-")
    }

    /// Returns the name of the setting's environment variable.
    pub fn variable(&self) -> String {
        format!("WARREN_{}", self.key.to_ascii_uppercase())
    }
}

/// Returns the candidate that is most similar to `unknown`, if it is similar enough to be a typo.
pub fn suggestion<'a>(unknown: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let near = unknown.to_ascii_lowercase().replace('-', "_");
    candidates
        .into_iter()
        .map(|candidate| (distance(&near, &candidate.to_ascii_lowercase()), candidate))
        .min_by_key(|(distance, _)| *distance)
        // If more than a third of the letters differ, it is a different word.
        .filter(|(distance, candidate)| *distance * 3 <= candidate.len())
        .map(|(_, candidate)| candidate)
}

/// Returns the edit distance between two names. A prefix, such as `frame_max` of `frame_max_bytes`, counts as
/// one edit.
fn distance(typed: &str, candidate: &str) -> usize {
    let is_prefix = typed.len() >= 4 && (candidate.starts_with(typed) || typed.starts_with(candidate));
    if is_prefix { 1 } else { strsim::levenshtein(typed, candidate) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion() {
        let keys = || SETTINGS.iter().map(|setting| setting.key);
        for (typed, suggested) in [
            ("frame-max-bytes", Some("frame_max_bytes")),
            ("heartbeats", Some("heartbeat_s")),
            ("amqp_listn", Some("amqp_listen")),
            ("Seeds", Some("seeds")),
            ("frame_max", Some("frame_max_bytes")),
            ("vm_memory_high_watermark", Some("memory_high_watermark")),
            ("x", None),
        ] {
            assert_eq!(suggestion(typed, keys()), suggested, "{typed}");
        }
    }

    #[test]
    fn keys_are_unique_and_have_help() {
        for (i, setting) in SETTINGS.iter().enumerate() {
            assert!(!setting.help.is_empty(), "{}", setting.key);
            assert!(SETTINGS[i + 1..].iter().all(|other| other.key != setting.key), "{}", setting.key);
        }
    }
}
