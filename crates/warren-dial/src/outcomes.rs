//! How a name's addresses responded to earlier attempts. It decides the order of the next attempts, and which failure
//! stands for the whole name.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes {
    /// The addresses that did not respond while a later one did.
    silent: BTreeSet<SocketAddr>,
    /// The address of the last connection.
    connected: Option<SocketAddr>,
    /// Whether an attempt has failed since the last connection.
    has_failed: bool,
}

impl Outcomes {
    /// Orders the addresses: as the resolver did, but with alternating families (RFC 8305 §4) and silent ones last.
    pub(crate) fn order(&self, addresses: &[SocketAddr]) -> Vec<SocketAddr> {
        let first_is_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
        let (mut first_family, mut second_family) = (0, 0);
        let mut ordered = addresses.to_vec();
        let mut seen = BTreeSet::new();
        ordered.retain(|address| seen.insert(*address));
        let rank = |address: SocketAddr| {
            let is_second = address.is_ipv6() != first_is_v6;
            let count = if is_second { &mut second_family } else { &mut first_family };
            *count += 1;
            (self.silent.contains(&address), *count, is_second, address)
        };
        let ranked: BTreeSet<(bool, usize, bool, SocketAddr)> = ordered.into_iter().map(rank).collect();
        ranked.into_iter().map(|(.., address)| address).collect()
    }

    /// Returns the address at which the server was running when it was last dialed.
    pub(crate) fn running_at(&self) -> Option<SocketAddr> {
        self.connected.filter(|_| !self.has_failed)
    }

    pub(crate) fn on_connected(&mut self, address: SocketAddr, silent: Vec<SocketAddr>) {
        self.silent.extend(silent);
        self.silent.remove(&address);
        (self.connected, self.has_failed) = (Some(address), false);
    }

    /// Records that no attempt succeeded, and returns the failure that says most about the server.
    pub(crate) fn on_failed(&mut self, failures: Vec<(SocketAddr, io::Error)>) -> Option<io::Error> {
        self.has_failed = true;
        let weight = |(address, error): &(SocketAddr, io::Error)| match error.kind() {
            _ if Some(*address) == self.connected => 3,
            // The server may be running behind this address, so a refusal at another one proves nothing.
            ErrorKind::TimedOut | ErrorKind::HostUnreachable => 2,
            ErrorKind::ConnectionRefused => 1,
            // Usually, this host does not have the address family.
            _ => 0,
        };
        failures.into_iter().max_by_key(weight).map(|(_, error)| error)
    }

    /// Forgets the addresses that the name no longer has.
    pub(crate) fn retain(&mut self, addresses: &[SocketAddr]) {
        self.silent.retain(|address| addresses.contains(address));
        self.connected.take_if(|address| !addresses.contains(address));
    }
}
