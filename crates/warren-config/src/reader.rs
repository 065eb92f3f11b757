//! Parses raw values. Each method validates one setting. If the value is invalid, it records an error and returns
//! the default, so that one run reports all errors.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use warren_types::size::parse_size;

use super::origin::{ConfigError, Origin, RawValue};
use super::settings::{Privacy, Setting, suggestion};
use super::sources::Sources;
use crate::MemoryWatermark;

/// A host name or IP address with a port, to which other nodes connect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    host: String,
    port: u16,
}

impl HostPort {
    fn parse(text: &str) -> Result<Self, String> {
        let (host, port) =
            text.rsplit_once(':').ok_or_else(|| format!("{text:?} has no port; expected HOST:PORT"))?;
        let port = port
            .parse()
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(|| format!("{port:?} is not a valid port"))?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_valid = match bare {
            Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
            None => {
                !host.is_empty()
                    && host.len() <= 253
                    && host
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
            }
        };
        if !is_valid {
            return Err(format!(
                "{host:?} is not a valid host name or address (an IPv6 address needs brackets)"
            ));
        }
        Ok(Self { host: host.to_owned(), port })
    }

    /// Whether the host is `localhost` or a loopback address.
    pub(crate) fn is_loopback(&self) -> bool {
        let bare = self.host.trim_start_matches('[').trim_end_matches(']');
        bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether the host is `name` followed by a domain.
    pub(crate) fn is_qualified_form_of(&self, name: &str) -> bool {
        self.host.strip_prefix(name).is_some_and(|domain| domain.starts_with('.'))
    }

    /// Whether the host is an IPv6 address.
    pub(crate) fn is_v6(&self) -> bool {
        self.host.starts_with('[')
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Reads settings, with one method for each type of value.
pub(crate) struct Reader<'a> {
    sources: &'a Sources,
    effective: BTreeMap<&'static str, Vec<String>>,
    errors: Vec<ConfigError>,
}

impl<'a> Reader<'a> {
    /// Creates a reader for the merged sources.
    pub(crate) fn new(sources: &'a Sources) -> Self {
        Self { sources, effective: BTreeMap::new(), errors: Vec::new() }
    }

    /// Returns the effective values by key, and all errors.
    pub(crate) fn finish(self) -> (BTreeMap<&'static str, Vec<String>>, Vec<ConfigError>) {
        (self.effective, self.errors)
    }

    /// Records an error for a setting whose value is well-formed but not acceptable.
    pub(crate) fn reject(&mut self, key: &str, text: &str) {
        let origin = self.sources.given.get(key).map_or(Origin::Default, |given| given.origin.clone());
        self.errors.push(ConfigError { origin, text: format!("{key}: {text}") });
    }

    /// Whether an error has been recorded for the key.
    pub(crate) fn has_error(&self, key: &str) -> bool {
        self.errors.iter().any(|error| error.text.strip_prefix(key).is_some_and(|rest| rest.starts_with(':')))
    }

    /// Records an error that involves several settings.
    pub(crate) fn reject_combination(&mut self, text: &str) {
        let error = ConfigError { origin: Origin::Default, text: text.to_owned() };
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    /// Reads a path. The default is computed only if it is needed.
    pub(crate) fn path(&mut self, key: &'static str, default: impl FnOnce() -> PathBuf) -> PathBuf {
        let parse = |text: &str| match text {
            "" => Err("must not be empty".to_owned()),
            text => Ok(PathBuf::from(text)),
        };
        let path = self.parse_value(key, parse).unwrap_or_else(default);
        self.set_effective(key, [path.display().to_string()]);
        path
    }

    /// Reads a name: 1 to 255 bytes without whitespace or control characters.
    pub(crate) fn name(&mut self, key: &'static str) -> String {
        self.name_or(key, default_of(key))
    }

    /// Like [`Self::name`], with a computed default.
    pub(crate) fn name_or(&mut self, key: &'static str, default: &str) -> String {
        let parse = |text: &str| match text {
            "" => Err("must not be empty".to_owned()),
            text if text.len() > 255 => Err("must not be longer than 255 bytes".to_owned()),
            text if text.chars().any(|c| c.is_control() || c.is_whitespace()) => {
                Err("must not contain whitespace or control characters".to_owned())
            }
            text => Ok(text.to_owned()),
        };
        let name = self.parse_value(key, parse).unwrap_or_else(|| default.to_owned());
        self.set_effective(key, [name.clone()]);
        name
    }

    /// Whether any source sets the setting explicitly.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.given(key).is_some() && !self.sources.replaced_defaults.contains(key)
    }

    /// Whether any source has a value for the key, even one that only replaces the default.
    pub(crate) fn is_given(&self, key: &str) -> bool {
        self.given(key).is_some()
    }

    /// Reads a string. An empty one counts as unset.
    pub(crate) fn optional_text(&mut self, key: &'static str) -> Option<String> {
        let text = self.parse_value(key, |text| Ok(text.to_owned())).filter(|text| !text.is_empty());
        self.set_effective(key, [text.clone().unwrap_or_default()]);
        text
    }

    /// Reads a path. An empty one counts as unset.
    pub(crate) fn optional_path(&mut self, key: &'static str) -> Option<PathBuf> {
        self.optional_text(key).map(PathBuf::from)
    }

    /// Reads a non-empty string.
    pub(crate) fn text(&mut self, key: &'static str) -> String {
        let parse = |text: &str| {
            if text.is_empty() { Err("must not be empty".to_owned()) } else { Ok(text.to_owned()) }
        };
        self.validated_text(key, default_of(key), parse)
    }

    /// Reads a RabbitMQ version. Clients parse it as three numbers, and adapt their behaviour to it.
    pub(crate) fn rabbitmq_version(&mut self, key: &'static str) -> String {
        let parse = |text: &str| {
            let parts: Vec<&str> = text.split('.').collect();
            let is_number =
                |part: &&str| part.parse::<u16>().is_ok_and(|number| number.to_string() == **part);
            match parts.as_slice() {
                ["3" | "4", _, _] if parts.iter().all(is_number) => Ok(text.to_owned()),
                _ => Err(format!("{text:?} is not a RabbitMQ 3 or 4 version such as 3.13.7")),
            }
        };
        self.validated_text(key, default_of(key), parse)
    }

    /// Reads an integer within `bounds`. A number of bytes may have a unit.
    pub(crate) fn number<N: TryFrom<u64> + Default>(
        &mut self,
        key: &'static str,
        bounds: RangeInclusive<u64>,
    ) -> N {
        self.number_or(key, bounds, default_of(key).parse().unwrap_or_default())
    }

    /// Like [`Self::number`], with a computed default.
    pub(crate) fn number_or<N: TryFrom<u64> + Default>(
        &mut self,
        key: &'static str,
        bounds: RangeInclusive<u64>,
        default: u64,
    ) -> N {
        let is_size = Setting::find(key).is_some_and(|setting| setting.value_name == "BYTES");
        let parse = |text: &str| {
            let number = text.trim().replace('_', "").parse::<u64>().or_else(|_| {
                if is_size {
                    parse_size(text)
                } else {
                    Err(format!("{text:?} is not a non-negative integer"))
                }
            })?;
            if bounds.contains(&number) {
                Ok(number)
            } else {
                Err(format!("{number} is out of range ({} to {})", bounds.start(), bounds.end()))
            }
        };
        let number = self.parse_value(key, parse).unwrap_or(default);
        self.set_effective(key, [number.to_string()]);
        N::try_from(number).unwrap_or_default()
    }

    /// Reads a size in bytes, with an optional unit.
    pub(crate) fn size(&mut self, key: &'static str) -> u64 {
        let size = self
            .parse_value(key, parse_size)
            .unwrap_or_else(|| parse_size(default_of(key)).unwrap_or_default());
        self.set_effective(key, [size.to_string()]);
        size
    }

    /// Reads a fraction of the available memory (0 to 1), or a size.
    pub(crate) fn watermark(&mut self, key: &'static str, default: MemoryWatermark) -> MemoryWatermark {
        let parse = |text: &str| match text.trim().parse::<f64>() {
            Ok(fraction) if (0.0..=1.0).contains(&fraction) => {
                #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
                let percent = (fraction * 100.0).round() as u8;
                // Rounding down to 0 would disable the limit.
                Ok(MemoryWatermark::Percent(percent.max((fraction > 0.0).into())))
            }
            Ok(_) | Err(_) => parse_size(text)
                .map(MemoryWatermark::Bytes)
                .map_err(|_| format!("{text:?} is neither a fraction from 0 to 1 nor a size such as 2GB")),
        };
        let watermark = self.parse_value(key, parse).unwrap_or(default);
        let effective = match watermark {
            MemoryWatermark::Percent(percent) => format!("{:.2}", f64::from(percent) / 100.0),
            MemoryWatermark::Bytes(bytes) => bytes.to_string(),
        };
        self.set_effective(key, [effective]);
        watermark
    }

    /// Reads `true` or `false`.
    pub(crate) fn boolean(&mut self, key: &'static str) -> bool {
        self.choice(key, &[("true", true), ("false", false)], default_of(key) == "true")
    }

    /// Reads one of several keywords, ignoring case.
    pub(crate) fn choice<T: Copy + PartialEq>(
        &mut self,
        key: &'static str,
        words: &[(&str, T)],
        default: T,
    ) -> T {
        let parse = |text: &str| {
            let found =
                words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|(_, value)| *value);
            found.ok_or_else(|| {
                let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                let suggested = suggestion(text, names.iter().copied());
                let hint =
                    suggested.map(|suggested| format!("; did you mean {suggested:?}?")).unwrap_or_default();
                format!("{text:?} is not one of {}{hint}", names.join(", "))
            })
        };
        let value = self.parse_value(key, parse).unwrap_or(default);
        let word =
            words.iter().find(|(_, candidate)| *candidate == value).map(|(word, _)| (*word).to_owned());
        self.set_effective(key, word);
        value
    }

    /// Reads a list of keywords, ignoring case.
    pub(crate) fn choices<T: Copy>(&mut self, key: &'static str, words: &[(&str, T)]) -> Vec<T> {
        let chosen = self.parse_list(key, |text| {
            words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).ok_or_else(|| {
                let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                format!("{text:?} is not one of {}", names.join(", "))
            })
        });
        self.set_effective(key, chosen.iter().map(|(word, _)| (*word).to_owned()));
        chosen.iter().map(|(_, value)| *value).collect()
    }

