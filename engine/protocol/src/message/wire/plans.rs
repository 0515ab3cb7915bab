//! Encodes what a new leader is bound to, and the acceptors' endorsements of it (mode `lean`).

use twostep_crypto::{Context, Party, Scope, Signature, Signed};

use super::bounds::Bounds;
use super::tags::{ASK_PROPOSAL, ENDORSE, ENDORSED};
use crate::message::reader::{Reader, count, length, read_ascending};
use crate::message::{BoundPlan, EndorsedPlan, Endorsement, Message, WireError};
use crate::types::{Decree, Digest, NodeId, Regency, Value};

const BOUND_BYTES: usize = 8 + 32;
const ENDORSEMENT_BYTES: usize = 2 + 64;

impl BoundPlan {
    /// What acceptors sign. All leaders' vouchers from which the same plan follows give the same digest.
    pub fn digest(&self, scope: &Scope) -> Digest {
        let mut bytes = Vec::new();
        write_plan(self, &mut bytes);
        scope.digest(Context::Plan, &bytes)
    }
}

/// Appends one of the three messages. Panics if it is another one.
pub(super) fn write(message: &Message<'_>, out: &mut Vec<u8>) {
    match message {
        Message::Endorse(signed) => {
            out.push(ENDORSE);
            let signer = signed.signer.node().expect("acceptors endorse");
            out.extend_from_slice(&signer.0.to_le_bytes());
            out.extend_from_slice(&signed.content.regency.0.to_le_bytes());
            out.extend_from_slice(&signed.content.plan.0);
            out.extend_from_slice(&signed.signature.0);
        }
        Message::Endorsed(plan) => {
            out.push(ENDORSED);
            write_endorsed(plan, out);
        }
        Message::AskProposal { decree, holds_body } => {
            out.push(ASK_PROPOSAL);
            out.extend_from_slice(&decree.0.to_le_bytes());
            out.push(u8::from(*holds_body));
        }
        other => unreachable!("written elsewhere: {other:?}"),
    }
}

pub(super) fn read(
    tag: u8,
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Message<'static>, WireError> {
    Ok(match tag {
        ENDORSE => Message::Endorse(Signed {
            signer: Party::Node(reader.node("Endorse")?),
            content: Endorsement {
                regency: Regency(reader.u64("Endorse")?),
                plan: reader.digest("Endorse")?,
            },
            signature: reader.signature("Endorse")?,
        }),
        ENDORSED => Message::Endorsed(Box::new(read_endorsed(reader, bounds)?)),
        ASK_PROPOSAL => Message::AskProposal {
            decree: Decree(reader.u64("AskProposal")?),
            holds_body: reader.flag("AskProposal")?,
        },
        tag => return Err(WireError::Tag(tag)),
    })
}

fn write_plan(plan: &BoundPlan, out: &mut Vec<u8>) {
    out.extend_from_slice(&plan.regency.0.to_le_bytes());
    out.extend_from_slice(&plan.low.0.to_le_bytes());
    out.extend_from_slice(&length(plan.bound.len()).to_le_bytes());
    for (decree, value) in &plan.bound {
        out.extend_from_slice(&decree.0.to_le_bytes());
        out.extend_from_slice(&value.0.0);
    }
}

pub(super) fn write_endorsed(endorsed: &EndorsedPlan, out: &mut Vec<u8>) {
    let EndorsedPlan { plan, endorsements } = endorsed;
    write_plan(plan, out);
    out.extend_from_slice(&count(endorsements.len()).to_le_bytes());
    for (signer, signature) in endorsements {
        out.extend_from_slice(&signer.0.to_le_bytes());
        out.extend_from_slice(&signature.0);
    }
}

pub(super) fn read_endorsed(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<EndorsedPlan, WireError> {
    const BOUND: &str = "the decrees of a plan";
    const ENDORSEMENTS: &str = "the endorsements of a plan";
    let (regency, low) = (Regency(reader.u64(BOUND)?), Decree(reader.u64(BOUND)?));
    let bound = reader.count_u32(BOUND, bounds.window)? as usize;
    let read =
        |reader: &mut Reader<'_>| Ok((Decree(reader.u64(BOUND)?), Value(reader.digest(BOUND)?)));
    let decree = |(decree, _): &(Decree, Value)| *decree;
    let bound = read_ascending(reader, bound, BOUND_BYTES, BOUND, read, decree)?;
    let endorsements = reader.count_u16(ENDORSEMENTS, bounds.acceptors)?;
    let read =
        |reader: &mut Reader<'_>| Ok((reader.node(ENDORSEMENTS)?, reader.signature(ENDORSEMENTS)?));
    let signer = |(signer, _): &(NodeId, Signature)| *signer;
    let endorsements = read_ascending(
        reader,
        endorsements,
        ENDORSEMENT_BYTES,
        ENDORSEMENTS,
        read,
        signer,
    )?;
    Ok(EndorsedPlan {
        plan: BoundPlan {
            regency,
            low,
            bound,
        },
        endorsements,
    })
}
