//! Formats and parses dates, always in UTC. This module does not read the clock.

use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

/// The last millisecond of the year 9999, in Unix time. No format can show a later time as a date.
pub const LATEST_MS: u64 = 253_402_300_799_999;
const NANOS_PER_MS: i128 = 1_000_000;

/// A way to write a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateFormat {
    /// `2026-08-21T09:05:01Z`. Lexical order is chronological order.
    Seconds,
    /// `2026-08-21T09:05:01.250Z`.
    Millis,
    /// `2026-08-21T090501.250Z`, which is valid in a file name on SMB shares too.
    FileName,
    /// `2026-08-21T09:05:01.250+00:00`, as RabbitMQ writes `idle_since`.
    IdleSince,
    /// `2026-08-21 9:05:01`, as RabbitMQ writes the status of a shovel or a federation link.
    LinkStatus,
    /// `{{2026,8,21},{9,5,1}}`, an Erlang term.
    Erlang,
}

impl DateFormat {
    /// Formats a time, such as a [`std::time::SystemTime`].
    #[must_use]
    pub fn format(self, time: impl Into<OffsetDateTime>) -> String {
        let time: OffsetDateTime = time.into();
        time.format(self.description()).unwrap_or_default()
    }

    /// Formats a Unix time in milliseconds. A time after [`LATEST_MS`] is shown as that number.
    #[must_use]
    pub fn format_ms(self, unix_ms: u64) -> String {
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * NANOS_PER_MS)
            .map_or_else(|_| unix_ms.to_string(), |time| self.format(time))
    }

    fn description(self) -> &'static [BorrowedFormatItem<'static>] {
        match self {
            Self::Seconds => format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z"),
            Self::Millis => {
                format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z")
            }
            Self::FileName => {
                format_description!("[year]-[month]-[day]T[hour][minute][second].[subsecond digits:3]Z")
            }
            Self::IdleSince => {
                format_description!(
                    "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]+00:00"
                )
            }
            Self::LinkStatus => {
                format_description!("[year]-[month]-[day] [hour padding:none]:[minute]:[second]")
            }
            Self::Erlang => format_description!(
                "{{[year],[month padding:none],[day padding:none]},\
                 {[hour padding:none],[minute padding:none],[second padding:none]}}"
            ),
        }
    }
}

/// Formats a Unix time in milliseconds to the second, as the commands show it.
#[must_use]
pub fn format_time(unix_ms: u64) -> String {
    DateFormat::Seconds.format_ms(unix_ms)
}

/// Parses an RFC 3339 time, and converts it as [`unix_ms`] does.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(unix_ms)
}

/// Converts a time to Unix time in milliseconds. A time before 1970 becomes 0.
#[must_use]
pub fn unix_ms(time: impl Into<OffsetDateTime>) -> u64 {
    let time: OffsetDateTime = time.into();
    u64::try_from(time.unix_timestamp_nanos() / NANOS_PER_MS).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_its_own_padding_and_precision() {
        for (format, unix_ms, text) in [
            (DateFormat::Seconds, 1_787_303_101_999, "2026-08-21T09:05:01Z"),
            (DateFormat::Millis, 1_787_303_101_050, "2026-08-21T09:05:01.050Z"),
            (DateFormat::FileName, 1_787_303_101_050, "2026-08-21T090501.050Z"),
            (DateFormat::IdleSince, 0, "1970-01-01T00:00:00.000+00:00"),
            (DateFormat::IdleSince, 951_827_696_789, "2000-02-29T12:34:56.789+00:00"),
            (DateFormat::LinkStatus, 0, "1970-01-01 0:00:00"),
            (DateFormat::LinkStatus, 1_787_303_101_000, "2026-08-21 9:05:01"),
            (DateFormat::LinkStatus, 4_102_444_799_000, "2099-12-31 23:59:59"),
            (DateFormat::Erlang, 1_787_303_101_000, "{{2026,8,21},{9,5,1}}"),
        ] {
            assert_eq!(format.format_ms(unix_ms), text);
        }
    }

    #[test]
    fn any_time_can_be_shown() {
        assert_eq!(format_time(LATEST_MS), "9999-12-31T23:59:59Z");
        assert_eq!(format_time(LATEST_MS + 1), "253402300800000");
        assert_eq!(format_time(u64::MAX), "18446744073709551615");
    }

    #[test]
    fn a_parsed_time_is_converted_to_utc() {
        assert_eq!(parse_rfc3339("2026-08-21T11:05:01.05+02:00"), Some(1_787_303_101_050));
        assert_eq!(parse_rfc3339("1969-12-31T00:00:00Z"), Some(0));
        assert_eq!(parse_rfc3339("2026-08-21"), None);
    }
}
