//! Probes and RabbitMQ's basic health checks. A probe needs no login and contacts no other node.

pub(crate) mod cluster;
mod listeners;

use warren_api::{Alarm, HealthCheck};
use warren_broker::admin::{Operator, Role};

use super::{ApiRequest, find_node};
use crate::Management;
use crate::error::ApiError;
use crate::response::reply::Reply;

/// Handles the liveness probe, which always passes.
pub(crate) fn live(_: &Management) -> Reply {
    passed()
}

/// Passes if the node has caught up and is in contact with a majority, whatever its cluster's role. The pods of a
/// standby must be ready too, or Kubernetes would stall rolling updates and stop routing to the HTTP API.
pub(crate) fn readiness(management: &Management) -> Reply {
    probe_unless_suspended(management, ready)
}

/// Passes if the node is ready and its cluster serves clients.
pub(crate) fn in_service(management: &Management) -> Reply {
    probe_unless_suspended(management, serving)
}

/// Passes if the node is in service and below its connection limit.
pub(crate) fn accepts_clients(management: &Management) -> Reply {
    probe_unless_suspended(management, serves_clients)
}

fn probe_unless_suspended(management: &Management, check: fn(&Operator) -> Reply) -> Reply {
    match (management.suspension(), management.admin()) {
        (Some(reason), Some(admin)) if admin.ready().is_ok() => failed(reason),
        (Some(reason), None) => failed(reason),
        _ => probe(management, check),
    }
}

/// Runs a check that needs the broker. It fails while the node is starting.
pub(crate) fn probe(management: &Management, check: impl FnOnce(&Operator) -> Reply) -> Reply {
    management.admin().map_or_else(|| failed("the node is starting"), |admin| check(admin.as_ref()))
}

/// Passes if the node is below its connection limit.
pub(crate) fn below_connection_limit(admin: &Operator) -> Reply {
    let (connections, limit) = (admin.local_connection_count(), admin.connections_max());
    if connections < limit {
        return passed();
    }
    let reason = format!("this node has {connections} connections; the limit is {limit}");
    Reply::check(&HealthCheck { connections: Some(connections as u64), ..HealthCheck::failed(&reason) })
}

fn serves_clients(admin: &Operator) -> Reply {
    check_serving(admin).map_or_else(|reason| failed(&reason), |()| below_connection_limit(admin))
}

impl ApiRequest<'_> {
    /// Fails if a memory or disk alarm is in effect, on this node (`local`) or on any node.
    pub(crate) fn alarms(&self, local: bool) -> Reply {
        let mut raised = Vec::new();
        for node in self.admin.nodes().iter().filter(|node| node.this || !local) {
            for (resource, is_raised) in [("disk", node.alarms.disk), ("memory", node.alarms.memory)] {
                if is_raised {
                    raised.push(Alarm { node: node.name.clone(), resource: resource.into() });
                }
            }
        }
        if raised.is_empty() {
            return passed();
        }
        let scope = if local { "on this node" } else { "in the cluster" };
        let reason = format!("There are alarms in effect {scope}");
        Reply::check(&HealthCheck { alarms: Some(raised), ..HealthCheck::failed(&reason) })
    }

    /// Checks that the node serves clients. Like current RabbitMQ, Warren does not publish a test message.
    pub(crate) fn aliveness(&self) -> Reply {
        serving(self.admin)
    }

    pub(crate) fn node_health(&self, name: &str) -> Result<Reply, ApiError> {
        let nodes = self.admin.nodes();
        let node = find_node(&nodes, name).ok_or(ApiError::ObjectNotFound)?;
        Ok(match (node.this, node.running) {
            (true, _) => ready(self.admin),
            (false, true) => passed(),
            (false, false) => failed("nodedown"),
        })
    }
}

fn ready(admin: &Operator) -> Reply {
    match admin.ready() {
        Ok(()) => Reply::check(&HealthCheck { role: paired_role(admin), ..HealthCheck::ok() }),
        Err(reason) => failed(&reason),
    }
}

/// Returns the cluster's role, unless it is a primary that has never been paired.
pub(crate) fn paired_role(admin: &Operator) -> Option<String> {
    let (role, epoch) = admin.standby_role();
    (epoch > 0 || role == Role::Held).then(|| role.as_str().to_owned())
}

fn serving(admin: &Operator) -> Reply {
    check_serving(admin).map_or_else(|reason| failed(&reason), |()| passed())
}

fn check_serving(admin: &Operator) -> Result<(), String> {
    let (role, _) = admin.standby_role();
    let reason = match role {
        Role::Primary => return admin.ready(),
        Role::Standby => "this cluster is a standby",
        Role::Held => "this cluster is held",
        Role::Yielding => "this cluster is yielding to its standby",
        Role::Fenced => "this cluster is fenced, because its standby was promoted",
    };
    Err(reason.to_owned())
}

pub(crate) fn passed() -> Reply {
    Reply::check(&HealthCheck::ok())
}

fn failed(reason: &str) -> Reply {
    Reply::check(&HealthCheck::failed(reason))
}
