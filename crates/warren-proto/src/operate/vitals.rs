//! Statistics of a node's process and host, for listings and metrics.

use crate::generated::operate::Vitals as Wire;

/// Statistics of a node's process and host; 0 where the system does not report a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The process's number.
    pub process_id: u32,
    /// Milliseconds since the node started.
    pub uptime_ms: u64,
    /// Memory in use, in bytes.
    pub resident_bytes: u64,
    /// Memory that the machine, or the control group, has.
    pub memory_bytes: u64,
    /// Memory usage at which publishers are blocked.
    pub memory_limit: u64,
    /// Open files and sockets.
    pub open_files: u64,
    /// The limit on open files and sockets.
    pub open_files_max: u64,
    /// Processors.
    pub processors: u32,
    /// Free bytes on the disk of the data directory.
    pub disk_free: u64,
    /// Free disk space at which publishers are blocked, in bytes.
    pub disk_limit: u64,
    /// Client connections.
    pub connections: u64,
}

impl Vitals {
    pub(super) fn to_wire(self) -> Wire {
        Wire {
            process_id: self.process_id,
            uptime_ms: self.uptime_ms,
            resident_bytes: self.resident_bytes,
            memory_bytes: self.memory_bytes,
            memory_limit: self.memory_limit,
            open_files: self.open_files,
            open_files_max: self.open_files_max,
            processors: self.processors,
            disk_free: self.disk_free,
            disk_limit: self.disk_limit,
            connections: self.connections,
        }
    }

    pub(super) fn from_wire(vitals: &Wire) -> Self {
        Self {
            process_id: vitals.process_id,
            uptime_ms: vitals.uptime_ms,
            resident_bytes: vitals.resident_bytes,
            memory_bytes: vitals.memory_bytes,
            memory_limit: vitals.memory_limit,
            open_files: vitals.open_files,
            open_files_max: vitals.open_files_max,
            processors: vitals.processors,
            disk_free: vitals.disk_free,
            disk_limit: vitals.disk_limit,
            connections: vitals.connections,
        }
    }
}
