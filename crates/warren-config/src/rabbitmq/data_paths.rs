//! Reads the variables that place RabbitMQ's data. `data_dir` derives Warren's data directory from them.

use std::path::PathBuf;

use super::translation::Translation;
use crate::origin::ConfigError;

/// Where RabbitMQ's configuration places its data.
#[derive(Debug, Default)]
pub(crate) struct DataPaths {
    /// `RABBITMQ_MNESIA_BASE`, which holds a directory for each node.
    pub(crate) base: Option<PathBuf>,
    /// `RABBITMQ_MNESIA_DIR`, the node's own directory.
    pub(crate) directory: Option<PathBuf>,
    /// `RABBITMQ_QUORUM_DIR` and `RABBITMQ_STREAM_DIR`.
    pub(crate) queue_directories: Vec<PathBuf>,
    /// The name that the RabbitMQ node would have.
    pub(crate) node_name: String,
    /// Whether the node reads RabbitMQ's files, as it does in the image.
    pub(crate) replaces_rabbitmq: bool,
    /// A variable whose value is unknown. It stops only a new node without `data_dir`.
    pub(crate) error: Option<ConfigError>,
}

impl DataPaths {
    pub(super) fn read(translation: &mut Translation, replaces_rabbitmq: bool, host_name: &str) -> Self {
        let value = |name: &str| translation.variables.get(name).map(|entry| entry.value.clone());
        let path = |name: &str| value(name).map(PathBuf::from);
        let name = value("RABBITMQ_NODENAME").unwrap_or_else(|| "rabbit".to_owned());
        let short_host = host_name.split('.').next().unwrap_or(host_name);
        Self {
            base: path("RABBITMQ_MNESIA_BASE"),
            directory: path("RABBITMQ_MNESIA_DIR"),
            queue_directories: ["RABBITMQ_QUORUM_DIR", "RABBITMQ_STREAM_DIR"]
                .into_iter()
                .filter_map(path)
                .collect(),
            node_name: if name.contains('@') { name } else { format!("{name}@{short_host}") },
            replaces_rabbitmq,
            error: translation.data_path_error.take(),
        }
    }
}
