//! Shares equal argument tables between queues. A table with a single argument takes more memory than the rest
//! of a queue's entry in the catalogue, and most queues of an application have the same arguments.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use warren_types::FieldTable;

use super::wire::Arguments;
use crate::DecodeError;
use crate::convert::{Codec, Context};

/// Maximum number of cached tables.
const TABLES_MAX: usize = 1024;
/// Maximum encoded size of a cached table, in bytes.
const TABLE_MAX_BYTES: usize = 1024;

/// A bounded cache of recent argument tables, by their encoding.
#[derive(Clone, Debug, Default)]
pub struct SharedTables(BTreeMap<Box<[u8]>, Arc<FieldTable>>);

impl SharedTables {
    /// Returns a cached table that equals `table`, or a copy of `table`.
    pub fn share(&mut self, table: &FieldTable) -> Arc<FieldTable> {
        let encoded = Arguments::to_wire(table);
        // Different tables can have the same encoding.
        match self.0.get(&*encoded).filter(|cached| ***cached == *table) {
            Some(cached) => Arc::clone(cached),
            None => self.add(&encoded, table.clone()),
        }
    }

    pub(super) fn decode(&mut self, encoded: &Bytes, at: Context) -> Result<Arc<FieldTable>, DecodeError> {
        match self.0.get(&**encoded) {
            Some(cached) => Ok(Arc::clone(cached)),
            None => Ok(self.add(encoded, Arguments::from_wire(encoded.clone(), at)?)),
        }
    }

    fn add(&mut self, encoded: &[u8], table: FieldTable) -> Arc<FieldTable> {
        let table = Arc::new(table);
        if encoded.len() <= TABLE_MAX_BYTES {
            // A common table returns with its next use, so it is duplicated only once per refill.
            if self.0.len() >= TABLES_MAX {
                self.0.clear();
            }
            self.0.insert(encoded.into(), Arc::clone(&table));
        }
        table
    }
}
