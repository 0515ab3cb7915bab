//! Strategies around shards (protocol.md section 3).

use twostep_crypto::Context as Purpose;
use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, NodeSet, Regency};

use super::Strategy;
use super::replica::Context;

/// Passes on wrong shards or none, and sends junk for later decrees before their leader proposes.
#[derive(Default)]
pub struct ShardLiar;

impl Strategy for ShardLiar {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (
            To::Nodes(nodes),
            &Message::Shard {
                regency,
                decree,
                shard,
            },
        ) = (to, message)
        else {
            return false;
        };
        let mut junk = shard.to_vec();
        match ctx.random.below(4) {
            0 => junk.truncate(shard.len() / 2),
            1 => junk.extend_from_slice(shard),
            _ => spoil(&mut junk),
        }
        let lie = |decree| Message::Shard {
            regency,
            decree,
            shard: &junk,
        };
        let deceived = ctx.sample(nodes, 700);
        match ctx.random.below(4) {
            0 => ctx.withhold(To::Nodes(deceived)),
            1 => ctx.lie(deceived, &lie(decree.next())),
            _ => ctx.lie(deceived, &lie(decree)),
        }
        ctx.send(nodes.minus(deceived), message);
        true
    }
}

/// Proposes in shards whether or not its links are full, and cuts them wrongly. Its repeats are
/// whole, so that it stays the leader.
#[derive(Default)]
pub struct ShardForger {
    proposed: (Regency, Decree),
}

impl Strategy for ShardForger {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (
            To::Nodes(to),
            &Message::Propose {
                regency,
                decree,
                value,
                seal,
                ref body,
            },
        ) = (to, message)
        else {
            return false;
        };
        if (regency, decree) <= self.proposed || body.is_empty() {
            return false;
        }
        self.proposed = (regency, decree);
        let cluster = &ctx.node.configuration;
        let holders = cluster.acceptors().minus(NodeSet::one(ctx.node.me));
        let (scope, f) = (cluster.scope(), cluster.f());
        let right = split(body, holders.len() - f, f);
        let mut wrong = right.clone();
        let mut wrong_bytes = body.len();
        let place = ctx.random.count(0, wrong.len() - 1);
        match ctx.random.below(5) {
            // Shards of no body: what a node makes of them depends on which ones come first.
            0 | 1 => spoil(&mut wrong[place]),
            2 => {
                let other = ctx.node.variant(body, 1);
                wrong = split(other.body(), holders.len() - f, f);
                wrong_bytes = other.body().len();
            }
            3 => wrong_bytes = *ctx.random.pick(&[0, body.len() - 1, u32::MAX as usize]),
            _ => drop(wrong.remove(place)),
        }
        let per_mille = *ctx.random.pick(&[0, 0, 300, 1000]);
        let deceived = ctx.sample(to, per_mille);
        for node in to.iter() {
            let (shards, bytes) = if deceived.contains(node) {
                (&wrong, wrong_bytes)
            } else {
                (&right, body.len())
            };
            let place = holders.iter().position(|holder| holder == node);
            let shard = place.and_then(|place| shards.get(place));
            let digests = shards
                .iter()
                .map(|shard| scope.digest(Purpose::Shard, shard));
            let proposal = Message::ProposeShard {
                regency,
                decree,
                value,
                seal,
                body_bytes: u32::try_from(bytes).expect("bodies are short"),
                digests: digests.collect(),
                shard: shard.map_or(&[], Vec::as_slice),
            };
            ctx.lie(NodeSet::one(node), &proposal);
        }
        true
    }
}

/// Cuts a body into `needed` parts, and adds their sum `spare` times. With one spare shard that is
/// the engine's code. With more, the spare ones fit no body.
fn split(body: &[u8], needed: usize, spare: usize) -> Vec<Vec<u8>> {
    let len = body.len().div_ceil(needed * 2).max(1) * 2;
    let mut padded = body.to_vec();
    padded.resize(len * needed, 0);
    let mut shards: Vec<Vec<u8>> = padded.chunks(len).map(<[u8]>::to_vec).collect();
    let sum = (0..len).map(|at| shards.iter().fold(0, |sum, shard| sum ^ shard[at]));
    let sum: Vec<u8> = sum.collect();
    shards.resize(needed + spare, sum);
    shards
}

fn spoil(shard: &mut [u8]) {
    if let Some(byte) = shard.get_mut(shard.len() / 2) {
        *byte ^= 1;
    }
}
