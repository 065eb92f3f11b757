//! Makes segments durable. One `syncfs` is much faster than a sync of each file, but it reports failed writes only
//! since Linux 5.8, and reliably only those that happen while its descriptor is open.

use std::fs::File;
use std::sync::LazyLock;

use super::files::{Segment, SegmentDirectory};
use crate::{StoreError, simulated};

/// The number of segments up to which each file is synced by itself.
const SEPARATE_SYNCS_MAX: usize = 8;

static SYNCFS_REPORTS_ERRORS: LazyLock<bool> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|release| syncfs_reports_errors(&release))
});

fn syncfs_reports_errors(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse::<u32>().ok());
    (numbers.next(), numbers.next()) >= (Some(5), Some(8))
}

/// Syncs the segments that are written after its creation.
#[derive(Debug)]
pub(crate) struct SegmentSync {
    /// A directory on the segments' file system, if `syncfs` may be used.
    file_system: Option<File>,
}

impl SegmentSync {
    pub(crate) fn begin(directory: &SegmentDirectory) -> Self {
        // The shard's directory does not exist before its first segment.
        let open = || File::open(directory.path.ancestors().find(|path| path.exists())?).ok();
        Self { file_system: if *SYNCFS_REPORTS_ERRORS { open() } else { None } }
    }

    pub(crate) fn finish(&self, segments: &[&Segment]) -> Result<(), StoreError> {
        if simulated::is_on() {
            return Ok(());
        }
        let failed = StoreError::io("sync the streams' segments");
        let mut separate = segments.len();
        if let Some(file_system) = self.file_system.as_ref().filter(|_| separate > SEPARATE_SYNCS_MAX) {
            rustix::fs::syncfs(file_system).map_err(|error| failed(error.into()))?;
            // Some kernels ignore an error of the file system's own commit, which the sync of any file reports.
            separate = 1;
        }
        segments.iter().take(separate).try_for_each(|segment| segment.sync()).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncfs_is_trusted_from_linux_5_8() {
        for release in ["5.8.0", "5.15.0-91-generic\n", "6.1-rc1", "10.0.1"] {
            assert!(syncfs_reports_errors(release), "{release}");
        }
        for release in ["5.7.19", "4.18.0-553.el8_10.x86_64", "5", "unknown", ""] {
            assert!(!syncfs_reports_errors(release), "{release}");
        }
    }
}
