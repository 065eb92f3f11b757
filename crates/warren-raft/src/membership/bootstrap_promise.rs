//! The bootstrap promise: a node without data durably commits to joining exactly one cluster.

use bytes::Bytes;
use warren_proto::catalogue::NodeRecord;
use warren_rpc::ClusterId;
use warren_store::{Store, StoreError};
use warren_types::{GroupId, NodeId};

use crate::replication::wire::{self, Malformed, Reader};

/// Name of the blob that stores the promise.
pub(crate) const BLOB: &str = "promise";
const VERSION: u8 = 1;

/// A node's durable commitment to join exactly one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promise {
    pub(crate) cluster: ClusterId,
    /// The node that requested the promise. Only that node initializes the cluster.
    pub(crate) coordinator: NodeId,
    /// The founding members of the cluster. Empty if this node joined an existing cluster.
    pub(crate) members: Vec<NodeRecord>,
}

impl Promise {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        out.extend_from_slice(&self.coordinator.0.to_le_bytes());
        out.extend_from_slice(&u32::try_from(self.members.len()).unwrap_or(u32::MAX).to_le_bytes());
        for member in &self.members {
            put_record(member, &mut out);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "promise");
        if reader.u8()? != VERSION {
            return Err(Malformed("version of a promise"));
        }
        let (cluster, coordinator) = (ClusterId(reader.u64()?), NodeId(reader.u64()?));
        let mut members = Vec::new();
        for _ in 0..reader.u32()? {
            members.push(record(&mut reader)?);
        }
        reader.end()?;
        Ok(Self { cluster, coordinator, members })
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.id == node)
    }
}

pub(crate) fn put_record(record: &NodeRecord, out: &mut Vec<u8>) {
    out.extend_from_slice(&record.id.0.to_le_bytes());
    wire::put_bytes(record.name.as_bytes(), out);
    wire::put_bytes(record.address.as_bytes(), out);
    wire::put_bytes(record.zone.as_deref().unwrap_or_default().as_bytes(), out);
}

pub(crate) fn record(reader: &mut Reader) -> Result<NodeRecord, Malformed> {
    let (id, name, address, zone) = (NodeId(reader.u64()?), reader.text()?, reader.text()?, reader.text()?);
    Ok(NodeRecord { id, name, address, zone: (!zone.is_empty()).then_some(zone) })
}

/// Loads this node's promise from the store, if it has made one. Blocks the calling thread.
pub(crate) fn load(store: &Store) -> Result<Option<Promise>, StoreError> {
    let Some(bytes) = store.get_blob(BLOB)?.filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
    let corrupt = |_| StoreError::CorruptState { group: GroupId::METADATA, what: "the promise" };
    Promise::decode(bytes).map(Some).map_err(corrupt)
}
