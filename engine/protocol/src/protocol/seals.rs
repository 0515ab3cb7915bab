//! Mode `lean` with f = 1: a leader adds a tag for each acceptor to its proposals.
//!
//! The link shows the receiver who proposed, and nobody else. Acceptors show the tags in their reports, and
//! each other acceptor can check its own. `regency_change/disputes.rs` says who needs that.
//!
//! Cost: 0.1 µs for each tag. A signature would cost the leader 10 µs and each acceptor 40 µs.

use twostep_crypto::{Identity, MacKey, Tag, WeakKey, seal_key};

use super::vote::Vote;
use crate::configuration::Configuration;
use crate::message::Seal;
use crate::types::NodeId;

/// The keys that this acceptor shares with the others, by place.
#[derive(Debug)]
pub struct SealKeys {
    acceptors: Vec<NodeId>,
    me: NodeId,
    /// For the proposals of this node.
    own: Vec<Option<MacKey>>,
    /// For the proposals of the others.
    theirs: Vec<Option<MacKey>>,
}

impl SealKeys {
    /// None if this node needs no seals.
    pub fn new(
        configuration: &Configuration,
        me: NodeId,
        identity: &Identity,
    ) -> Result<Option<SealKeys>, WeakKey> {
        let acceptors = configuration.acceptors();
        if !configuration.quorums().has_seals() || !acceptors.contains(me) {
            return Ok(None);
        }
        let scope = configuration.scope();
        let key = |leader, acceptor| {
            let other = if leader == me { acceptor } else { leader };
            let member = configuration.member(other).expect("a member");
            let other = (other != me).then_some(&member.public);
            other
                .map(|public| seal_key(&scope, identity, public, leader, acceptor))
                .transpose()
        };
        Ok(Some(SealKeys {
            own: acceptors
                .iter()
                .map(|other| key(me, other))
                .collect::<Result<_, _>>()?,
            theirs: acceptors
                .iter()
                .map(|other| key(other, me))
                .collect::<Result<_, _>>()?,
            acceptors: acceptors.iter().collect(),
            me,
        }))
    }

    pub fn seal(&self, vote: Vote) -> Seal {
        let bytes = vote.to_bytes();
        let mut tags = [Tag([0; 16]); 4];
        for (tag, key) in tags.iter_mut().zip(&self.own) {
            if let Some(key) = key {
                *tag = key.tag(&[&bytes]);
            }
        }
        Seal::of(tags)
    }

    /// Whether `leader`, another node than this one, proposed this.
    pub fn is_genuine(&self, leader: NodeId, vote: Vote, seal: &Seal) -> bool {
        let place = |node| self.acceptors.iter().position(|one| *one == node);
        let key = place(leader).and_then(|place| self.theirs[place].as_ref());
        let tag = place(self.me).map(|place| seal.tag(place));
        key.zip(tag)
            .is_some_and(|(key, tag)| key.verify(&[&vote.to_bytes()], &tag).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::configuration::{Admission, Limits};
    use crate::machine::Refusal;
    use crate::message::batch::Batch;
    use crate::message::{SEAL_BYTES, Seal};
    use crate::protocol::Replica;
    use crate::protocol::testing::{TestNode, cluster, identity, setup};
    use crate::protocol::vote::Proposal;
    use crate::quorum::FaultModel;
    use crate::types::{Decree, Regency};

    /// What node 1 refuses if the first leader proposes a NOOP with this seal.
    fn refused(f: u8, seal: impl FnOnce(&Configuration, Vote) -> Option<Seal>) -> Vec<Refusal> {
        let configuration = cluster(FaultModel::Lean, f, Admission::Signed, Limits::default());
        let configuration = Arc::new(configuration);
        let noop = Batch::noop(&configuration.scope());
        let mut proposal = Proposal::new(Regency(0), Decree(1), noop);
        proposal.seal = seal(&configuration, proposal.vote());
        let replica = Replica::new(setup(&configuration, 1)).expect("no key is weak");
        let mut node = TestNode::new(replica, |(), _| {});
        node.receive(0, proposal.message());
        let voted = !node.recorder.journal.is_empty();
        let refused = node.take_notes().1;
        assert_eq!(voted, refused.is_empty());
        refused
    }

    #[test]
    fn an_acceptor_votes_only_for_what_its_tag_covers() {
        let by = |leader: u8| {
            move |configuration: &Configuration, vote: Vote| {
                let leader = (NodeId(u16::from(leader)), identity(leader));
                let keys = SealKeys::new(configuration, leader.0, &leader.1);
                keys.expect("no key is weak").map(|keys| keys.seal(vote))
            }
        };
        assert_eq!(refused(1, by(0)), []);
        assert_eq!(refused(1, by(2)), [Refusal::BadSeal]);
        assert_eq!(refused(1, |_, _| None), [Refusal::BadSeal]);
    }

    /// Its report would have a seal, and no node would believe that.
    #[test]
    fn where_there_are_no_seals_an_acceptor_takes_none() {
        assert_eq!(refused(2, |_, _| None), []);
        let junk = |_: &Configuration, _| Some(Seal([7; SEAL_BYTES]));
        assert_eq!(refused(2, junk), [Refusal::BadSeal]);
    }
}