    /// Reads a string that `check` validates and normalizes.
    pub(crate) fn validated_text(
        &mut self,
        key: &'static str,
        default: &str,
        check: impl Fn(&str) -> Result<String, String>,
    ) -> String {
        let text = self.parse_value(key, check).unwrap_or_else(|| default.to_owned());
        self.set_effective(key, [text.clone()]);
        text
    }

    /// Reads a peer address. An empty one counts as unset.
    pub(crate) fn optional_host_port(&mut self, key: &'static str) -> Option<HostPort> {
        let address = self
            .parse_value(key, |text| (!text.is_empty()).then(|| HostPort::parse(text)).transpose())
            .flatten();
        self.set_effective(key, [address.as_ref().map(ToString::to_string).unwrap_or_default()]);
        address
    }

    /// Reads a size, or a multiple of the available memory such as `1.5x`.
    pub(crate) fn size_or_memory_multiple(&mut self, key: &'static str) -> u64 {
        let parse = |text: &str| match text.strip_suffix('x').map(str::parse::<f64>) {
            Some(Ok(factor)) if (0.0..=1000.0).contains(&factor) => {
                Ok((crate::available_memory() as f64 * factor) as u64)
            }
            Some(_) => Err(format!("{text:?} is not a multiple of total memory such as 1.5x")),
            None => parse_size(text),
        };
        let size =
            self.parse_value(key, parse).unwrap_or_else(|| parse_size(default_of(key)).unwrap_or_default());
        self.set_effective(key, [size.to_string()]);
        size
    }

