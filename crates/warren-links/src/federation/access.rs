//! Lists the permissions that the links of an upstream need on this cluster. Policies select the federated exchanges and
//! queues later, so their names are not known yet.

use serde_json::Value;
use warren_broker::access::Names;
use warren_broker::admin::Operator;
use warren_broker::auth::Permission::{Configure, Read, Write};
use warren_broker::auth::ResourceKind::{Exchange, Queue};

use crate::login::{LocalEnd, runs_as_owner};
use crate::uri::AmqpUri;

/// The prefix of the queue and the exchanges that the link of a federated exchange declares on the upstream.
pub(super) const UPSTREAM_PREFIX: &str = "federation: ";

/// Returns the ends of an upstream's links that depend on its owner's permissions.
pub(crate) fn local_ends(admin: &Operator, vhost: &str, value: &Value) -> Vec<LocalEnd> {
    let mut downstream = LocalEnd::new(&AmqpUri::local(), vhost);
    downstream.require(Write, Exchange, Names::ALL);
    downstream.request_all_keys(Write, Names::ALL);
    let mut ends = vec![downstream];
    let uris = value.as_object().map(|upstream| crate::fields::uris(upstream, "uri")).unwrap_or_default();
    for uri in uris.iter().filter(|uri| runs_as_owner(admin, uri)) {
        let mut end = LocalEnd::new(uri, vhost);
        for kind in [Exchange, Queue] {
            for permission in [Configure, Write, Read] {
                end.request(permission, kind, Names::Prefix(UPSTREAM_PREFIX.to_owned()));
            }
            end.request(Configure, kind, Names::ALL);
            end.request(Read, kind, Names::ALL);
        }
        // A missing queue or exchange is declared with the downstream's dead letter exchange or alternate exchange.
        end.request(Write, Exchange, Names::ALL);
        end.request_all_keys(Read, Names::ALL);
        ends.push(end);
    }
    ends.iter_mut().for_each(|end| end.is_checked_on_definition = end.uri.vhost.is_some());
    ends
}
