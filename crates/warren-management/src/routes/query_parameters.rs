//! The query parameters of routes, for the OpenAPI document.

/// A query parameter's name, JSON type and description.
pub(crate) type QueryParameter = (&'static str, &'static str, &'static str);

pub(super) const COLUMNS: QueryParameter = (
    "columns",
    "string",
    "Comma-separated fields to return, such as `name,message_stats.publish`. All others are omitted.",
);
pub(super) const PLAN: QueryParameter = (
    "plan",
    "string",
    "The token of this request's preview. If the plan has changed, nothing runs, and the response is 409.",
);
const PAGE: QueryParameter = ("page", "integer", "The page number, starting at 1.");
const PAGE_SIZE: QueryParameter = ("page_size", "integer", "Items per page: 100 by default, at most 500.");
const NAME: QueryParameter = ("name", "string", "A case-insensitive substring of the name.");
const USE_REGEX: QueryParameter = ("use_regex", "boolean", "Treat `name` as a regular expression.");
const SORT: QueryParameter = ("sort", "string", "The field to sort by. Dots select nested fields.");
const SHARD: QueryParameter = ("shard", "integer", "Only queues in this shard.");
const SORT_REVERSE: QueryParameter = ("sort_reverse", "boolean", "Reverse the order.");

pub(super) const LIST: &[QueryParameter] = &[
    PAGE,
    PAGE_SIZE,
    NAME,
    USE_REGEX,
    ("search", "string", "A case-insensitive substring of any string in the item."),
    (
        "search_fields",
        "string",
        "Comma-separated fields to which `search` is limited. A colon joins fields, as in `peer_host:peer_port`.",
    ),
    ("clamp_page", "boolean", "Return the last page instead of one past the end."),
    (
        "sort",
        "string",
        "The field to sort by. Dots select nested fields, and `a|b` uses `b` where `a` is absent.",
    ),
    SORT_REVERSE,
    COLUMNS,
];

pub(super) const LIST_QUEUES: &[QueryParameter] = &[
    (
        "only",
        "array",
        "Filters: `dead_letters`, or `needs_attention` (not running, a policy conflict, or messages but no consumers).",
    ),
    SHARD,
];

pub(super) const SEARCH_QUEUES: &[QueryParameter] = &[
    PAGE,
    PAGE_SIZE,
    NAME,
    USE_REGEX,
    SORT,
    SORT_REVERSE,
    ("vhost", "string", "Only queues in this virtual host."),
    ("type", "string", "Only queues of this type."),
    SHARD,
    (
        "only",
        "array",
        "Filters: `grows`, `unconsumed`, `no_consumer`, `dead_letters`, `paused` or `unknown`.",
    ),
];

pub(super) const MESSAGE_HISTORY: &[QueryParameter] = &[
    ("lengths_age", "integer", "Seconds of queue length history to return."),
    ("lengths_incr", "integer", "Seconds between queue length samples."),
    ("msg_rates_age", "integer", "Seconds of message counter history to return."),
    ("msg_rates_incr", "integer", "Seconds between message counter samples."),
];

pub(super) const NODE_HISTORY: &[QueryParameter] = &[
    ("node_stats_age", "integer", "Seconds of history to return."),
    ("node_stats_incr", "integer", "Seconds between samples."),
];

pub(super) const TIMELINE: &[QueryParameter] = &[
    (
        "since",
        "string",
        "The start: Unix time in milliseconds, an RFC 3339 time, or an age such as `12h`. By default, 24 hours before the end.",
    ),
    ("until", "string", "The end, in the same formats as `since`."),
    ("vhost", "string", "Only entries of this virtual host."),
    (
        "queue",
        "string",
        "Only entries of this queue, of the policies that match its name, and of its leader.",
    ),
    ("kind", "string", "Only entries of these comma-separated kinds, such as `purge,deletion`."),
    ("search", "string", "A case-insensitive substring of the description, the user or the client."),
    ("expand", "boolean", "List every event of a series, and transient problems."),
    ("count", "integer", "Maximum number of entries. The newest ones are returned."),
];

pub(super) const WATCH: &[QueryParameter] =
    &[("get", "array", "1 to 8 paths below `/api`, such as `/overview`.")];

const IF_UNUSED: QueryParameter = ("if-unused", "boolean", "Fail if the queue has consumers.");
const IF_EMPTY: QueryParameter = ("if-empty", "boolean", "Fail if the queue has messages.");

pub(super) const DELETE_QUEUE: &[QueryParameter] = &[IF_UNUSED, IF_EMPTY];

pub(super) const PREVIEW_DELETE_QUEUE: &[QueryParameter] = &[
    IF_UNUSED,
    IF_EMPTY,
    ("force", "boolean", "Keep the plan of an empty queue valid if messages arrive."),
    (
        "with",
        "array",
        "Other queues of the vhost that will be deleted too, and so do not count as destinations.",
    ),
];

pub(super) const DELETE_EXCHANGE: &[QueryParameter] =
    &[("if-unused", "boolean", "Fail if the exchange has bindings.")];

pub(super) const BROWSE: &[QueryParameter] = &[
    ("from", "integer", "The position to start at."),
    ("from_time", "integer", "The Unix time in seconds to start at."),
    ("count", "integer", "Maximum number of messages: 50 by default, at most 10,000."),
    SEARCH,
    IGNORE_CASE,
    ("truncate", "integer", "Maximum number of bytes to return of each body."),
];

pub(super) const SCHEDULED: &[QueryParameter] = &[
    ("from", "integer", "The position to start at."),
    ("count", "integer", "Maximum number of messages: 50 by default, at most 10,000."),
    SEARCH,
    IGNORE_CASE,
    ("truncate", "integer", "Maximum number of bytes to return of each body."),
];

const SEARCH: QueryParameter = ("search", "string", "Only messages that contain this text.");
const IGNORE_CASE: QueryParameter = ("ignore_case", "boolean", "Ignore case in `search`.");
const SINCE: QueryParameter = (
    "since",
    "string",
    "The earliest time of removal: Unix time in milliseconds, an RFC 3339 time, or an age such as `2h`.",
);
const UNTIL: QueryParameter =
    ("until", "string", "The latest time of removal, in the same formats as `since`.");
const REASON: QueryParameter =
    ("reason", "string", "Only entries with one of these comma-separated reasons, such as `acked,purged`.");
const ENTRY: QueryParameter = ("entry", "integer", "Only the entry with this `position`.");
const OPERATION: QueryParameter = ("operation", "integer", "Only the entries of this purge or deletion.");
const REMOVED_BY: QueryParameter = ("user", "string", "Only messages that this user removed.");
const CONSUMER: QueryParameter =
    ("consumer", "string", "Only messages that a consumer with this tag removed.");
const CONNECTION: QueryParameter =
    ("connection", "string", "Only entries with this `connection` or `client_name`.");
const HOST: QueryParameter = ("host", "string", "Only messages that a client with this IP address removed.");
const PARKED: QueryParameter =
    ("parked", "string", "Only parked messages: `true` for all, or comma-separated causes.");
const FROM_ENTRY: QueryParameter = ("from", "integer", "The `next` value of the previous response.");

pub(super) const HISTORY: &[QueryParameter] = &[
    SEARCH,
    IGNORE_CASE,
    SINCE,
    UNTIL,
    REASON,
    PARKED,
    ENTRY,
    OPERATION,
    REMOVED_BY,
    CONSUMER,
    CONNECTION,
    HOST,
    FROM_ENTRY,
    ("count", "integer", "Maximum number of entries: 50 by default, at most 10,000."),
    ("truncate", "integer", "Maximum number of bytes to return of each body."),
];

pub(super) const HISTORY_SUMMARY: &[QueryParameter] = &[
    SINCE,
    (
        "interval",
        "integer",
        "Milliseconds per interval. By default, the intervals cover the last hour, or the time from `since`.",
    ),
    ("intervals", "integer", "Number of intervals: 60 by default, at most 1,000."),
];

pub(super) const ERASE_HISTORY: &[QueryParameter] = &[
    SEARCH,
    IGNORE_CASE,
    SINCE,
    UNTIL,
    REASON,
    PARKED,
    ENTRY,
    OPERATION,
    REMOVED_BY,
    CONSUMER,
    CONNECTION,
    HOST,
    FROM_ENTRY,
    ("dry_run", "boolean", "Only count the entries."),
];

pub(super) const LISTED: &[QueryParameter] = &[(
    "queue_id",
    "integer",
    "The `queue_id` of a listing. Fail if the queue has been declared again since.",
)];

pub(super) const GROUPS: &[QueryParameter] = &[
    ("sort", "string", "`ready` (the default), `unacked` or `age`. The highest value comes first."),
    ("count", "integer", "Maximum number of groups: 100 by default, at most 1,000."),
    ("key", "string", "Only the group with this key. An empty key selects the messages without a key."),
    ("key_base64", "string", "Like `key`, in base64."),
    ("prefix", "string", "Only groups whose key starts with this text."),
    ("state", "string", "Only groups that are `running`, `paused` or `held`."),
];

pub(super) const TRACKING: &[QueryParameter] =
    &[("type", "string", "`offset` for stored offsets only, or `writer` for publishing IDs only.")];

pub(super) const MATCHING: &[QueryParameter] = &[
    ("matching_queue", "string", "List only the policies that match this queue, by descending priority."),
    (
        "matching_exchange",
        "string",
        "List only the policies that match this exchange, by descending priority.",
    ),
];

pub(super) const END_BACKUP: &[QueryParameter] =
    &[("complete", "boolean", "All parts were stored, so record this as the last successful backup.")];
const REPORT_EFFECT: QueryParameter =
    ("report", "boolean", "Respond with 200 and the effect that the change has had on queues.");
const SKIP_DANGLING: QueryParameter =
    ("skip_dangling_bindings", "boolean", "Skip bindings whose source or destination does not exist.");

pub(super) const REPORT: &[QueryParameter] = &[REPORT_EFFECT];

pub(super) const IMPORT: &[QueryParameter] = &[
    ("dry_run", "boolean", "Validate the definitions without importing them."),
    SKIP_DANGLING,
    REPORT_EFFECT,
    STRICT,
    ("force", "boolean", "With `strict`, accept a loss or a replaced password. Otherwise that returns 409."),
];

const STRICT: QueryParameter = ("strict", "boolean", "Read the file as `warren definitions` does.");

pub(super) const EXPORT: &[QueryParameter] =
    &[("strict", "boolean", "Omit auto-delete and server-named queues, which belong to clients.")];

pub(super) const PREVIEW_IMPORT: &[QueryParameter] = &[SKIP_DANGLING, STRICT];

pub(super) const DIFF: &[QueryParameter] = &[SKIP_DANGLING];

const FORCE: QueryParameter =
    ("force", "boolean", "Make the change even if it removes data. Otherwise that returns 409.");
const ONLY_COMPARE: QueryParameter = ("dry_run", "boolean", "Only return the differences.");
const PRUNE: QueryParameter = ("prune", "boolean", "Remove the objects that the definitions lack.");
const PRUNE_PATTERN: QueryParameter =
    ("pattern", "string", "Prune only the objects whose names match this regular expression.");

pub(super) const ALTER_QUEUE: &[QueryParameter] = &[FORCE];

pub(super) const FORCE_FEWER_REPLICAS: &[QueryParameter] = &[FORCE];
pub(super) const RECOVER_SHARD: &[QueryParameter] = &[FORCE];

pub(super) const DIFF_VHOST: &[QueryParameter] = &[PRUNE, PRUNE_PATTERN, SKIP_DANGLING];

pub(super) const APPLY: &[QueryParameter] = &[FORCE, ONLY_COMPARE, SKIP_DANGLING];

pub(super) const APPLY_VHOST: &[QueryParameter] = &[PRUNE, PRUNE_PATTERN, FORCE, ONLY_COMPARE, SKIP_DANGLING];

pub(super) const MIGRATION: &[QueryParameter] = &[
    ("credentials", "boolean", "Include the old broker's credentials."),
    ("imported", "boolean", "Include the fingerprints of imported definitions."),
];

pub(super) const UNSHIPPED: &[QueryParameter] =
    &[("cursor", "string", "The `next` value of the previous page. Omit it for the first page.")];
