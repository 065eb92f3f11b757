//! Health checks for this node's listeners: their ports, protocols and certificates.

use std::time::SystemTime;

use warren_api::{ExpiringCertificate, HealthCheck};
use warren_broker::admin::Operator;

use super::passed;
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::response::reply::Reply;
use crate::server::listeners::{Listener, canonical_protocol, deadline};

const NO_LISTENER: &str = "No active listener";

impl ApiRequest<'_> {
    /// Passes if this node listens on the port.
    pub(crate) fn port_listener(&self, port: &str) -> Result<Reply, ApiError> {
        let port: u64 = port.parse().map_err(|_| ApiError::BadRequest("Invalid port".to_owned()))?;
        let ports: Vec<u16> = self.listeners.iter().map(|listener| listener.address.port()).collect();
        if ports.iter().any(|open| u64::from(*open) == port) {
            return Ok(Reply::check(&HealthCheck { port: Some(port), ..HealthCheck::ok() }));
        }
        Ok(Reply::check(&HealthCheck {
            missing: Some(port.into()),
            ports: Some(ports),
            ..HealthCheck::failed(NO_LISTENER)
        }))
    }

    /// Passes if this node listens for all the comma-separated protocols.
    pub(crate) fn protocol_listener(&self, protocols: &str) -> Reply {
        let mut active: Vec<&str> = self.listeners.iter().map(|listener| listener.protocol).collect();
        active.sort_unstable();
        active.dedup();
        let mut missing: Vec<String> = protocols.split(',').map(canonical_protocol).collect();
        missing.retain(|protocol| !active.contains(&protocol.as_str()));
        let protocols = Some(active.into_iter().map(str::to_owned).collect());
        if missing.is_empty() {
            return Reply::check(&HealthCheck { protocols, ..HealthCheck::ok() });
        }
        Reply::check(&HealthCheck {
            missing: Some(missing.into()),
            protocols,
            ..HealthCheck::failed(NO_LISTENER)
        })
    }

    /// Fails if a listener's certificate expires within the period.
    pub(crate) fn certificates(&self, within: &str, unit: &str) -> Result<Reply, ApiError> {
        let bad = |text: &str| ApiError::BadRequest(text.to_owned());
        let count: u64 = within.parse().map_err(|_| bad("Invalid expiration value."))?;
        let days = match unit.to_lowercase().as_str() {
            "days" => 1,
            "weeks" => 7,
            "months" => 30,
            "years" => 365,
            _ => return Err(bad("Time unit not recognised. Supported units: days, weeks, months, years.")),
        };
        let until = deadline(SystemTime::now(), count.saturating_mul(days));
        let node = self.admin.node_name();
        let expired: Vec<_> = self
            .listeners
            .iter()
            .filter_map(|listener| expiring_certificate(self.admin, listener, &node, &until))
            .collect();
        if expired.is_empty() {
            return Ok(passed());
        }
        Ok(Reply::check(&HealthCheck {
            expired: Some(expired),
            ..HealthCheck::failed("Certificates expiring")
        }))
    }
}

/// Describes the listener if one of its certificates expires before `until`.
fn expiring_certificate(
    admin: &Operator,
    listener: &Listener,
    node: &str,
    until: &str,
) -> Option<ExpiringCertificate> {
    let expiries = listener.expiries(admin)?;
    // In this format, lexical order is chronological order.
    let early = |times: &[String]| -> Vec<String> {
        times
            .iter()
            .filter(|time| time.as_str() < until)
            .map(|time| time.replace(['T', 'Z'], " ").trim().to_owned())
            .collect()
    };
    let (certificate, times) = &expiries.certificate;
    let expires = early(times);
    let authority = expiries.authority.as_ref();
    let authority_expires = authority.map(|(_, times)| early(times)).unwrap_or_default();
    if expires.is_empty() && authority_expires.is_empty() {
        return None;
    }
    Some(ExpiringCertificate {
        node: node.into(),
        protocol: listener.protocol.into(),
        interface: listener.address.ip().to_string(),
        port: listener.address.port(),
        certfile: certificate.to_string_lossy().into_owned(),
        cacertfile: authority.map_or(String::new(), |(path, _)| path.to_string_lossy().into_owned()),
        certfile_expires_on: expires,
        cacertfile_expires_on: authority_expires,
    })
}
