//! What a follower gets from a leader whose clients sign each call, made in advance.

use std::collections::VecDeque;
use std::time::SystemTime;

use twostep_bench::KeySpace;
use twostep_crypto::Identity;
use twostep_engine::configuration::Configuration;
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::protocol::seals::SealKeys;
use twostep_engine::protocol::vote::Proposal;
use twostep_engine::store::key_value::Operation;
use twostep_engine::types::{Decree, NodeId, Regency, Seq, SessionId, Timestamp};
use twostep_net::pool::Pool;

use crate::Result;

const KEYS: KeySpace = KeySpace {
    keys: 10_000,
    reads_per_cent: 0,
};
const OPERATION_BYTES: usize = 64;

/// A decree that opens a session, and then `decrees` with `bundles` signed puts each.
pub fn record(
    configuration: &Configuration,
    (leader, client): (&Identity, &Identity),
    decrees: u64,
    bundles: u64,
) -> Result<Vec<Proposal>> {
    let (scope, pool) = (configuration.scope(), Pool::default());
    let seals = SealKeys::new(configuration, NodeId(0), leader)?;
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_nanos();
    let time = Timestamp(u64::try_from(now)?);
    let mut writer = BundleWriter::new(client.public().client_id());
    let mut sign = |kind, session, seq, operation: &[u8]| -> Result<Bundle> {
        writer.clear();
        let pushed = writer.push(&Request {
            kind,
            session,
            seq: Seq(seq),
            operation,
        });
        assert!(pushed, "one request fits into a bundle");
        let bytes = writer.finish_signed_in(configuration.model(), &scope, client, &[]);
        Ok(Bundle::parse(
            pool.copy(bytes),
            &scope,
            configuration.limits(),
        )?)
    };
    let open = sign(RequestKind::Open, SessionId::opening(Decree::NONE), 1, &[])?;
    let mut batches = vec![VecDeque::from([open])];
    let mut puts = KEYS.puts_of(0, OPERATION_BYTES).zip(1..);
    for _ in 0..decrees {
        let batch = (0..bundles).zip(&mut puts).map(|(_, ((key, value), seq))| {
            let (key, value, mut put) = (&key, &value, Vec::new());
            Operation::Put { key, value }.encode(&mut put);
            sign(RequestKind::Operation, SessionId::new(1, 0), seq, &put)
        });
        batches.push(batch.collect::<Result<_>>()?);
    }
    let proposals = batches.iter_mut().zip(1..).map(|(bundles, decree)| {
        let batch = Batch::assemble(time, &pool, &scope, bundles, usize::MAX);
        let mut proposal = Proposal::new(Regency(0), Decree(decree), batch);
        proposal.seal = seals.as_ref().map(|keys| keys.seal(proposal.vote()));
        proposal
    });
    Ok(proposals.collect())
}
