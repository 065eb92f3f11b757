//! The differences between a definitions file and the cluster.

use crate::preview::{Preview, SettingChange};

objects! {
    /// What applying definitions would change, or has changed. It contains no secrets.
    pub struct DefinitionsDiff {
        /// Number of objects that differ.
        pub difference_count: u64,
        /// Number of differences that cannot be applied.
        pub conflict_count: u64,
        /// The first 1,000 differences: conflicts, then deletions, changes and new objects.
        pub differences: Vec<Difference>,
        /// Whether applying needs `force`, because it removes data or a safeguard, deletes a queue that has consumers or
        /// replaces a password.
        pub needs_force: bool,
        /// The effect on queues, and all warnings.
        pub preview: Preview,
    }

    /// An object that differs between the definitions and the cluster.
    pub struct Difference {
        /// `create`, `change` or `delete`.
        pub action: String,
        /// `user`, `vhost`, `permission`, `topic permission`, `limits`, `global parameter`, `policy`, `operator policy`,
        /// `exchange`, `queue`, `binding`, or a parameter's component.
        pub kind: String,
        /// The object's virtual host, if it is in one.
        pub vhost?: String,
        /// The object's name. For a permission it is the user, and for a binding the destination.
        pub name: String,
        /// A phrase that identifies the object, such as `queue 'jobs' in vhost '/'`.
        pub description: String,
        /// The fields and arguments that differ. A value that may be secret is `<hidden>` or `<changed>`.
        pub fields: Vec<SettingChange>,
        /// Why the difference cannot be applied.
        pub conflict?: String,
    }
}
