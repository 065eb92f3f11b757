//! Tests the output. The rules are tested in `warren-api`.

use clap::Parser as _;
use warren_api::Problem;

use super::{diagnose_failure, format_report, parse_http_date, query_failed};
use crate::operator::Connection;
use crate::operator::api::Failure;

#[test]
fn a_report_marks_progress_and_escapes_names() {
    assert_eq!(format_report(&[]), "No problems found.\n");
    let problem = Problem { in_progress: true, ..query_failed("\u{1b}[2J.".to_owned(), "Wait") };
    assert_eq!(format_report(&[problem]), "In progress: \\u{1b}[2J.\n    Wait.\n\n1 problem found.\n");
}

#[test]
fn http_dates_are_parsed() {
    for (date, expected) in [("Tue, 22 Dec 2026 02:00:00 GMT", Some(1_797_904_800)), ("yesterday", None)] {
        assert_eq!(parse_http_date(date), expected, "{date}");
    }
}

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    connection: Connection,
}

#[test]
fn a_failed_request_is_explained() {
    let node = "http://127.0.0.1:1";
    let cli = Cli::try_parse_from(["doctor", "--node", node]).unwrap();
    for (failure, expected) in [
        (Failure::AccessDenied("User can only log in via localhost".to_owned()), "only from localhost"),
        (Failure::AccessDenied("Login failed".to_owned()), "user name or password"),
        (Failure::AccessDenied("Not monitor user".to_owned()), "denied access: Not monitor user"),
        (Failure::Unreachable { node: node.to_owned(), reason: "UnknownIssuer".to_owned() }, "unknown CA"),
        (Failure::Refused { status: 500, reason: "broken".to_owned() }, "broken (HTTP 500)"),
    ] {
        let summary = diagnose_failure(&cli.connection, &failure).summary;
        assert!(summary.contains(node) && summary.contains(expected), "{summary}");
    }
}
