//! The tables of a store on disk.

use redb::TableDefinition;

pub(super) type Bytes = &'static [u8];

pub(super) const KEYS: TableDefinition<'static, Bytes, Bytes> = TableDefinition::new("key-value");
/// By part and number, the chunks of what the last durable commit kept besides the keys.
pub(super) const KEPT: TableDefinition<'static, (u8, u64), Bytes> = TableDefinition::new("kept");
