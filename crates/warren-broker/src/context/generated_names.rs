//! Generates names for server-named queues and consumers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use warren_types::request::REPLY_QUEUE;
use warren_types::server_named;

use super::Broker;
use crate::random::random;

/// The maximum length of the label in a temporary queue's name, which may have 255 bytes in all.
const LABEL_MAX_BYTES: usize = 200;

impl Broker {
    /// Generates a name for a server-named queue.
    pub(crate) fn queue_name(&self, prefix: Option<&str>) -> String {
        let random = self.random_name();
        match prefix {
            Some(prefix) => server_named::with_prefix(prefix, &random),
            None => format!("{}{random}", server_named::DEFAULT_START),
        }
    }

    /// Generates an unguessable name for a direct reply-to queue. Any client that knows the name can send a
    /// reply.
    pub(crate) fn reply_queue_name(&self) -> String {
        format!("{}.{}", REPLY_QUEUE, self.random_name())
    }

    /// Generates a unique name for a client or a queue.
    #[must_use]
    pub fn unique_name(&self) -> String {
        self.random_name()
    }

    /// A server-generated consumer tag.
    pub(crate) fn consumer_tag(&self) -> String {
        format!("amq.ctag-{}", self.random_name())
    }

    /// A random name of 22 characters.
    fn random_name(&self) -> String {
        let bytes: [u8; 16] = random().unwrap_or_else(|_| {
            // If no random bytes are available, derive a unique name from the node ID, its incarnation and a
            // counter.
            let mut bytes = [0; 16];
            let count = self.next_subscription().0;
            bytes[..8].copy_from_slice(&(self.node().0 ^ self.incarnation()).to_be_bytes());
            // A name with a prefix loses the last bytes.
            bytes[8..].copy_from_slice(&count.to_le_bytes());
            bytes
        });
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Generates the name of a link's temporary queue.
    pub(crate) fn temporary_queue_name(&self, label: &str) -> String {
        let mut label = label.replace(char::is_control, "");
        label.truncate(label.floor_char_boundary(LABEL_MAX_BYTES));
        format!("amq.dyn-{label}-{}", self.unique_name())
    }
}
