//! Round trips of operator requests and responses.

use super::*;

#[test]
fn requests_and_responses_round_trip_and_corruption_is_rejected() {
    let counts = ClientCounts { vhost_connections: 1, user_connections: 2, user_channels: 3 };
    let quotas = Reply::Quotas(vec![QuotaUsage { credit: 1.5, ..Default::default() }]);
    for reply in [Reply::Counts(counts), Reply::Closed(true), Reply::Revision(7), quotas] {
        let bytes = reply.encode();
        assert_eq!(Reply::decode(&bytes), Ok(reply));
        for end in 1..bytes.len() {
            drop(Reply::decode(&bytes[..end]));
        }
    }
    for request in [
        OperatorRequest::Count { vhost: "/".to_owned(), user: "u".to_owned() },
        OperatorRequest::Revision(u64::MAX),
        OperatorRequest::PublishBarrier { revision: 7, queue: QueueId(3) },
        OperatorRequest::TransientBarrier { revision: 7, node: 2 },
        OperatorRequest::HoldHistory { queue: QueueId(3), token: 9, is_held: true },
        OperatorRequest::BeginAdoption { from: 2 },
        OperatorRequest::Adopt { from: 2, record: "record".into() },
        OperatorRequest::Quotas,
        OperatorRequest::QuotaRound(super::QuotaRound {
            reports: [(7, super::QuotaReport::default())].into(),
        }),
    ] {
        assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
    }
    assert!(OperatorRequest::decode(&[]).is_err() && Reply::decode(&[0xff]).is_err());
}
