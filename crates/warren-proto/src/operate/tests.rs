//! Round trips of operator requests and responses.

use warren_types::{ConnectionId, FieldTable, NodeId};

use super::*;

#[test]
fn requests_and_responses_round_trip_and_corruption_is_rejected() {
    let consumer = ConsumerInfo {
        tag: "t".to_owned(),
        queue: "q".to_owned(),
        ack_required: true,
        exclusive: false,
        prefetch: 7,
        arguments: FieldTable::default(),
        session: 3,
        subscription: 4,
        timeout_ms: 5,
    };
    let channel = ChannelInfo {
        number: 3,
        unacknowledged: 2,
        unconfirmed: Some(0),
        transactional: false,
        prefetch: 1,
        global_prefetch: 0,
        consumers: vec![consumer],
        total: ChannelCounts { publish: 9, ack: 8, ..ChannelCounts::default() },
        recent: ChannelCounts { deliver: 7, ..ChannelCounts::default() },
        recent_ms: 6,
        active_at: 7,
        uncommitted_acks: 8,
        held: vec![HeldDeliveries { subscription: Some(4), count: 2, ..HeldDeliveries::default() }],
        session: Some(FieldTable::default()),
        ..ChannelInfo::default()
    };
    let connection = ConnectionInfo {
        id: ConnectionId(9),
        node: NodeId(4),
        name: "a -> b".to_owned(),
        protocol: "STOMP 1.2".to_owned(),
        user_provided_name: None,
        user: "u".to_owned(),
        vhost: "/".to_owned(),
        channels: 1,
        connected_at: 5,
        heartbeat_s: 60,
        frame_max: 131_072,
        channel_max: 2047,
        mechanism: "PLAIN".to_owned(),
        socket_stats: SocketStats {
            received: 1,
            reads: 2,
            sent: 3,
            writes: 4,
            waiting: 5,
            recent_received: 6,
            recent_sent: 7,
            recent_ms: 8,
        },
        client_properties: FieldTable::default(),
        blocked: true,
        is_direct: true,
        open: vec![channel],
        tls: Some(TlsInfo {
            protocol: "tlsv1.3".to_owned(),
            key_exchange: "any".to_owned(),
            cipher: "aes_256_gcm".to_owned(),
            hash: "sha384".to_owned(),
            peer: Some(PeerCertificate {
                subject: "CN=client".to_owned(),
                issuer: "CN=authority".to_owned(),
                validity: "from - to".to_owned(),
                serial_number: "1F".to_owned(),
            }),
        }),
    };
    let counts = ClientCounts { vhost_connections: 1, user_connections: 2, user_channels: 3 };
    let traffic = Traffic { publish: 1, queue_deleted: 2, ..Traffic::default() };
    let process_stats =
        ProcessStats { process_id: 1, processors: 2, connections: 3, traffic, ..ProcessStats::default() };
    let flow = Flow { total: traffic, recent: Traffic::default(), recent_ms: 5 };
    for reply in [
        Reply::Connections(vec![connection]),
        Reply::Counts(counts),
        Reply::Closed(true),
        Reply::Revision(7),
        Reply::Exchanges(vec![ExchangeFlow {
            vhost: "/".to_owned(),
            publish_in: 3,
            ..ExchangeFlow::default()
        }]),
        Reply::Flow(flow),
        Reply::Quotas(vec![super::QuotaUsage { credit: 1.5, ..Default::default() }]),
        Reply::Vhosts(vec![VhostFlow { vhost: "/".to_owned(), ..VhostFlow::default() }]),
        Reply::Links(vec!["{}".to_owned()]),
        Reply::ProcessStats(process_stats),
        Reply::Attempts(vec![Attempt { protocol: "http".to_owned(), failed: 2, ..Attempt::default() }]),
    ] {
        let bytes = reply.encode();
        assert_eq!(Reply::decode(&bytes), Ok(reply));
        for end in 1..bytes.len() {
            drop(Reply::decode(&bytes[..end]));
        }
    }
    for request in [
        OperatorRequest::List { detailed: true, queues: vec![QueueId(3)] },
        OperatorRequest::Count { vhost: "/".to_owned(), user: "u".to_owned() },
        OperatorRequest::Close { name: "n".to_owned(), reason: "r".to_owned() },
        OperatorRequest::CloseAll { filter: ConnectionFilter::Vhost("v".to_owned()), reason: "r".to_owned() },
        OperatorRequest::CloseAll { filter: ConnectionFilter::User("u".to_owned()), reason: "r".to_owned() },
        OperatorRequest::Revision(u64::MAX),
        OperatorRequest::PublishBarrier { revision: 7, queue: QueueId(3) },
        OperatorRequest::TransientBarrier { revision: 7, node: 2 },
        OperatorRequest::Compact { id: 9 },
        OperatorRequest::OldPasswordUses,
        OperatorRequest::HoldHistory { queue: QueueId(3), token: 9, is_held: true },
        OperatorRequest::BeginAdoption { from: 2 },
        OperatorRequest::Adopt { from: 2, record: "record".into() },
        OperatorRequest::Flow,
        OperatorRequest::Vhosts,
        OperatorRequest::Quotas,
        OperatorRequest::QuotaRound(super::QuotaRound {
            reports: [(7, super::QuotaReport::default())].into(),
        }),
        OperatorRequest::Exchanges,
        OperatorRequest::Links,
        OperatorRequest::ProcessStats,
        OperatorRequest::Attempts { by_source: true, forget: false },
    ] {
        assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
    }
    assert!(OperatorRequest::decode(&[]).is_err() && Reply::decode(&[0xff]).is_err());
}
