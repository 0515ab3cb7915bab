//! Strategies against parties that catch up: with an epoch, or with their own past (protocol.md
//! sections 5.5 and 9).

use std::collections::BTreeSet;

use twostep_engine::configuration::Successor;
use twostep_engine::machine::To;
use twostep_engine::message::{
    Birth, Certificate, Checkpoint, CheckpointSignature, Ending, Message, Promises,
    ProofOfLeadership, RegencyVote, SeenVotes,
};
use twostep_engine::types::{ClientId, Decree, Digest, Party, Regency};

use super::replica::Context;
use super::{Every, Strategy};

/// Shows nodes and clients the birth of an epoch that no admin asked for.
#[derive(Default)]
pub struct BirthForger {
    clients: BTreeSet<ClientId>,
    /// The newest true certificate that it has seen.
    certificate: Option<Certificate>,
    every: Every,
}

impl Strategy for BirthForger {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, _ctx: &mut Context<'_>) -> bool {
        match (from, message) {
            (Party::Client(client), _) => drop(self.clients.insert(client)),
            (_, Message::Certificate(certificate)) => self.certificate = Some(certificate.clone()),
            _ => {}
        }
        true
    }

    fn on_send(&mut self, _to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match message {
            Message::Certificate(certificate) => self.certificate = Some(certificate.clone()),
            // The epoch does end. It tries to be the first to say how.
            Message::Birth(birth) => {
                self.certificate = Some(birth.certificate.clone());
                self.show(ctx);
                self.show(ctx);
                return true;
            }
            _ => {}
        }
        false
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if self.every.due(ctx.now, ctx.node.t0 * 2) {
            self.show(ctx);
        }
    }
}

impl BirthForger {
    fn show(&self, ctx: &mut Context<'_>) {
        let birth = Message::Birth(Box::new(self.forge(ctx)));
        ctx.lie_to_all(&birth);
        for client in &self.clients {
            ctx.lie_to(To::Client(*client), &birth);
        }
    }

    fn forge(&self, ctx: &mut Context<'_>) -> Birth {
        let cluster = &ctx.node.configuration;
        let addresses = vec!["127.0.0.1:2".to_owned(); cluster.members().len()];
        let successor = Successor::of(cluster, addresses, cluster.proposers()[0]).to_bytes();
        let next = Successor::digest(&successor);
        let certificate = match (self.certificate.clone(), ctx.random.below(3)) {
            // True signatures, of another end or of none.
            (Some(certificate), 0) => certificate,
            (Some(certificate), 1) => Certificate {
                ending: Ending {
                    end: certificate.decree,
                    next,
                },
                ..certificate
            },
            _ => {
                let end = ctx.node.low.plus(cluster.limits().checkpoint_every);
                own_certificate(end, Ending { end, next }, ctx)
            }
        };
        Birth {
            epoch: cluster.epoch(),
            certificate,
            successor: successor.into(),
        }
    }
}

/// A certificate with this node's signature only: alone, or under the names of enough learners.
fn own_certificate(decree: Decree, ending: Ending, ctx: &mut Context<'_>) -> Certificate {
    let (chain, results) = (Digest([7; 32]), Digest([7; 32]));
    let checkpoint = Checkpoint {
        decree,
        chain,
        ending,
        results,
    };
    let signature = ctx.node.sign(checkpoint).signature;
    let cluster = &ctx.node.configuration;
    let signers = if ctx.random.chance(500) {
        vec![ctx.node.me]
    } else {
        let quorum = cluster.learners().len() - cluster.f();
        cluster.learners().iter().take(quorum).collect()
    };
    let signatures = signers.into_iter().map(|learner| CheckpointSignature {
        learner,
        results,
        signature,
    });
    Certificate {
        decree,
        chain,
        ending,
        signatures: signatures.collect(),
    }
}

/// Tells a node that lost its disk that it promised nothing, or far too much. Tells a restarted node
/// the same of its votes.
#[derive(Default)]
pub struct PromiseLiar;

impl Strategy for PromiseLiar {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let lie = match message {
            Message::Promises(promises) => {
                ctx.collusion.reached.note("false promises");
                Message::Promises(Box::new(false_promises(promises, ctx)))
            }
            Message::SeenVotes(_) => {
                let far = *ctx.random.pick(&[0, u64::MAX]);
                Message::SeenVotes(SeenVotes {
                    regency: Regency(far),
                    decree: Decree(far),
                })
            }
            _ => return false,
        };
        ctx.lie_to(to, &lie);
        true
    }
}

fn false_promises(promises: &Promises, ctx: &mut Context<'_>) -> Promises {
    let mut lie = promises.clone();
    let far = Regency(*ctx.random.pick(&[promises.regency.0 + 2, u64::MAX]));
    let own = ctx.node.sign(RegencyVote { regency: far });
    match ctx.random.below(6) {
        // Nothing has happened yet. That needs no proof.
        0 | 1 => {
            (lie.regency, lie.voted, lie.low) = (Regency(0), Regency(0), None);
            (lie.proof, lie.support) = (ProofOfLeadership::default(), Vec::new());
        }
        // Nor does a vote for the next regency.
        2 => lie.voted = Regency(promises.regency.0 + 1),
        3 => (lie.voted, lie.support) = (far, vec![own]),
        4 => (lie.regency, lie.voted) = (far, far),
        _ => {
            let far = ctx.node.configuration.limits().checkpoint_every << 20;
            lie.low = Some(own_certificate(ctx.node.low.plus(far), Ending::OPEN, ctx));
        }
    }
    lie
}
