//! Computes the digests with which an operator's plan pins definitions.
//!
//! Logs contain these digests, so their inputs must never change after a release. They omit what clients and the
//! cluster change by themselves: temporary queues, hosts and the times of logins.

use warren_proto::catalogue::{Command, Destination, ExchangeRecord, Hashing, Subject, UserRecord};
use warren_types::{QueueSpec, table};

use crate::digest::{of_bytes, of_command};
use crate::state::Catalogue;

impl Catalogue {
    /// Returns the digest of a subject's definitions, or 0 if there are none. The cost is linear in their size.
    pub(crate) fn definition_digest(&self, subject: &Subject) -> u64 {
        match subject {
            Subject::Queue { vhost, name } => self.queue(vhost, name).map_or(0, |queue| of_queue(queue)),
            Subject::Exchange { vhost, name } => {
                self.exchange(vhost, name).map_or(0, |exchange| self.exchange_digest(vhost, exchange))
            }
            Subject::Policies(vhost) => {
                self.vhosts.get(vhost.as_str()).map_or(0, |vhost| vhost.policies.digest())
            }
            Subject::Topology(vhost) => {
                let exchanges = self.exchanges(vhost).filter(|exchange| !exchange.auto_delete);
                let queues = self.queues(vhost).filter(|queue| !is_temporary(queue));
                let exchanges = exchanges.map(|exchange| self.exchange_digest(vhost, exchange));
                sum(exchanges.chain(queues.map(|queue| of_queue(queue))))
            }
            Subject::Vhost(name) => self.vhost_metadata(name).map_or(0, |metadata| {
                let commands = [
                    Command::SetVhostMetadata { vhost: name.clone(), metadata: metadata.clone() },
                    Command::SetVhostLimits { vhost: name.clone(), limits: self.vhost_limits(name) },
                ];
                sum(commands.iter().map(of_command))
            }),
            Subject::User(name) => self.user(name).map_or(0, |user| {
                let commands = [
                    Command::PutUser(UserRecord { old_password: None, ..user.clone() }),
                    Command::SetUserLimits { user: name.clone(), limits: self.user_limits(name) },
                ];
                sum(commands.iter().map(of_command))
            }),
            Subject::Permissions(user) => {
                let plain = self.permissions_of_user(user).cloned().map(Command::SetPermissions);
                let topics = self.topic_permissions().filter(|record| record.user == *user);
                let commands = plain.chain(topics.cloned().map(Command::SetTopicPermissions));
                sum(commands.map(|command| of_command(&command)))
            }
            Subject::Parameter { vhost, component, name } => {
                let record = self.parameters.get(&(vhost.clone(), component.clone(), name.clone()));
                record.map_or(0, |record| of_command(&Command::SetParameter(record.clone())))
            }
        }
    }

    fn exchange_digest(&self, vhost: &str, exchange: &ExchangeRecord) -> u64 {
        let bindings =
            self.bindings_of_exchange(vhost, &exchange.name).filter(|binding| match &binding.destination {
                Destination::Queue(name) => self.queue(vhost, name).is_some_and(|queue| !is_temporary(queue)),
                Destination::Exchange(name) => self.exchange(vhost, name).is_some_and(|to| !to.auto_delete),
            });
        // The stored ring depends on when a node last loaded a snapshot.
        let exchange = ExchangeRecord { hashing: Hashing::default(), ..exchange.clone() };
        let declaration = Command::DeclareExchange { vhost: vhost.to_owned(), exchange };
        sum(bindings.map(Command::Bind).chain([declaration]).map(|command| of_command(&command)))
    }
}

fn is_temporary(queue: &QueueSpec) -> bool {
    queue.auto_delete || queue.exclusive.is_some()
}

/// The id stands for the name and the flags, which never change.
fn of_queue(queue: &QueueSpec) -> u64 {
    let mut bytes = queue.id.0.to_le_bytes().to_vec();
    table::encode(&queue.arguments, &mut bytes);
    of_bytes(&bytes)
}

/// The result does not depend on the order of an index.
fn sum(digests: impl Iterator<Item = u64>) -> u64 {
    digests.fold(0, u64::wrapping_add)
}
