//! The definitions that an operator's plan can depend on.

use crate::DecodeError;
use crate::convert::{Context, Wire};
use crate::generated::catalogue as pb;
use crate::generated::catalogue::subject::Subject as WireSubject;

/// A part of the catalogue that a [precondition](super::Precondition::Definition) pins. It need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A queue's id, flags and arguments.
    Queue {
        /// The virtual host.
        vhost: String,
        /// The queue.
        name: String,
    },
    /// An exchange and its bindings, except for those of exclusive and auto-delete queues.
    Exchange {
        /// The virtual host.
        vhost: String,
        /// The exchange.
        name: String,
    },
    /// The policies and operator policies of a virtual host.
    Policies(String),
    /// The exchanges, queues and bindings of a virtual host, except for exclusive and auto-delete ones.
    Topology(String),
    /// A virtual host's metadata and limits.
    Vhost(String),
    /// A user's password, tags and limits.
    User(String),
    /// A user's permissions and topic permissions in all virtual hosts.
    Permissions(String),
    /// A parameter.
    Parameter {
        /// The virtual host; `None` for a global parameter.
        vhost: Option<String>,
        /// The component; empty for a global parameter.
        component: String,
        /// The parameter.
        name: String,
    },
}

impl Subject {
    /// Names a queue.
    #[must_use]
    pub fn queue(vhost: &str, name: &str) -> Self {
        Self::Queue { vhost: vhost.to_owned(), name: name.to_owned() }
    }
}

wire_oneof! {
    Subject <=> WireSubject {
        Queue { vhost, name } <=> Queue(pb::SubjectName { vhost, name }),
        Exchange { vhost, name } <=> Exchange(pb::SubjectName { vhost, name }),
        Policies(vhost) <=> Policies(vhost),
        Topology(vhost) <=> Topology(vhost),
        Vhost(name) <=> Vhost(name),
        User(name) <=> User(name),
        Permissions(user) <=> Permissions(user),
        Parameter { vhost, component, name } <=> Parameter(pb::SubjectParameter { vhost, component, name }),
    }
}

impl Wire<pb::Subject> for Subject {
    fn to_wire(&self) -> pb::Subject {
        pb::Subject { subject: Some(Wire::<WireSubject>::to_wire(self)) }
    }

    fn from_wire(wire: pb::Subject, at: Context) -> Result<Self, DecodeError> {
        Wire::<WireSubject>::from_wire(wire.subject.ok_or(at.unknown())?, at)
    }
}
