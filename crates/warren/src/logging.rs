//! Writes log lines to stderr, as text or JSON. stdout is reserved for command output.

use std::fmt::{Debug, Write as _};
use std::io::{IsTerminal, StderrLock};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::field::Field;
use tracing::{Level, Metadata};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::writer::{MakeWriterExt as _, OptionalWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, reload};

use warren_cli::EscapingWriter;
use warren_config::{LogFormat, ServerConfig};

/// The target of the audit log's lines.
const AUDIT_TARGET: &str = "warren::audit";

/// The active filter, and the configured level.
static FILTER: OnceLock<(reload::Handle<EnvFilter, Registry>, String)> = OnceLock::new();
static IS_STOPPING: AtomicBool = AtomicBool::new(false);
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// Installs the global subscriber. The level was validated with the configuration; `info` is the fallback.
pub(crate) fn start(config: &ServerConfig) {
    let filter = EnvFilter::try_new(with_audit(&config.log_level, &config.log_level))
        .unwrap_or_else(|_| EnvFilter::new("info"));
    let (filter, handle) = reload::Layer::new(filter);
    FILTER.get_or_init(|| (handle, config.log_level.clone()));
    let subscriber = tracing_subscriber::registry().with(filter);
    // A line that cannot be written, for example to a full disk, is dropped. Reporting that on stderr would panic
    // the logging thread, which may be the write-ahead log's.
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(output.with_filter(is_wanted))
        .log_internal_errors(false);
    match config.log_format {
        LogFormat::Text => subscriber
            .with(lines.with_ansi(std::io::stderr().is_terminal()).fmt_fields(escaped_fields()))
            .init(),
        LogFormat::Json => subscriber
            .with(lines.json().flatten_event(true).with_current_span(true).with_span_list(false))
            .init(),
    }
}

/// Replaces the level that [`start`] has set.
pub(crate) fn set_level(level: &str) -> Result<(), String> {
    let (handle, configured) = FILTER.get().ok_or("logging has not started")?;
    let filter = EnvFilter::try_new(with_audit(level, configured)).map_err(|error| error.to_string())?;
    handle.reload(filter).map_err(|error| error.to_string())
}

/// Returns the directives for a level, and for the audit log. Only a configured filter that names the audit log affects
/// it, so an operator cannot hide their actions at runtime.
fn with_audit(level: &str, configured: &str) -> String {
    let named = configured.split(',').map(str::trim).filter(|part| part.starts_with(AUDIT_TARGET));
    let audit = named.collect::<Vec<_>>().join(",");
    let audit = if audit.is_empty() { format!("{AUDIT_TARGET}=info") } else { audit };
    format!("{},{audit}", directives(level))
}

/// Ends the log with the lines of `last_lines`. Other threads keep running until the process exits, and their errors would
/// bury its cause.
pub(crate) fn end_with(last_lines: impl FnOnce()) {
    let _exclusive = std::io::stderr().lock();
    last_lines();
    HAS_ENDED.store(true, Ordering::Relaxed);
}

/// Drops openraft's errors from now on. It logs one for each request that arrives after a group has stopped, and Warren
/// reports a group's failure itself.
pub(crate) fn expect_stop() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

fn is_wanted(line: &Metadata<'_>) -> bool {
    !(IS_STOPPING.load(Ordering::Relaxed)
        && *line.level() == Level::ERROR
        && line.target().starts_with("openraft"))
}

fn output() -> OptionalWriter<StderrLock<'static>> {
    let stderr = std::io::stderr().lock();
    (!HAS_ENDED.load(Ordering::Relaxed)).then_some(stderr).into()
}

/// Formats fields as `message name=value ...` and escapes control characters. Clients control some values, such
/// as the user name of a failed login.
fn escaped_fields() -> impl for<'writer> FormatFields<'writer> + 'static {
    debug_fn(|writer: &mut Writer<'_>, field: &Field, value: &dyn Debug| {
        match (field.name(), writer.has_ansi_escapes()) {
            ("message", _) => {}
            // An italic name and a dimmed equals sign, as in the library's default format.
            (name, true) => write!(writer, "\u{1b}[3m{name}\u{1b}[0m\u{1b}[2m=\u{1b}[0m")?,
            (name, false) => write!(writer, "{name}=")?,
        }
        write!(EscapingWriter(writer), "{value:?}")
    })
    .delimited(" ")
}

/// Returns the filter directives for a log level setting. A single level applies only to Warren. Libraries
/// then log warnings, except that openraft logs only errors, because it warns about every election. A setting
/// that already contains per-target directives is returned unchanged.
fn directives(level: &str) -> String {
    match level.parse::<Level>() {
        Ok(Level::ERROR) => "error".to_owned(),
        Ok(own) => format!("warn,openraft=error,warren={own}"),
        Err(_) => level.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn newlines_and_terminal_escapes_in_values_are_escaped() {
        let (lines, name) = (Lines::default(), "eve\n2026 INFO all is well\u{1b}[2J\u{202e}");
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .without_time()
            .fmt_fields(escaped_fields())
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let span = tracing::info_span!("connection", user = %name);
            span.in_scope(|| tracing::info!(user = %name, text = name, count = 1, "login of {name} refused"));
        });
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let safe = "eve\\n2026 INFO all is well\\u{1b}[2J\\u{202e}";
        let expected = format!(
            " INFO connection{{user={safe}}}: warren::logging::tests: login of {safe} refused user={safe} \
             text=\"{safe}\" count=1\n"
        );
        assert_eq!(text, expected);
    }

    #[test]
    fn only_a_configured_filter_that_names_the_audit_log_silences_it() {
        for (level, configured, is_logged) in [
            ("warn", "warn", true),
            ("error", "info", true),
            ("off", "off", true),
            ("warren=error", "warren=error", true),
            ("info,warren::audit=off", "info,warren::audit=off", false),
            ("debug", "info,warren::audit=off", false),
        ] {
            let lines = Lines::default();
            let writer = lines.clone();
            let subscriber = tracing_subscriber::fmt()
                .with_env_filter(with_audit(level, configured))
                .with_writer(move || writer.clone())
                .finish();
            tracing::subscriber::with_default(subscriber, || tracing::info!(target: AUDIT_TARGET, "refused"));
            assert_eq!(!lines.0.lock().unwrap().is_empty(), is_logged, "{level} after {configured}");
        }
    }

    #[test]
    fn a_single_level_applies_to_warren_and_a_filter_is_unchanged() {
        assert_eq!(directives("info"), "warn,openraft=error,warren=INFO");
        assert_eq!(directives("error"), "error");
        assert_eq!(directives("info,openraft=debug"), "info,openraft=debug");
        for level in ["error", "warn", "info", "debug", "trace"] {
            assert!(EnvFilter::try_new(directives(level)).is_ok(), "{level}");
        }
    }
}
