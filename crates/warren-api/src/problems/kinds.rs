//! The table of all kinds of problems, in the order in which they are reported.
//!
//! A remedy must be safe to follow literally. A step that can lose messages comes last, after its condition.

/// How much a problem affects clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Some clients cannot be served.
    Failing,
    /// Redundancy is reduced, or some work has stopped.
    Degraded,
    /// The cluster is healthy, but an operator should check.
    Warning,
}

impl Severity {
    /// The severity's name in the API and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Degraded => "degraded",
            Self::Warning => "warning",
        }
    }
}

/// A kind of problem.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The kind's name in the API and in metrics.
    pub name: &'static str,
    /// The severity of every problem of this kind.
    pub severity: Severity,
    /// A short phrase, in which `{}` stands for a node.
    pub(super) title: &'static str,
    /// A sentence, in which `{}` stands for the findings' subjects.
    pub(super) summary: &'static str,
    /// The remedy, unless a finding has its own.
    pub(super) remedy: &'static str,
    /// Whether the subjects are visible without the `monitoring` tag.
    pub(super) is_for_vhost_users: bool,
    pub(super) is_in_progress: bool,
}

impl Kind {
    const fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    const fn remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    const fn for_vhost_users(self) -> Self {
        Self { is_for_vhost_users: true, ..self }
    }

    const fn in_progress(self) -> Self {
        Self { is_in_progress: true, ..self }
    }
}

const fn failing(name: &'static str, title: &'static str) -> Kind {
    Kind { severity: Severity::Failing, ..warning(name, title) }
}

const fn degraded(name: &'static str, title: &'static str) -> Kind {
    Kind { severity: Severity::Degraded, ..warning(name, title) }
}

const fn warning(name: &'static str, title: &'static str) -> Kind {
    let severity = Severity::Warning;
    Kind {
        name,
        severity,
        title,
        summary: "{}",
        remedy: "",
        is_for_vhost_users: false,
        is_in_progress: false,
    }
}

/// Looks up a kind. A name that only a newer node knows gives [`OTHER`].
pub(super) fn named(name: &str) -> &'static Kind {
    ALL.iter().copied().find(|kind| kind.name == name).unwrap_or(OTHER)
}

macro_rules! kinds {
    ($($constant:ident = $kind:expr;)*) => {
        $(
            /// A kind of problem, which `docs/reference/problems.md` describes.
            pub const $constant: &Kind = &$kind;
        )*
        /// All kinds, the most severe first.
        pub const ALL: &[&Kind] = &[$($constant),*];
    };
}

