//! Topic permissions, which restrict the routing keys that a user may use with a `topic` exchange. A user
//! without a topic permission may use any key.

use std::collections::BTreeMap;

use warren_proto::catalogue::TopicPermissionRecord;
use warren_types::AmqpError;

use crate::access::{Access, Pattern};

/// Topic permissions by user, virtual host and exchange.
pub(crate) type TopicGrants = BTreeMap<(String, String, String), TopicGrant>;

/// A topic permission with its patterns compiled.
#[derive(Clone, Debug)]
pub(crate) struct TopicGrant {
    pub(crate) record: TopicPermissionRecord,
    write: Pattern,
    read: Pattern,
}

/// The placeholder in patterns that is replaced by the client ID, in protocols that have one, such as MQTT.
const CLIENT_ID: &str = "{client_id}";

impl TopicGrant {
    /// Compiles the patterns of a topic permission.
    ///
    /// # Errors
    /// Returns a 406 error (`invalid regexp '…': …`) if a pattern does not compile.
    pub(crate) fn compile(record: TopicPermissionRecord) -> Result<Self, AmqpError> {
        // These patterns are for clients without an id, so the placeholder stays literal.
        let (write, read) =
            (expand(&record, &record.write, CLIENT_ID)?, expand(&record, &record.read, CLIENT_ID)?);
        Ok(Self { record, write, read })
    }

    /// Whether a client may use the routing key. `client_id` is empty for clients that have none.
    pub(crate) fn allows(&self, access: Access, routing_key: &str, client_id: &str) -> bool {
        let (text, pattern) = match access {
            Access::Write => (&self.record.write, &self.write),
            Access::Read => (&self.record.read, &self.read),
            Access::Configure => return true,
        };
        if client_id.is_empty() || !text.contains(CLIENT_ID) {
            return pattern.matches(routing_key);
        }
        expand(&self.record, text, client_id).is_ok_and(|pattern| pattern.matches(routing_key))
    }
}

fn expand(record: &TopicPermissionRecord, pattern: &str, client_id: &str) -> Result<Pattern, AmqpError> {
    let pattern = pattern
        .replace("{username}", &regex::escape(&record.user))
        .replace("{vhost}", &regex::escape(&record.vhost))
        .replace(CLIENT_ID, &regex::escape(client_id));
    Pattern::stored(&pattern)
}
