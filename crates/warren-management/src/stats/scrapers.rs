//! The scrapers that `warren upgrade status` lists, because the end of the upgrade will refuse them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long an address is listed after its last scrape.
const SCRAPER_LIFETIME: Duration = Duration::from_secs(3600);
/// Maximum number of listed addresses.
const SCRAPERS_MAX: usize = 32;

/// The addresses that have recently read metrics with names without a login.
#[derive(Default)]
pub(crate) struct AnonymousScrapers(Mutex<BTreeMap<IpAddr, Instant>>);

impl AnonymousScrapers {
    pub(crate) fn add(&self, address: IpAddr, now: Instant) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|_, at| now.duration_since(*at) < SCRAPER_LIFETIME);
        if seen.len() < SCRAPERS_MAX || seen.contains_key(&address) {
            seen.insert(address, now);
        }
    }

    pub(crate) fn list(&self) -> Vec<String> {
        let seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = seen.iter().filter(|(_, at)| at.elapsed() < SCRAPER_LIFETIME);
        recent.map(|(address, _)| address.to_string()).collect()
    }
}
