//! Reads statistics about this process from the operating system. Unavailable values are reported as 0, so
//! that they never cause a listing to fail.

use std::fs;
use std::time::Instant;

use warren_api::calls::{DiskCounts, ProcessStats};
use warren_store::{StoreMetrics, simulation};

/// The node's resource limits and its latest free disk space measurement, for listings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resources {
    /// The memory usage above which the memory alarm is raised, in bytes.
    pub memory_limit: u64,
    /// Free bytes on the disk of the data directory.
    pub disk_free: u64,
    /// The free disk space below which the disk alarm is raised, in bytes.
    pub disk_limit: u64,
}

/// Collects the process statistics. `resources` supplies the alarm limits and the free disk space.
pub(crate) fn process_stats(started: Instant, resources: Resources, connections: usize) -> ProcessStats {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    ProcessStats {
        process_id: std::process::id(),
        uptime_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        resident_bytes: resident_bytes(&status),
        memory_limit: resources.memory_limit,
        open_files: fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64),
        open_files_max: first_number(&limits, "Max open files"),
        processors: u32::try_from(processors).unwrap_or(u32::MAX),
        disk_free: resources.disk_free,
        disk_limit: resources.disk_limit,
        connections: connections as u64,
        ..ProcessStats::default()
    }
}

/// Combines the kernel's I/O accounting with the log's counters.
pub(crate) fn disk_counts(log: &StoreMetrics) -> DiskCounts {
    let io = read("/proc/self/io");
    DiskCounts {
        reads: first_number(&io, "syscr:"),
        read_bytes: first_number(&io, "read_bytes:"),
        // Some kernels have no I/O accounting.
        written_bytes: first_number(&io, "write_bytes:").max(log.log_bytes),
        syncs: log.log_syncs,
        sync_us: log.log_sync_us,
    }
}

fn first_number(text: &str, field: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Parses the resident set size, in bytes, from the contents of `/proc/.../status`.
pub(crate) fn resident_bytes(status: &str) -> u64 {
    first_number(status, "VmRSS:").saturating_mul(1024)
}

/// Returns the memory usage that the alarm compares with its limit.
pub(crate) fn memory_used() -> u64 {
    if simulation::is_on() { simulation::memory_used() } else { resident_bytes(&read("/proc/self/status")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_files_by_field() {
        assert_eq!(resident_bytes("VmPeak:\t 9 kB\nVmRSS:\t  12 kB\n"), 12 * 1024);
        assert_eq!(resident_bytes(""), 0);
        assert_eq!(
            first_number("Max open files            1024                 4096     files\n", "Max open files"),
            1024
        );
        assert_eq!(
            first_number("Max open files            unlimited  unlimited  files\n", "Max open files"),
            0
        );
    }
}
