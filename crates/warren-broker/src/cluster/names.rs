//! The names by which clients, links and metrics know the cluster. A primary stores its names in the catalogue, so that
//! its standby has the same ones before and after a promotion.

use serde::{Deserialize, Serialize};
use warren_catalogue::{Catalogue, PAIRED_NAMES};
use warren_config::DEFAULT_CLUSTER_NAME;
use warren_proto::catalogue::{Command, ParameterRecord};

/// A cluster's names, unless the `cluster_name` parameter overrides them.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Names {
    /// The id of the cluster whose names these are.
    cluster: u64,
    /// The name for other brokers, which is unique by default.
    pub(super) identity: String,
    /// The name in the HTTP API and in metrics.
    pub(super) name: String,
}

impl Names {
    /// Returns this cluster's own names. `configured` is the node's `cluster_name` setting.
    pub(super) fn own(catalogue: &Catalogue, configured: Option<&str>) -> Option<Self> {
        let cluster = catalogue.cluster()?;
        // Federation names its upstream queues after the identity, so a name that was configured only after the
        // cluster formed must not change it.
        let identity = match cluster.name.as_str() {
            DEFAULT_CLUSTER_NAME => format!("{}-{:016x}", cluster.name, cluster.id),
            formed_as => formed_as.to_owned(),
        };
        Some(Self { cluster: cluster.id, identity, name: configured.unwrap_or(&cluster.name).to_owned() })
    }

    /// Returns the names of the pair's first primary, which may be this cluster.
    pub(super) fn effective(catalogue: &Catalogue, configured: Option<&str>) -> Option<Self> {
        let own = Self::own(catalogue, configured)?;
        Some(Self::stored(catalogue).filter(|stored| stored.cluster != own.cluster).unwrap_or(own))
    }

    /// Returns the command that stores the effective names, unless they are stored.
    pub(super) fn update(catalogue: &Catalogue, configured: Option<&str>) -> Option<Command> {
        let stored = Self::stored(catalogue);
        let names = Self::effective(catalogue, configured).filter(|names| Some(names) != stored.as_ref())?;
        Some(Command::SetParameter(ParameterRecord {
            vhost: None,
            component: String::new(),
            name: PAIRED_NAMES.to_owned(),
            value: serde_json::to_string(&names).ok()?,
        }))
    }

    fn stored(catalogue: &Catalogue) -> Option<Self> {
        serde_json::from_str(catalogue.global_parameter(PAIRED_NAMES)?).ok()
    }
}

/// Returns the name that an operator has set, which overrides both names.
pub(super) fn given(catalogue: &Catalogue) -> Option<String> {
    catalogue.global_parameter("cluster_name").map(|json| json.trim_matches('"').to_owned())
}