// The rows without a remedy are mostly a node's health issues, whose texts the broker writes.
kinds! {
    MAJORITY_LOST = failing("majority_lost", "the majority is lost")
        .summary("A majority of the replicas is down or unreachable in these Raft groups: {}")
        .remedy("Start the missing nodes with their data directories, or fix the network. Run `warren doctor` on \
            them too, because they may still have a majority. Only if their disks are permanently lost, \
            run `warren shards recover SHARD --dry-run` for each shard, and follow \"A shard without a majority\" in \
            docs/recovery/runbook.md. If the metadata group is listed, follow \"A lost majority\" there instead");
    SPLIT_CLUSTER = failing("split_cluster", "the cluster is split in two");
    LEADERLESS_SHARDS = failing("leaderless_shards", "shards have no leader: their queues are unavailable")
        .summary("Shards have no leader and are unavailable: {}")
        .remedy("An election takes a few seconds. If this lasts longer, start the missing nodes: a majority of \
            each shard's replicas must be running and sound");
    UNAVAILABLE_QUEUES = failing("unavailable_queues", "queues are unavailable")
        .summary("Queues are unavailable: {}")
        .remedy("They return when their shards have a leader")
        .for_vhost_users();
    PUBLISHERS_BLOCKED = failing("publishers_blocked", "publishers are blocked: {} has a resource alarm")
        .summary("Resource alarms on these nodes block publishers: {}")
        .remedy("Let consumers drain the queues, or add memory or disk space. Delete no files from a data \
            directory");
    FENCED = failing("fenced", "this cluster is fenced")
        .summary("This cluster is fenced and refuses clients, because {} was promoted")
        .remedy("Run `warren standby rejoin PRIMARY` on this cluster. It saves the unshipped messages, and makes \
            the cluster a standby");
    STANDBY_BLOCKS_PUBLISHERS = failing("standby_blocks_publishers", "publishers are blocked: the standby exceeds the maximum lag")
        .remedy("Restore the standby or its link. To continue without a standby, run `warren standby remove` on \
            the primary");
    NODE_DOWN = degraded("node_down", "{} is unreachable")
        .summary("Nodes are down or unreachable: {}")
        .remedy("Start them, or fix their network. If a node is permanently lost, add a new node, and then run \
            `warren nodes replace NODE`");
    PARTITION = degraded("partition", "{} cannot reach another node")
        .summary("The network is partitioned: {}")
        .remedy("Check that the inter-node port (25672 by default) is reachable in both directions");
    MISSING_MEMBERS = degraded("missing_members", "the StatefulSet has too few replicas");
    HALTED_SHARD = degraded("halted_shard", "{} has halted a shard");
    DIVERGED = degraded("diverged", "{} has diverged from the other nodes");
    CORRUPT_STORE = degraded("corrupt_store", "{} has a corrupt store");
    REVERTED_DISK = degraded("reverted_disk", "{} is recovering from a reverted disk")
        .in_progress();
    CLOCK_SKEW = degraded("clock_skew", "{} has a wrong clock");
    CUT_OFF = degraded("cut_off", "{} is partitioned");
    LOW_DISK = degraded("low_disk", "{} is low on disk space")
        .summary("Disk alarm: {}");
    LOW_MEMORY = degraded("low_memory", "{} is low on memory")
        .summary("Memory alarm: {}");
    MEMORY_HELD = degraded("memory_held", "{} has to block the largest holder of its memory")
        .summary("The largest holder of memory is {}")
        .remedy("Consume or purge its messages, close its connection, or give the node more memory");
    CHECKPOINT_STALLED = degraded("checkpoint_stalled", "{} has a stalled checkpoint")
        .summary("A checkpoint makes no progress, so consumed messages stay on the disk: {}")
        .remedy("Check the disk of the node's data directory. If the disk responds, restart the node, which \
            recovers from its log");
    SLOW_DISK = degraded("slow_disk", "{} has a slow disk");
    SLOW_NODE = degraded("slow_node", "{} is responding slowly");
    OTHER = degraded("other", "{} is unhealthy");
    LISTENERS_SUSPENDED = degraded("listeners_suspended", "{} has suspended its listeners")
        .summary("A node is not serving clients, because its listeners are suspended: {}")
        .remedy("After the maintenance, run `rabbitmqctl start_app` or `rabbitmq-upgrade revive` on the node's \
            host");
    NOT_READY = degraded("not_ready", "{} is not ready")
        .summary("A node is not serving clients: {}")
        .remedy("If the node has just started, wait. Otherwise fix the other problems first, and check its log");
    UNDER_REPLICATED = degraded("under_replicated", "shards have too few sound replicas")
        .summary("Shards have too few sound replicas: {}")
        .remedy("Repair the nodes that are down or unsound. Until then, do not stop, wipe or remove another node");
    REPAIR_HELD = degraded("repair_held", "too many nodes are missing for a repair")
        .summary("No replica is repaired, because an outage this large usually ends: {}")
        .remedy("Start the missing nodes, or fix their network. If a node is permanently lost, `warren nodes drain NODE` \
            rebuilds its replicas on the others");
    REPAIR_BLOCKED = degraded("repair_blocked", "the replicas of {} cannot be rebuilt")
        .summary("Replicas cannot be rebuilt on other nodes: {}")
        .remedy("Add a node or disk space, or start the missing node. The repair then continues by itself");
    REPLICATION_LAG = degraded("replication_lag", "{} is lagging")
        .summary("Replicas are lagging behind their leaders: {}")
        .remedy("If the lag does not shrink, check the disk and the network of these nodes");
    CLUSTER_HELD = degraded("cluster_held", "this cluster is held")
        .summary("This cluster is held: it refuses clients, and runs no links or expiry")
        .remedy("If it is to become a standby, run `warren standby start PRIMARY`. If it is a restore drill, \
            leave it held. Only if it is to serve clients and run its shovels, run `warren release`");
    PROMOTION = degraded("promotion", "a promotion is in progress")
        .in_progress();
    STANDBY_MISSING = degraded("standby_missing", "the former primary has not rejoined")
        .summary("This cluster has no standby: {} has not rejoined since the forced promotion")
        .remedy("Run `warren standby rejoin PRIMARY` on the former primary, which saves its unshipped messages. \
            Only if its disks are permanently lost, run `warren standby remove` on this cluster");
    PRIMARY_UNREACHABLE = degraded("primary_unreachable", "the primary is unreachable")
        .remedy("Check that it is running, and that this cluster can reach its cluster port. Only if it no longer \
            serves clients and will not return soon, run `warren standby promote --force`, which loses the \
            messages since the last cut");
    STANDBY_DISCONNECTED = degraded("standby_disconnected", "the standby is not connected")
        .remedy("Check that it is running, and that it can reach this cluster's cluster port. Only if it is \
            permanently lost and was not promoted, run `warren standby remove`");
    STANDBY_ERROR = degraded("standby_error", "replication to the standby is failing")
        .remedy("Run `warren doctor` on both clusters, and check the standby's logs");
    STANDBY_COPYING = degraded("standby_copying", "the standby has no complete copy yet")
        .summary("The standby has no complete copy yet{}")
        .remedy("Wait for the copy to finish. `warren standby status` shows its progress")
        .in_progress();
    STANDBY_LAG = degraded("standby_lag", "the standby is lagging")
        .summary("The standby is {} behind. A forced promotion would lose the messages of that period")
        .remedy("Check the link's bandwidth, the standby's disks, and the clocks of both clusters");
    BLOCKED_CONNECTIONS = degraded("blocked_connections", "publishing connections are blocked")
        .summary("Publishing connections are blocked by an alarm or by the standby's lag: {}")
        .remedy("They resume when that problem is fixed");
    VHOST_BLOCKED = degraded("vhost_blocked", "a virtual host's limit blocks its publishers")
        .summary("Publishers are blocked in virtual hosts that have reached a limit: {}")
        .remedy("Consume or purge messages, shorten the retention of streams, or raise the limit with `warren \
            limits set LIMIT VALUE -p VHOST`")
        .for_vhost_users();
    CERTIFICATE_EXPIRED = degraded("certificate_expired", "{} has an expired certificate")
        .summary("Certificates have expired, and new connections that depend on them fail: {}")
        .remedy("Replace the files before you restart any node. The node reloads them automatically, or \
            immediately on SIGHUP");
    LINK_FAILING = degraded("link_failing", "a shovel or a federation link is failing")
        .summary("Links are not forwarding messages: {}")
        .remedy("Fix the cause, and the link retries automatically. To retry at once, run `rabbitmqctl \
            restart_shovel NAME` or `rabbitmqctl restart_federation_link ID`");
    LINKS_HELD = degraded("links_held", "links are held since a restore")
        .summary("Links to other brokers are held since this cluster was restored: {}")
        .remedy("If this is a copy and the original cluster still runs, leave them held, because they would take \
            its messages. If this cluster replaces the original one, run `warren release`");
    HELD_GROUPS = degraded("held_groups", "message groups are held")
        .summary("Message groups are held after a failure: {}")
        .remedy("List them with `warren groups list QUEUE --state held`. After fixing the cause, return any dead \
            letters with `warren move DEAD_LETTER_QUEUE --to-origin`, and then run `warren groups resume \
            QUEUE KEY`")
        .for_vhost_users();
    OPEN_CLUSTER_PORT = warning("open_cluster_port", "{} has a cluster port without authentication")
        .summary("Any host that reaches these cluster ports can read and change all data: {}")
        .remedy("The cluster generates a secret and closes the ports once its upgrade is final and every member is \
            running. Upgrade all nodes, and then run `warren upgrade finalize`");
    UNMATCHED_NODE_CERTIFICATE = warning("unmatched_node_certificate", "a node's certificate names no seed or member")
        .summary("The certificates of these members are not known to name a seed or a member: {}")
        .remedy("Until all of them have matched, any certificate of the cluster's CA can act as a node. After that, \
            an unmatched member cannot reconnect. Reissue the certificate for the host in its `cluster_advertise`, or \
            run `warren nodes admit HOST` with a name that only nodes have");
    CERTIFICATE_EXPIRING = warning("certificate_expiring", "{} has a certificate that expires soon")
        .summary("Certificates expire soon: {}")
        .remedy("Replace the files. The node reloads them automatically, or immediately on SIGHUP. Add a new CA \
            to every CA file before you install certificates from it");
    TOO_FEW_NODES = warning("too_few_nodes", "the cluster has too few nodes")
        .summary("The cluster has only {}, so it tolerates no node failure")
        .remedy("Add nodes until there are three: start each with an empty data directory, and with a member \
            among its `seeds`");
    REPAIR_WAITING = warning("repair_waiting", "a repair waits for {}")
        .summary("Replicas will be rebuilt on other nodes, unless their node returns first: {}")
        .remedy("Start the node, or wait. To rebuild them now, run `warren nodes drain NODE`");
    UNMET_REPLICA_REQUEST = warning("unmet_replica_request", "shards cannot get the requested number of replicas")
        .summary("Shards cannot get the requested number of replicas: {}")
        .remedy("Add nodes or disk space, or ask for fewer replicas");
    UNAPPROVED_REPLICA_REQUESTS = warning("unapproved_replica_requests", "requests for more replicas wait for approval")
        .summary("Requests for more replicas predate the upgrade, and wait for approval: {}");
    REPLICATION_FACTOR_DIFFERS = warning("replication_factor_differs", "the replication_factor of {} has no effect")
        .summary("The setting replication_factor applies only to a new cluster: {}")
        .remedy("Change the cluster's number with `warren shards replicas COUNT`, or correct the setting and restart \
            the node");
    ZONE_MAJORITY = warning("zone_majority", "one zone holds a majority")
        .summary("One zone holds a majority that could be spread, so the loss of that zone would stop {}")
        .remedy("Warren spreads the voters if the other zones have enough nodes that take replicas. Run `warren nodes \
            undrain NODE` for their drained nodes, or add nodes to these zones");
    DISK_NEARLY_FULL = warning("disk_nearly_full", "{} is close to a disk alarm")
        .summary("Free disk space is close to the alarm threshold: {}")
        .remedy("Let consumers drain the queues, or add disk space. Delete no files from a data directory");
    CLOCK_DIFFERENCE = warning("clock_difference", "clocks differ")
        .summary("Clocks differ: {}")
        .remedy("Synchronize them with NTP. Otherwise messages can expire too early or too late after a leader \
            change");
    SAVED_MESSAGES = warning("saved_messages", "{} has saved messages of transient queues")
        .summary("Nodes have saved messages at a stop, which have not returned to their transient queues yet: {}")
        .remedy("Start these nodes with their data directories, and clear any resource alarms. Removing a node \
            while it is down discards its saved messages");
    CORRUPT_SAVED_MESSAGES = warning("corrupt_saved_messages", "{} has saved messages that it cannot read")
        .summary("Some saved messages of transient queues cannot be returned from these files: {}")
        .remedy("The node has returned the readable messages, and its log has the cause. Check the disk. Only if \
            you do not need to inspect a file, delete it");
    NODE_LEAVING = warning("node_leaving", "{} is being removed")
        .summary("Nodes are being removed: {}")
        .remedy("Keep all nodes running until `warren nodes` no longer lists these. A removal waits while another \
            node is down or unsound")
        .in_progress();
    REPLICAS_MOVING = warning("replicas_moving", "replicas are moving")
        .summary("Replicas are being moved or rebuilt: {}")
        .remedy("Wait before you stop a node. `warren nodes` shows the progress")
        .in_progress();
    NODE_DRAINED = warning("node_drained", "{} is drained")
        .summary("Nodes are drained: {}")
        .remedy("After the maintenance, run `warren nodes undrain NODE`");
    UPGRADE_HOLD = warning("upgrade_hold", "an upgrade hold is in effect")
        .summary("An upgrade hold keeps the cluster at log format {}, so newer features stay off")
        .remedy("Once every node runs the new release and you will not downgrade, run `warren upgrade finalize`. \
            In a pair of clusters, run it on the primary");
    PAUSED_QUEUES = warning("paused_queues", "queues are paused")
        .summary("Queues are paused: {}")
        .remedy("Their consumers receive no messages until you run `warren queues resume QUEUE`")
        .for_vhost_users();
    POLICY_CONFLICT = warning("policy_conflict", "queues have a policy conflict")
        .summary("Queues have a policy conflict: {}")
        .remedy("Change the policy's definition, or narrow its pattern so that it does not match these queues")
        .for_vhost_users();
    MISSING_DEAD_LETTER_TARGET = warning("missing_dead_letter_target", "dead letter destinations do not exist")
        .summary("Queues send their dead letters to a destination that does not exist: {}")
        .remedy("Declare the destination, or correct the queue's dead-letter settings. `warren queues explain QUEUE` \
            shows where they come from")
        .for_vhost_users();
    MISSING_UPSTREAM = warning("missing_upstream", "federation upstreams do not exist")
        .summary("Federation upstreams do not exist, so no link runs to them: {}")
        .remedy("Define the upstream in the same virtual host, or correct its name");
    LEGACY_POLICIES = warning("legacy_policies", "policies keep their legacy reach")
        .summary("Policies keep their legacy reach, and may match other queues than in RabbitMQ: {}")
        .remedy("First check which limits would apply with RabbitMQ's reach, because they can delete messages; \
            see \"Legacy reach\" in docs/reference/upgrading.md. Once the upgrade is complete, set each again with \
            `warren policies set`")
        .for_vhost_users();
    STUCK_CONSUMERS = warning("stuck_consumers", "consumers are stuck")
        .summary("Consumers are not acknowledging their deliveries: {}")
        .remedy("Check the application, and see the oldest message with `warren browse QUEUE --from POSITION`. To \
            requeue the deliveries, restart the application or run `rabbitmqctl close_connection CONNECTION \
            stuck`. If its jobs take this long, set the queue's consumer-timeout to more than 30 minutes")
        .for_vhost_users();
    REDELIVERY_LOOPS = warning("redelivery_loops", "messages are redelivered without end")
        .summary("Messages are redelivered without end: {}")
        .remedy("See the message with `warren browse QUEUE --from POSITION`, and make the consumer reject it without \
            requeueing. To set it aside, run `warren queues pause QUEUE`, `warren move QUEUE --position \
            POSITION --include-delayed --to OTHER_QUEUE` and `warren queues resume QUEUE`")
        .for_vhost_users();
    RETRY_LOOPS = warning("retry_loops", "messages are retried without end")
        .summary("Messages are retried without end through a dead-letter exchange: {}")
        .remedy("Find the message with `warren browse RETRY_QUEUE`, and make the consumer limit its retries by the \
            count in the x-death header. To set it aside, run `warren move RETRY_QUEUE --position POSITION \
            --to OTHER_QUEUE`")
        .for_vhost_users();
    SLOW_CONSUMERS = warning("slow_consumers", "queues are growing faster than they are consumed")
        .summary("Queues are growing faster than they are consumed: {}")
        .remedy("Add consumers, speed them up, or slow down the publishers. Added consumers share a backlog only \
            if all have a prefetch limit")
        .for_vhost_users();
    UNREAD_DEAD_LETTERS = warning("unread_dead_letters", "dead letters have no consumers")
        .summary("Dead-letter queues have messages but no consumers: {}")
        .remedy("Inspect them with `warren browse QUEUE`. After fixing the cause, return them with `warren move \
            QUEUE --to-origin`")
        .for_vhost_users();
    PARKED_MESSAGES = warning("parked_messages", "messages are parked")
        .summary("Messages could not be delivered or forwarded, and are parked: {}")
        .remedy("Inspect them with `warren parked list QUEUE`. After fixing the cause, return them with `warren \
            parked return QUEUE`. See docs/reference/parking.md for how to erase or limit them")
        .for_vhost_users();
    GROWING_QUEUES = warning("growing_queues", "queues are growing and have no consumers")
        .summary("Queues are growing and have no consumers: {}")
        .remedy("Start their consumers, or stop their publishers")
        .for_vhost_users();
    UNROUTABLE_MESSAGES = warning("unroutable_messages", "clients are publishing unroutable messages")
        .summary("Clients are publishing unroutable messages: {}")
        .remedy("Compare their exchanges and routing keys with `rabbitmqctl list_bindings`, or capture the \
            messages with an alternate exchange")
        .for_vhost_users();
    ABANDONED_MQTT_SESSIONS = warning("abandoned_mqtt_sessions", "MQTT sessions seem abandoned")
        .summary("MQTT sessions have been offline for over a week, and still collect messages: {}")
        .remedy("Reconnect their clients. After 30 days offline, a session is evicted if it would block publishers. \
            Only if a client will not return, delete its queues, whose names are mqtt-subscription-CLIENTqos0 to \
            qos2, or set mqtt_session_expiry_max_s")
        .for_vhost_users();
    HISTORY_DROPPED = warning("history_dropped", "history entries are being dropped early")
        .summary("Queue history entries were dropped early, and can no longer be replayed: {}");
    LOW_FILE_LIMIT = warning("low_file_limit", "{} has a low open file limit")
        .summary("The open file limit is low, which limits connections: {}")
        .remedy("Raise it with LimitNOFILE=1048576 for systemd, or --ulimit nofile=1048576 for Docker, and \
            restart one node at a time");
}
