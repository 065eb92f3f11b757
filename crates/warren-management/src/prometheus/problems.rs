//! The list of problems as metrics. It has no names of objects, because the page may be public.

use warren_api::problems::kinds;

use super::Page;
use crate::stats::Problems;

pub(super) async fn write(page: &mut Page, problems: &Problems) {
    let findings = problems.for_scrape().await;
    let rows = kinds::ALL.iter().map(|kind| {
        (format!("kind=\"{}\",severity=\"{}\"", kind.name, kind.severity.as_str()), findings.count(kind))
    });
    page.rows("warren_problems", "Objects in the whole cluster that have each kind of problem.", rows);
}
