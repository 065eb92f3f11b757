//! The settings for forming and securing a cluster.

use super::{Setting, list, scalar, switch};

pub(super) const CLUSTER: &[Setting] = &[
    scalar("cluster_name", "NAME")
        .help("Name of the cluster, unless the global parameter cluster_name is set"),
    scalar("cluster_listen", "ADDR:PORT").default("[::]:25672").help(
        "Listen address for traffic between nodes. A new node opens it beyond loopback only with a \
         cluster secret, certificates or cluster_insecure",
    ),
    scalar("cluster_advertise", "HOST:PORT").computed_default().help(
        "Address at which other nodes reach this node [default: cluster_listen, with the host name in \
         place of a wildcard address]",
    ),
    list("seeds", "HOST:PORT").help(
        "Cluster addresses of all initial members, which may include this node. If empty, the node \
         forms a single-node cluster",
    ),
    scalar("seeds_dns", "HOST:PORT").help(
        "DNS name that resolves to the seeds. A new node waits until the name resolves to at least \
         'expect' addresses",
    ),
    scalar("expect", "N").computed_default().help(
        "Minimum number of nodes that form a new cluster; must be more than half of the seeds [default: \
         the number of seeds, or 1]",
    ),
    scalar("bootstrap_wait_ms", "MS").computed_default().help(
        "How long a node with an empty data directory waits to be contacted by an existing cluster \
         before it forms a new one; 0 disables the check [default: 2500, or 0 without any cluster \
         setting]",
    ),
    switch("standby", false).optional_value().help(
        "Hold a new cluster, so that it refuses clients until `warren standby start` pairs it. It has no \
         effect once the cluster has formed, so it can stay set after a promotion",
    ),
    scalar("kubernetes_statefulset", "NAME").help(
        "StatefulSet of this node's pod. The node then discovers its seeds and zone through the \
         Kubernetes API, and leaves the cluster before a scale-down removes its pod",
    ),
    scalar("zone", "NAME")
        .help("Availability zone or rack of this node. The replicas of a shard are spread across zones"),
    scalar("shards", "N")
        .default("16")
        .help("Number of shards in a new cluster (1 to 1024). `warren shards grow` adds more later"),
    scalar("replication_factor", "N").default("3").help(
        "Number of replicas of each shard in a new cluster (1 to 9), limited by the number of nodes. \
         `warren shards replicas` changes it later",
    ),
    scalar("repair_delay_s", "SECONDS").default("900").help(
        "Time after which the replicas of an unreachable node are rebuilt on the other nodes; 0 turns \
         that off. Use the same value on all nodes",
    ),
    scalar("cluster_secret", "SECRET").secret().help(
        "Shared secret that authenticates the nodes to each other, at least 16 bytes. Prefer \
         cluster_secret_file",
    ),
    scalar("cluster_secret_file", "FILE").help(
        "File that holds the cluster secret, reloaded every few seconds. To rotate the secret, add the \
         new one on a line above the old one on each node in turn, then remove the old one",
    ),
    scalar("cluster_tls_cert", "FILE").help(
        "This node's certificate (PEM), as an alternative to a cluster secret. Its CA should issue \
         certificates to this cluster's nodes only",
    ),
    scalar("cluster_tls_key", "FILE").help("Private key of cluster_tls_cert (PEM)"),
    scalar("cluster_tls_ca", "FILE").help(
        "CA certificate for verifying other nodes (PEM). A node's certificate must also name a seed, a \
         member or a host that `warren nodes admit` has admitted, unless cluster_tls_names is set",
    ),
    list("cluster_tls_names", "HOST").help(
        "Allowed host names in node certificates, instead of the seeds and members; each must contain at \
         least one. Required if the same CA issues client certificates (tls_ca)",
    ),
    switch("cluster_encrypt", true).help(
        "Encrypt traffic between nodes. If false on all nodes, they authenticate each other but send \
         plain text",
    ),
    switch("cluster_insecure", false).help(
        "Open the cluster port to any host, without a secret or certificates. If all nodes have this \
         setting, the cluster generates no secret",
    ),
];