    /// Reads a list of listen addresses.
    pub(crate) fn addresses(&mut self, key: &'static str) -> Vec<SocketAddr> {
        let mut addresses = self.parse_list(key, listen_address);
        // `[::]` accepts every address of both families, so a second socket on its port could not be bound.
        let is_dual_stack = |address: &SocketAddr| address.is_ipv6() && address.ip().is_unspecified();
        let covered: Vec<u16> =
            addresses.iter().filter(|address| is_dual_stack(address)).map(SocketAddr::port).collect();
        addresses.retain(|address| is_dual_stack(address) || !covered.contains(&address.port()));
        self.set_effective(key, addresses.iter().map(ToString::to_string));
        addresses
    }

    /// Reads a listen address.
    pub(crate) fn address(&mut self, key: &'static str) -> SocketAddr {
        let address = self.parse_value(key, listen_address).unwrap_or_else(|| default_address(key));
        self.set_effective(key, [address.to_string()]);
        address
    }

    /// Reads a listen address, or `none`.
    pub(crate) fn optional_address(&mut self, key: &'static str) -> Option<SocketAddr> {
        let parse = |text: &str| match text {
            "none" | "" => Ok(None),
            text => listen_address(text).map(Some).map_err(|reason| format!("{reason}, or 'none'")),
        };
        let default = || parse(default_of(key)).unwrap_or_default();
        let address = self.parse_value(key, parse).unwrap_or_else(default);
        self.set_effective(key, [address.map_or("none".to_owned(), |address| address.to_string())]);
        address
    }

    /// Reads a listen address of the HTTP API, or `none`. Only RabbitMQ's keys can give it a second address.
    pub(crate) fn api_addresses(&mut self, key: &'static str) -> Vec<SocketAddr> {
        if self
            .given(key)
            .is_some_and(|given| given.values.len() > 1 && !matches!(given.origin, Origin::Flag(_)))
        {
            return self.addresses(key);
        }
        self.optional_address(key).into_iter().collect()
    }

