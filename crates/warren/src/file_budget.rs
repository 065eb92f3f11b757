//! Divides the process's open file limit among its components. Anyone can open connections on any port, but
//! the store must always be able to open a file, or the node has to stop.

/// The open file limit below which the node logs a warning at startup.
pub(crate) const RECOMMENDED_FILE_LIMIT: u64 = 65_536;

/// The maximum number of open files for each component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// RocksDB's open files. The same number is reserved for the log, outgoing peer connections and the runtime.
    pub(crate) store: u64,
    /// Connections on the cluster port.
    pub(crate) cluster: u64,
    /// Connections to the HTTP API, across its listeners.
    pub(crate) http: u64,
    /// Connections to the metrics listeners.
    pub(crate) metrics: u64,
    /// Client connections, across all protocols.
    pub(crate) clients: u64,
}

/// Divides an open file limit among the components. If the limit is below a few hundred files, their minimums
/// add up to more than the limit.
pub(crate) fn divide(files: u64) -> FileBudget {
    let store = (files / 8).clamp(56, 512);
    let reserved = 2 * store;
    let cluster = (files / 16).clamp(48, 2048);
    let http = (files / 32).clamp(16, 512);
    let metrics = (files / 64).clamp(8, 64);
    let clients = files.saturating_sub(reserved + cluster + http + metrics).max(16);
    FileBudget { store, cluster, http, metrics, clients }
}

/// Tries to raise the soft open file limit to the hard limit, and returns the effective limit.
pub(crate) fn raise_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_does_not_exceed_the_limit() {
        for files in [256, 300, 1000, 1024, 4096, 20_000, 65_536, 1_048_576] {
            let FileBudget { store, cluster, http, metrics, clients } = divide(files);
            assert!(2 * store + cluster + http + metrics + clients <= files, "{files}: {:?}", divide(files));
            assert!(clients >= files / 5, "{files}: {:?}", divide(files));
        }
    }

    #[test]
    fn the_recommended_limit_allows_the_default_maximums() {
        let FileBudget { store, cluster, http, .. } = divide(65_536);
        assert_eq!((store, cluster, http), (512, 2048, 512));
    }
}
