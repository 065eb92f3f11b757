//! The names and networks of this machine, which decide whether a client or a web page is close to it.

use std::fs::File;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ipnet::{IpNet, Ipv4Net};

/// How long the names and routes are cached. A running container can be attached to another network.
const CACHE_LIFETIME: Duration = Duration::from_secs(2);
/// Maximum size that is read of the hosts file and of each routing table.
const FILE_MAX_BYTES: u64 = 1 << 20;
/// The names that distributions give to the loopback address.
const LOOPBACK_NAMES: [&str; 4] = ["localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"];
/// `RTF_GATEWAY` and `RTF_REJECT`, the flags of routes that do not lead to an attached network.
const NOT_ATTACHED: u32 = 0x2 | 0x200;
/// The shortest prefixes of an attached network. A tunnel routes larger ranges without a gateway.
const IPV4_PREFIX_MIN: u8 = 8;
const IPV6_PREFIX_MIN: u8 = 32;
/// RFC 6598's range, from which some Kubernetes networks assign the addresses of pods.
const SHARED_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);

/// Whether an address is this machine's, private, or in a network that this machine is directly attached to.
#[must_use]
pub fn is_nearby(address: IpAddr) -> bool {
    let address = address.to_canonical();
    is_private(address)
        || !address.is_unspecified() && (Machine::current().is_attached(address) || is_own_address(address))
}

/// Whether an address belongs to this machine.
#[must_use]
pub fn is_own_address(address: IpAddr) -> bool {
    // Connecting a UDP socket sends nothing. The kernel chooses the destination as the source only if it is its own.
    let any =
        if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((address, 9))?;
        socket.local_addr()
    };
    address.is_loopback() || address.is_unspecified() || source().is_ok_and(|source| source.ip() == address)
}

/// Whether a name is `localhost` or this machine's. DNS is not asked, because any site can point its name here.
#[must_use]
pub fn is_own_name(name: &str) -> bool {
    is_loopback_name(name)
        || Machine::current().names.iter().any(|own| own.eq_ignore_ascii_case(name.trim_end_matches('.')))
}

/// Whether a name stands for the loopback address on every machine (RFC 6761).
pub(crate) fn is_loopback_name(name: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    LOOPBACK_NAMES.contains(&name.as_str()) || name.ends_with(".localhost")
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            v4.is_loopback() || v4.is_private() || v4.is_link_local() || SHARED_RANGE.contains(&v4)
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

struct Machine {
    names: Vec<String>,
    routes: Vec<Route>,
}

struct Route {
    network: IpNet,
    flags: u32,
}

impl Machine {
    fn current() -> Arc<Self> {
        static CACHE: Mutex<Option<(Instant, Arc<Machine>)>> = Mutex::new(None);
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        cache.take_if(|(read_at, _)| read_at.elapsed() >= CACHE_LIFETIME);
        let (_, machine) = cache.get_or_insert_with(|| {
            let [hosts, ipv4, ipv6] = ["/etc/hosts", "/proc/net/route", "/proc/net/ipv6_route"].map(read);
            (Instant::now(), Arc::new(Self::parse(&crate::host_name(), &hosts, &ipv4, &ipv6)))
        });
        Arc::clone(machine)
    }

    fn parse(host_name: &str, hosts: &str, ipv4_routes: &str, ipv6_routes: &str) -> Self {
        let short = host_name.split('.').next().unwrap_or_default();
        let listed = hosts
            .lines()
            .flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace().skip(1));
        let qualified = listed.filter(|name| name.split_once('.').is_some_and(|(first, _)| first == short));
        let routes =
            ipv4_routes.lines().filter_map(Route::ipv4).chain(ipv6_routes.lines().filter_map(Route::ipv6));
        Self {
            names: [host_name, short].into_iter().chain(qualified).map(str::to_owned).collect(),
            routes: routes.collect(),
        }
    }

    fn is_attached(&self, address: IpAddr) -> bool {
        let matching = self.routes.iter().filter(|route| route.network.contains(&address));
        let prefix_min = if address.is_ipv4() { IPV4_PREFIX_MIN } else { IPV6_PREFIX_MIN };
        matching
            .max_by_key(|route| route.network.prefix_len())
            .is_some_and(|route| route.flags & NOT_ATTACHED == 0 && route.network.prefix_len() >= prefix_min)
    }
}

impl Route {
    fn ipv4(line: &str) -> Option<Self> {
        let field = |index| u32::from_str_radix(line.split_whitespace().nth(index)?, 16).ok();
        let address = |index| Some(IpAddr::from(field(index)?.to_ne_bytes()));
        Some(Self { network: IpNet::with_netmask(address(1)?, address(7)?).ok()?, flags: field(3)? })
    }

    fn ipv6(line: &str) -> Option<Self> {
        let field = |index| u128::from_str_radix(line.split_whitespace().nth(index)?, 16).ok();
        let network = IpNet::new(Ipv6Addr::from_bits(field(0)?).into(), field(1)?.try_into().ok()?).ok()?;
        Some(Self { network, flags: field(8)?.try_into().ok()? })
    }
}

/// An unreadable file counts as empty, which admits fewer clients.
fn read(path: &str) -> String {
    let mut bytes = Vec::new();
    let _unreadable = File::open(path).and_then(|file| file.take(FILE_MAX_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_attached_if_its_best_route_is_a_subnet_without_a_gateway() {
        let route = |network: [u8; 4], prefix: u32, flags: u32| {
            let mask = u32::from_ne_bytes((u32::MAX << (32 - prefix)).to_be_bytes());
            format!(
                "eth0\t{:08X}\t00000000\t{flags:04X}\t0\t0\t0\t{mask:08X}\t0\t0\t0\n",
                u32::from_ne_bytes(network)
            )
        };
        let ipv4 =
            [route([128, 0, 0, 0], 1, 1), route([192, 0, 2, 0], 24, 1), route([192, 0, 2, 128], 25, 3)];
        let zero = "0".repeat(32);
        let ipv6 = format!(
            "20010db8000000010000000000000000 40 {zero} 00 {zero} 00000100 00000001 00000000 00000001 eth0\n\
             {zero} 00 {zero} 00 {zero} 00000400 00000001 00000000 00000001 tun0"
        );
        let machine = Machine::parse("a", "", &format!("Iface\tDestination\n{}", ipv4.concat()), &ipv6);
        for (address, is_attached) in [
            ("192.0.2.7", true),
            ("192.0.2.129", false),
            ("203.0.113.9", false),
            ("0.0.0.0", false),
            ("2001:db8:0:1::7", true),
            ("2001:db8:0:2::7", false),
        ] {
            assert_eq!(machine.is_attached(address.parse().unwrap()), is_attached, "{address}");
        }
    }

    #[test]
    fn only_the_hosts_file_qualifies_the_host_name() {
        let hosts = "127.0.1.1 mq.corp.example mq # mq.old.example\n127.0.0.1 news.example";
        assert_eq!(Machine::parse("mq", hosts, "", "").names, ["mq", "mq", "mq.corp.example"]);
    }
}