    /// Reads a list of strings.
    pub(crate) fn texts(&mut self, key: &'static str) -> Vec<String> {
        let texts = self.parse_list(key, |text| Ok(text.to_owned()));
        self.set_effective(key, texts.clone());
        texts
    }

    /// Reads a list of values that implement `FromStr`.
    pub(crate) fn list_of<T: std::str::FromStr<Err = String>>(&mut self, key: &'static str) -> Vec<T> {
        self.texts(key);
        self.parse_list(key, str::parse)
    }

    /// Reads a list of peer addresses, sorted and without duplicates.
    pub(crate) fn host_ports(&mut self, key: &'static str) -> Vec<HostPort> {
        let mut list = self.parse_list(key, HostPort::parse);
        list.sort();
        list.dedup();
        self.set_effective(key, list.iter().map(ToString::to_string));
        list
    }

    /// Reads the address at which other nodes reach the listener on `listen`.
    pub(crate) fn advertised_address(
        &mut self,
        key: &'static str,
        listen: SocketAddr,
        host_name: &str,
    ) -> HostPort {
        let default = || {
            let host = match listen.ip() {
                ip if ip.is_unspecified() => host_name.to_owned(),
                IpAddr::V4(ip) => ip.to_string(),
                IpAddr::V6(ip) => format!("[{ip}]"),
            };
            HostPort { host, port: listen.port() }
        };
        let address = self.parse_value(key, HostPort::parse).unwrap_or_else(default);
        self.set_effective(key, [address.to_string()]);
        address
    }

    /// Reads a log level, or a list of `target=level` directives.
    pub(crate) fn log_level(&mut self, key: &'static str) -> String {
        let parse = |text: &str| match tracing_subscriber::EnvFilter::try_new(text) {
            // The filter would treat a misspelt level as the name of a target.
            Ok(_)
                if text
                    .split(',')
                    .all(|part| part.contains('=') || part.parse::<tracing::Level>().is_ok()) =>
            {
                Ok(text.to_owned())
            }
            Ok(_) => Err(format!("{text:?} is not one of error, warn, info, debug, trace")),
            Err(error) => Err(format!("{text:?}: {error}")),
        };
        let level = self.parse_value(key, parse).unwrap_or_else(|| "info".to_owned());
        self.set_effective(key, [level.clone()]);
        level
    }

    /// Returns the setting's value if it is set and valid.
    fn parse_value<T>(&mut self, key: &'static str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let given = self.given(key)?;
        match given.values.as_slice() {
            [text] => self.record_error(key, given, parse(text)),
            values => {
                self.record_error(key, given, Err(format!("expected one value, found {}", values.len())))
            }
        }
    }

    /// Returns the setting's values, or the default ones if it is unset or any value is invalid.
    fn parse_list<T>(&mut self, key: &'static str, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        if let Some(given) = self.given(key) {
            let list: Vec<T> =
                given.values.iter().filter_map(|text| self.record_error(key, given, parse(text))).collect();
            if list.len() == given.values.len() {
                return list;
            }
        }
        let default = default_of(key);
        default.split(',').filter(|part| !part.is_empty()).filter_map(|part| parse(part).ok()).collect()
    }

    fn given(&self, key: &str) -> Option<&'a RawValue> {
        self.sources.given.get(key)
    }

    fn record_error<T>(
        &mut self,
        key: &'static str,
        given: &RawValue,
        result: Result<T, String>,
    ) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(reason) => {
                let secret = Setting::find(key).is_some_and(|setting| setting.privacy == Privacy::Secret);
                let text = if secret { format!("{key}: invalid value") } else { format!("{key}: {reason}") };
                self.errors.push(ConfigError { origin: given.origin.clone(), text });
                None
            }
        }
    }

    /// Records the values that are printed for a setting.
    pub(crate) fn set_effective(&mut self, key: &'static str, values: impl IntoIterator<Item = String>) {
        self.effective.insert(key, values.into_iter().collect());
    }
}

/// Returns the default in the table of settings, or an empty string if there is none.
pub(crate) fn default_of(key: &str) -> &'static str {
    Setting::find(key).and_then(|setting| setting.default).unwrap_or_default()
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    // ":5672" is a common shorthand for all interfaces.
    let whole = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() };
    let whole = whole.strip_prefix("localhost:").map_or(whole.clone(), |port| format!("127.0.0.1:{port}"));
    whole.parse().map_err(|_| format!("{text:?} is not a valid ADDRESS:PORT"))
}

fn default_address(key: &str) -> SocketAddr {
    let text = default_of(key);
    // A test checks that every default can be parsed.
    text.parse().unwrap_or_else(|_| SocketAddr::from(([127, 0, 0, 1], 0)))
}
