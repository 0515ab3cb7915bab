//! Which kind of state machine a program runs.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Deserialize, Serialize};

use super::state_machine::StateMachine;

/// Each image of the key-value store begins with these bytes.
const STORE_MAGIC: &[u8] = b"kv ";

/// What folders record, and nodes tell, about a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MachineKind {
    /// The key-value store, also inside a program that extends it.
    KeyValue,
    /// No state: the cluster only orders.
    Null,
    /// An application in another process.
    Abci,
    /// Any other one. Only its snapshots and its results tell it from others of this kind.
    Embedded,
}

impl MachineKind {
    /// Looks at a state machine before its first decree. Its behaviour counts and not its type, so a
    /// wrapper or a new name changes nothing.
    pub(crate) fn of(machine: &mut dyn StateMachine) -> MachineKind {
        if machine.is_external() {
            return MachineKind::Abci;
        }
        if machine.keeper().is_some() {
            return MachineKind::KeyValue;
        }
        let look = || {
            let (mut image, mut chunk) = (machine.snapshot(), Vec::new());
            match image.next(&mut chunk) {
                Ok(true) if chunk.starts_with(STORE_MAGIC) => MachineKind::KeyValue,
                Ok(false) if image.is_stateless() => MachineKind::Null,
                _ => MachineKind::Embedded,
            }
        };
        // A program that is still being written may have no snapshots yet.
        catch_unwind(AssertUnwindSafe(look)).unwrap_or(MachineKind::Embedded)
    }

    /// Its name in files, and in the option `state_machine`.
    pub fn name(self) -> &'static str {
        match self {
            MachineKind::KeyValue => "key-value",
            MachineKind::Null => "null",
            MachineKind::Abci => "abci",
            MachineKind::Embedded => "embedded",
        }
    }

    /// How to start a node of this kind.
    pub(crate) fn advice(self) -> String {
        match self {
            MachineKind::Embedded => {
                "start this node with the program that has that state machine".to_owned()
            }
            kind => format!(
                "start `twostep node` with `state_machine = \"{}\"`",
                kind.name()
            ),
        }
    }
}

impl fmt::Display for MachineKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            MachineKind::KeyValue => "the key-value store",
            MachineKind::Null => "the state machine `null`, which only orders",
            MachineKind::Abci => "an ABCI application",
            MachineKind::Embedded => "a state machine that a program embeds",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryFolder;
    use crate::execution::null::Null;
    use crate::execution::state_machine::{ChunkSource, Context, SnapshotReader};
    use crate::store::key_value::{DiskKeyValue, KeyValue};
    use crate::types::Digest;

    /// Its first state looks like none.
    struct Empty;

    impl StateMachine for Empty {
        fn execute(&mut self, _: &Context, _: &[u8], _: &mut Vec<u8>) {}

        fn digest(&self) -> Digest {
            Digest::ZERO
        }

        fn snapshot(&self) -> Box<dyn SnapshotReader> {
            Box::new(Empty)
        }

        fn restore(&mut self, _: &mut dyn ChunkSource) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl SnapshotReader for Empty {
        fn next(&mut self, _: &mut Vec<u8>) -> std::io::Result<bool> {
            Ok(false)
        }
    }

    #[test]
    fn a_state_machine_keeps_its_kind_inside_a_box() {
        let on_disk = DiskKeyValue::create(&*MemoryFolder::new(), 0).unwrap();
        let machines: [(Box<dyn StateMachine>, _); 4] = [
            (Box::new(KeyValue::new()), MachineKind::KeyValue),
            (Box::new(on_disk), MachineKind::KeyValue),
            (Box::new(Null), MachineKind::Null),
            (Box::new(Empty), MachineKind::Embedded),
        ];
        for (mut machine, kind) in machines {
            assert_eq!(MachineKind::of(&mut machine), kind);
        }
    }
}
