//! A replicated counter. Copy this file and change what `execute` does.
//!
//! One process is one replica. Run `twostep testnet --f 1 --dir /tmp/counter` once, and then for
//! every node K `cargo run -p twostep-engine --example counter -- --config /tmp/counter/node-K/config.toml`.

use std::{env, io, process::ExitCode};

use twostep_engine::{
    ChunkSource, Context, Digest, Node, SnapshotReader, StateMachine, Unsupported,
};

/// The state: a sum. An operation is a number of 8 bytes to add; the reply is the new sum.
struct Counter(i64);

impl StateMachine for Counter {
    fn execute(&mut self, _context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        // The cluster has ordered the operation, so it must be answered. A panic here would stop
        // all replicas.
        match operation.try_into().map(i64::from_le_bytes) {
            Ok(by) => self.0 = self.0.wrapping_add(by),
            Err(_) => return reply.extend_from_slice(b"an operation is a number of 8 bytes"),
        }
        reply.extend_from_slice(&self.0.to_le_bytes());
    }
    fn query(&self, _question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        reply.extend_from_slice(&self.0.to_le_bytes());
        Ok(())
    }
    fn digest(&self) -> Digest {
        let mut digest = Digest::ZERO;
        digest.0[..8].copy_from_slice(&self.0.to_le_bytes()); // the digest of a small state can be the state
        digest
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Image(Some(self.0)))
    }
    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let mut chunk = Vec::new();
        chunks.next(&mut chunk)?;
        let sum = chunk.try_into().map_err(|_| io::ErrorKind::InvalidData)?;
        self.0 = i64::from_le_bytes(sum);
        Ok(())
    }
}

/// A snapshot of one chunk.
struct Image(Option<i64>);

impl SnapshotReader for Image {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.extend(self.0.take().into_iter().flat_map(i64::to_le_bytes));
        Ok(!chunk.is_empty())
    }
}

fn main() -> ExitCode {
    Node::main(env::args_os().skip(1), Counter(0))
}
