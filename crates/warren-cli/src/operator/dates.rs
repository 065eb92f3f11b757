//! Formats dates for tables.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Formats a Unix time in UTC, to the second. A time after the year 9999 is shown in milliseconds.
pub(super) fn format_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms / 1000).ok().and_then(|s| OffsetDateTime::from_unix_timestamp(s).ok());
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| unix_ms.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_due_time_can_be_shown() {
        assert_eq!(format_time(1_797_904_800_999), "2026-12-22T02:00:00Z");
        assert_eq!(format_time(u64::MAX), "18446744073709551615");
    }
}
