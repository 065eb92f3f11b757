//! Message groups and related features.

use crate::{Catalogue, GROUPS_FORMAT};

impl Catalogue {
    /// Returns whether every member that has started supports [`GROUPS_FORMAT`].
    #[must_use]
    pub fn supports_groups(&self) -> bool {
        // A member that has not started yet has not reported its format.
        let mut formats =
            self.nodes().filter(|node| node.incarnation > 0).map(|node| node.log_format).peekable();
        formats.peek().is_some() && formats.all(|format| format >= GROUPS_FORMAT)
    }
}
