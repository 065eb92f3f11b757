// @ts-check
// Queue arguments and policy keys. The rows are generated from crates/warren-types/src/queue_arguments/table.rs.

/** @type {{argument: string, key?: string, operator?: boolean, merge?: Record<string, string>, help: string}[]} */
export const ARGUMENTS = [
  { argument: "x-expires", key: "expires", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "The queue is deleted after it has been unused for this many milliseconds. A policy that sets or changes the value restarts the timer" },
  { argument: "x-message-ttl", key: "message-ttl", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "Messages expire after this many milliseconds. If a message's expiration is lower, that applies" },
  { argument: "x-dead-letter-exchange", key: "dead-letter-exchange", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "Exchange that receives dead letters" },
  { argument: "x-dead-letter-routing-key", key: "dead-letter-routing-key", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "Replaces the routing key of dead letters" },
  { argument: "x-dead-letter-strategy", key: "dead-letter-strategy", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "at-most-once (default) or at-least-once, which takes effect only with x-overflow: reject-publish" },
  { argument: "x-max-length", key: "max-length", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "Maximum number of ready messages" },
  { argument: "x-max-length-bytes", key: "max-length-bytes", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Second" }, help: "Maximum total body size of the ready messages. A stream discards its oldest messages" },
  { argument: "x-max-priority", help: "Highest priority, up to 255. The default priority is 0" },
  { argument: "x-overflow", key: "overflow", operator: true, merge: { classic: "First", quorum: "Second", stream: "First" }, help: "Behaviour at a length limit: drop-head (default) drops the oldest message, and reject-publish nacks the new one. On classic queues, reject-publish-dlx also dead-letters it" },
  { argument: "x-single-active-consumer", help: "If true, one consumer at a time receives messages, and another takes over when it leaves" },
  { argument: "x-max-age", key: "max-age", operator: false, merge: { classic: "Second", quorum: "Second", stream: "Second" }, help: "Retention period, such as 7D. The units are Y, M, D, h, m and s" },
  { argument: "x-delivery-limit", key: "delivery-limit", operator: true, merge: { classic: "MinOrNone", quorum: "MinOrNone", stream: "MinOrNone" }, help: "Maximum number of redeliveries after failures; -1 disables the limit" },
  { argument: "x-consumer-timeout", key: "consumer-timeout", operator: false, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "A delivery that stays unacknowledged for this many milliseconds is requeued; 0 disables the timeout" },
  { argument: "x-message-deduplication", key: "x-message-deduplication", operator: false, merge: { classic: "Second", quorum: "Second", stream: "Second" }, help: "If true, the queue drops duplicates" },
  { argument: "x-group-by", key: "group-by", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "Source of a message's group key: routing-key, header:NAME or property:NAME" },
  { argument: "x-group-concurrency", key: "group-concurrency", operator: true, merge: { classic: "MinOrZero", quorum: "MinOrZero", stream: "MinOrZero" }, help: "Maximum number of unacknowledged messages per group. The default of 1 keeps strict order; 0 is unlimited" },
  { argument: "x-group-rate", key: "group-rate", operator: true, merge: { classic: "MinFraction", quorum: "MinFraction", stream: "MinFraction" }, help: "Maximum deliveries per second for each group" },
  { argument: "x-group-max-length", key: "group-max-length", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "Maximum number of ready messages per group" },
  { argument: "x-group-on-failure", key: "group-on-failure", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "What a group does after a message fails: continue, or hold until an operator resumes it" },
  { argument: "x-delivery-rate", key: "delivery-rate", operator: true, merge: { classic: "MinFraction", quorum: "MinFraction", stream: "MinFraction" }, help: "Maximum deliveries per second for the whole queue" },
  { argument: "x-message-keys", key: "message-keys", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "If true, publishers can replace and cancel waiting messages" },
  { argument: "x-delayed-retry-multiplier", key: "delayed-retry-multiplier", operator: true, merge: { classic: "MinFraction", quorum: "MinFraction", stream: "MinFraction" }, help: "Factor by which the retry delay grows with each attempt, from 1 to 1000" },
  { argument: "x-delayed-retry-jitter", key: "delayed-retry-jitter", operator: true, merge: { classic: "MinFraction", quorum: "MinFraction", stream: "MinFraction" }, help: "Maximum fraction by which a retry delay is randomly shortened, from 0 to 1" },
  { argument: "x-delayed-retry-type", key: "delayed-retry-type", operator: true, merge: { classic: "Second", quorum: "Second", stream: "Second" }, help: "The redeliveries that are delayed: failed, returned, all or disabled" },
  { argument: "x-delayed-retry-min", key: "delayed-retry-min", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "Delay before the first retry, in milliseconds" },
  { argument: "x-delayed-retry-max", key: "delayed-retry-max", operator: true, merge: { classic: "Min", quorum: "Min", stream: "Min" }, help: "Maximum retry delay, in milliseconds" },
  { argument: "", key: "alternate-exchange", operator: false, merge: { classic: "First", quorum: "First", stream: "First" }, help: "Exchange that receives unroutable messages" },
];
