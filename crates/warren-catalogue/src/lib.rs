//! The catalogue: the cluster's metadata, and the routing, permission checks and placement that are
//! computed from it.
//!
//! A [`Catalogue`] is a deterministic state machine: every node applies the same [`Command`]s in
//! the same order and reaches the same state. It uses no clock, no randomness and nothing else that
//! differs between nodes. Reads are in-memory lookups.
//!
//! [`Command`]: warren_proto::catalogue::Command

mod access;
mod access_changes;
mod alteration;
mod apply;
mod arguments;
pub mod backtracking;
mod binding_key;
mod copies;
mod declarers;
mod deduplication;
mod definition_digest;
mod deleted;
mod desired;
mod digest;
mod draft;
mod effective_policy;
mod equivalence;
mod event_exchange;
mod explanation;
mod feature;
mod frozen;
mod groups;
mod invariant;
mod kinds;
mod last_backup;
mod legacy;
mod lookup;
pub mod mqtt_sessions;
mod names;
mod new_shards;
mod paged_map;
mod password;
pub mod pcre;
mod permissions;
mod placement;
pub mod planner;
mod policy;
mod policy_changes;
mod policy_keys;
mod policy_reach;
mod precondition;
pub mod preview;
mod queue_names;
pub mod quota;
mod reads;
mod redeclaration;
mod restore;
mod role;
pub mod routing;
mod setting_values;
mod settings;
mod settings_changes;
mod shard_choice;
mod snapshot;
mod source;
mod state;
mod topic_access;
mod topology;

pub use access::{Access, Pattern, Resource};
pub use alteration::{Alteration, Backlog, OLD_DECLARATIONS_MAX, check_backlog, depends_on_backlog};
pub use apply::{AWAITS_BACKLOG, policy_commands};
pub use arguments::{is_stream, parse_max_age_ms, term as erlang_term, validate_queue_arguments};
pub use copies::{COPIES_MAX, CopyRequest};
pub use deduplication::store_default_scope;
pub use desired::desired_arguments;
pub use draft::Draft;
pub use equivalence::{
    DeclaredQueue, adopt_equal_max_age, check_exchange_equivalence, check_exclusive_access,
    check_queue_equivalence,
};
pub use event_exchange::{EVENT_EXCHANGE, event_exchange};
pub use explanation::{ExplainedSetting, Explanation, IgnoredSetting, SettingSource, SourcedValue};
pub use feature::{Awaiting, Feature, LOG_FORMAT, UPGRADE_HOLD};
pub use frozen::FrozenCatalogue;
pub use kinds::{
    QueueKind, adapt_to_default_type, check_consumer_arguments, check_new_queue, consumer_priority,
    default_type,
};
pub use names::{
    check_exchange_deletable, check_exchange_name, check_not_default_exchange, check_queue_name,
    history_exchange, holding_exchange, is_hidden, is_internal, no_exchange, no_queue, owning_exchange,
};
pub use new_shards::SHARD_COUNT_MAX;
pub use password::{AuthError, hash_password, is_default_password};
pub use policy::{EffectivePolicy, PolicyScope, SkipCause, SkippedPolicy, check_policy};
pub use policy_reach::has_legacy_reach;
pub use restore::{HELD_LINKS, PAIRED_NAMES, RECOVERED_VHOST, RESTORED_AS, UndeclaredQueue};
pub use role::role_refusal;
pub use setting_values::{NodeDefaults, SettingValue};
pub use settings::{queue_settings, settings_under_policy};
pub use shard_choice::ShardHealth;
pub use state::Catalogue;
pub use warren_proto::catalogue::{
    Applied, ApplyTo, BindingRecord, ClusterRecord, Destination, Duty, ExchangeKind, ExchangeRecord, Hashing,
    NodeRecord, NodeState, OldPassword, ParameterRecord, PermissionRecord, PolicyReach, PolicyRecord,
    Precondition, ShardRecord, TopicPermissionRecord, UserLimits, UserRecord, VhostLimits, VhostMetadata,
};
