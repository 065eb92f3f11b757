//! Statistics of a node's process and host, for listings and metrics.

use super::Traffic;
use crate::convert::OmitDefault;
use crate::counters::counters;
use crate::generated::operate as wire;

/// Statistics of a node's process and host; 0 where the system does not report a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessStats {
    /// The process id.
    pub process_id: u32,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// Memory in use, in bytes.
    pub resident_bytes: u64,
    /// Total memory of the machine or the cgroup, in bytes.
    pub memory_bytes: u64,
    /// Memory usage at which publishers are blocked.
    pub memory_limit: u64,
    /// Open files and sockets.
    pub open_files: u64,
    /// The limit on open files and sockets.
    pub open_files_max: u64,
    /// Number of CPUs.
    pub processors: u32,
    /// Free bytes on the disk of the data directory.
    pub disk_free: u64,
    /// Free disk space at which publishers are blocked, in bytes.
    pub disk_limit: u64,
    /// Number of client connections.
    pub connections: u64,
    /// Disk activity since the process started.
    pub disk: DiskCounts,
    /// The traffic of the node's clients since it started.
    pub traffic: Traffic,
}

counters! {
    /// A node's disk activity.
    DiskCounts in wire {
        /// Reads from files, including those that the page cache served.
        reads,
        /// Bytes read from the disk.
        read_bytes,
        /// Bytes written to the disk.
        written_bytes,
        /// Writes to the log, each of which is synced.
        syncs,
        /// The total duration of those writes and syncs, in microseconds.
        sync_us,
    }
}

wire_structs! {
    ProcessStats <=> wire::ProcessStats {
        process_id, uptime_ms, resident_bytes, memory_bytes, memory_limit, open_files, open_files_max,
        processors, disk_free, disk_limit, connections, disk via OmitDefault, traffic via OmitDefault
    }
}
