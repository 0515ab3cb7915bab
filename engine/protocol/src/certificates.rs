//! Collects equal signed statements of learners into certificates: of checkpoints and of snapshots.
//!
//! *Bounds.* The collector verifies signatures only when a quorum of equal statements is complete,
//! and each one once. It refuses all further statements of a learner whose signature failed, in the
//! same decree. A certificate whose first signature fails costs one verification, any other at most
//! one for each learner.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;

use twostep_crypto::{Scope, Signable, Signature, Signed, SigningKey, VerifyingKey, verify_batch};

use crate::configuration::Configuration;
use crate::machine::Refusal;
use crate::machine::signature_counts::{Checked, SignatureCounts};
use crate::message::{Birth, Checkpoint, SignedCheckpoint, SignedSnapshot, Snapshot};
use crate::quorum::FaultModel;
use crate::types::{Decree, NodeId, NodeSet, Party};

/// The verifier remembers this many valid statements of each learner.
const REMEMBERED_MAX: usize = 4;

pub trait Statement: Copy + Debug + PartialEq {
    type Content: Signable;
    const REFUSAL: Refusal;

    fn decree(&self) -> Decree;
    fn learner(&self) -> NodeId;
    fn signed(&self) -> Signed<Self::Content>;
    /// Whether one certificate may hold both statements.
    fn agrees_with(&self, other: &Self) -> bool;
    fn counter(counts: &mut SignatureCounts) -> &mut u64;
    /// Whether parties without a link must believe it. Then learners sign it in mode `crash`, too.
    fn is_public(_content: &Self::Content) -> bool {
        false
    }
}

impl Statement for SignedCheckpoint {
    type Content = Checkpoint;
    const REFUSAL: Refusal = Refusal::BadCheckpoint;

    fn decree(&self) -> Decree {
        self.checkpoint.decree
    }

    fn learner(&self) -> NodeId {
        self.learner
    }

    fn signed(&self) -> Signed<Checkpoint> {
        Signed {
            signer: Party::Node(self.learner),
            content: self.checkpoint,
            signature: self.signature,
        }
    }

    fn agrees_with(&self, other: &SignedCheckpoint) -> bool {
        let (one, other) = (&self.checkpoint, &other.checkpoint);
        (one.chain, one.ending) == (other.chain, other.ending)
    }

    fn counter(counts: &mut SignatureCounts) -> &mut u64 {
        &mut counts.checkpoints
    }

    fn is_public(checkpoint: &Checkpoint) -> bool {
        checkpoint.ending.is_at(checkpoint.decree)
    }
}

impl Statement for SignedSnapshot {
    type Content = Snapshot;
    const REFUSAL: Refusal = Refusal::BadSnapshot;

    fn decree(&self) -> Decree {
        self.snapshot.decree
    }

    fn learner(&self) -> NodeId {
        self.learner
    }

    fn signed(&self) -> Signed<Snapshot> {
        Signed {
            signer: Party::Node(self.learner),
            content: self.snapshot,
            signature: self.signature,
        }
    }

    fn agrees_with(&self, other: &SignedSnapshot) -> bool {
        self.snapshot == other.snapshot
    }

    fn counter(counts: &mut SignatureCounts) -> &mut u64 {
        &mut counts.snapshots
    }
}

#[derive(Debug)]
pub struct CertificateVerifier<S> {
    scope: Scope,
    /// False in mode `crash`, where nobody lies.
    signed: bool,
    quorum: usize,
    /// Learners make statements only at multiples of this number.
    every: u64,
    /// They also make one at this decree.
    pub(crate) extra: Option<Decree>,
    learners: BTreeMap<NodeId, VerifyingKey>,
    checked: Checked,
    /// The newest valid statements of each learner, since different certificates hold the same
    /// ones.
    remembered: RefCell<BTreeMap<NodeId, VecDeque<S>>>,
}

impl<S: Statement> CertificateVerifier<S> {
    pub fn new(configuration: &Configuration, quorum: usize, every: u64) -> CertificateVerifier<S> {
        let key = |node: NodeId| {
            let member = configuration.member(node).expect("a learner is a member");
            (node, member.public.sign)
        };
        CertificateVerifier {
            scope: configuration.scope(),
            signed: configuration.model() != FaultModel::Crash,
            quorum,
            every,
            extra: None,
            learners: configuration.learners().iter().map(key).collect(),
            checked: Checked::default(),
            remembered: RefCell::default(),
        }
    }

    pub fn checked(&self) -> SignatureCounts {
        self.checked.get()
    }

    /// Signs for a learner of this node.
    pub fn sign(&self, content: S::Content, learner: NodeId, key: &SigningKey) -> Signature {
        if !self.signed && !S::is_public(&content) {
            return Signature([0; 64]);
        }
        let signed = key.sign(&self.scope, Party::Node(learner), content);
        signed.signed().signature
    }

    /// Checks that the sender is a learner, and that learners make statements about the decree.
    pub fn check_origin(&self, statement: &S) -> Result<(), Refusal> {
        let decree = statement.decree();
        let due = decree != Decree::NONE && decree.0.is_multiple_of(self.every);
        let due = due || self.extra == Some(decree);
        if !due || !self.learners.contains_key(&statement.learner()) {
            return Err(S::REFUSAL);
        }
        Ok(())
    }

    pub fn prove(&self, statements: &[S]) -> Result<(), Refusal> {
        statements
            .iter()
            .try_for_each(|one| self.check_origin(one))?;
        let learners: NodeSet = statements.iter().map(S::learner).collect();
        let distinct = learners.len() == statements.len();
        if !distinct || learners.len() < self.quorum {
            return Err(S::REFUSAL);
        }
        // The first signature exposes a certificate that is a complete invention.
        let (first, rest) = statements.split_at(1);
        if self.verify(first).is_empty() || self.verify(rest).len() < rest.len() {
            return Err(S::REFUSAL);
        }
        Ok(())
    }

    /// The learners whose signatures are valid.
    fn verify(&self, statements: &[S]) -> NodeSet {
        let is_public = |statement: &S| S::is_public(&statement.signed().content);
        if !self.signed && !statements.iter().any(is_public) {
            return statements.iter().map(S::learner).collect();
        }
        let mut remembered = self.remembered.borrow_mut();
        let is_known = |statement: &S| {
            let known = remembered.get(&statement.learner());
            known.is_some_and(|known| known.contains(statement))
        };
        let (known, fresh): (Vec<S>, Vec<S>) = statements.iter().partition(|one| is_known(one));
        self.checked
            .count(|counts| *S::counter(counts) += fresh.len() as u64);
        let items = fresh
            .iter()
            .map(|one| (one.signed(), self.learners[&one.learner()]));
        let results = verify_batch(&self.scope, items.collect());
        let mut valid: NodeSet = known.iter().map(S::learner).collect();
        for (statement, result) in fresh.iter().zip(results) {
            if result.is_ok() {
                valid.insert(statement.learner());
                let known = remembered.entry(statement.learner()).or_default();
                known.truncate(REMEMBERED_MAX - 1);
                known.push_front(*statement);
            }
        }
        valid
    }
}

/// The next epoch, if this birth proves the end of the present one.
pub fn prove_birth(now: &Configuration, birth: &Birth) -> Option<Configuration> {
    if birth.epoch != now.epoch() || !birth.is_consistent() {
        return None;
    }
    let (quorum, every) = (now.quorums().checkpoint, now.limits().checkpoint_every);
    let claims: Vec<SignedCheckpoint> = birth.certificate.claims().collect();
    CertificateVerifier::new(now, quorum, every)
        .prove(&claims)
        .ok()?;
    now.succeed(&birth.successor, birth.origin(), Arc::clone(now.clients()))
        .ok()
}

/// Collects statements until a quorum of them agrees. The owner bounds the decrees.
#[derive(Debug)]
pub struct CertificateCollector<S> {
    pub verifier: CertificateVerifier<S>,
    rounds: BTreeMap<Decree, Round<S>>,
}

/// The statements about one decree.
#[derive(Debug)]
struct Round<S> {
    /// At most one of each learner.
    statements: Vec<S>,
    verified: NodeSet,
    /// The learners whose signature failed. Their statements are removed.
    failed: NodeSet,
}

impl<S> Default for Round<S> {
    fn default() -> Round<S> {
        Round {
            statements: Vec::new(),
            verified: NodeSet::EMPTY,
            failed: NodeSet::EMPTY,
        }
    }
}

impl<S: Statement> CertificateCollector<S> {
    pub fn new(verifier: CertificateVerifier<S>) -> CertificateCollector<S> {
        CertificateCollector {
            verifier,
            rounds: BTreeMap::new(),
        }
    }

    /// Keeps a statement; false if it was known. Refuses a second, different one, and any after a
    /// signature of the learner failed.
    pub fn add(&mut self, statement: S) -> Result<bool, Refusal> {
        let learner = statement.learner();
        let round = self.rounds.entry(statement.decree()).or_default();
        let mut known = round.statements.iter();
        match known.find(|known| known.learner() == learner) {
            Some(known) if *known == statement => Ok(false),
            None if !round.failed.contains(learner) => {
                round.statements.push(statement);
                Ok(true)
            }
            _ => Err(S::REFUSAL),
        }
    }

    /// The valid statements that agree with this one, ascending by learner, if they are a quorum.
    /// Calls `refused` with each learner whose signature failed.
    pub fn certify(&mut self, statement: &S, mut refused: impl FnMut(NodeId)) -> Option<Vec<S>> {
        let round = self.rounds.get_mut(&statement.decree())?;
        if round.agreeing(statement).count() < self.verifier.quorum {
            return None;
        }
        let fresh = round.agreeing(statement).copied();
        let fresh: Vec<S> = fresh
            .filter(|one| !round.verified.contains(one.learner()))
            .collect();
        let valid = self.verifier.verify(&fresh);
        round.verified = round.verified.union(valid);
        for learner in fresh.iter().map(S::learner) {
            if !valid.contains(learner) {
                round.failed.insert(learner);
                round.remove(learner);
                refused(learner);
            }
        }
        let mut quorum: Vec<S> = round.agreeing(statement).copied().collect();
        quorum.sort_unstable_by_key(S::learner);
        (quorum.len() >= self.verifier.quorum).then_some(quorum)
    }

    pub fn statements(&self, decree: Decree) -> &[S] {
        let round = self.rounds.get(&decree);
        round.map_or(&[], |round| &round.statements)
    }

    /// Replaces the learner's statement by this valid one.
    pub fn put_verified(&mut self, statement: S) {
        let round = self.rounds.entry(statement.decree()).or_default();
        round.remove(statement.learner());
        round.statements.push(statement);
        round.verified.insert(statement.learner());
    }

    pub fn forget_below(&mut self, decree: Decree) {
        self.rounds = self.rounds.split_off(&decree);
    }

    /// Drops the oldest statement of a learner that has more than `statements_max`.
    pub fn bound(&mut self, learner: NodeId, statements_max: usize) {
        self.bound_except(learner, statements_max, |_| false);
    }

    /// The same, but the statements about a decree that `is_kept` stay, and do not count.
    pub(crate) fn bound_except(
        &mut self,
        learner: NodeId,
        statements_max: usize,
        is_kept: impl Fn(Decree) -> bool,
    ) {
        let mut counted = self.rounds.iter_mut().filter(|(decree, round)| {
            !is_kept(**decree) && round.statements.iter().any(|one| one.learner() == learner)
        });
        if let Some((_, oldest)) = counted.next()
            && counted.count() >= statements_max
        {
            oldest.remove(learner);
        }
        self.rounds.retain(|_, round| !round.statements.is_empty());
    }
}

impl<S: Statement> Round<S> {
    fn agreeing(&self, statement: &S) -> impl Iterator<Item = &S> {
        self.statements
            .iter()
            .filter(move |other| other.agrees_with(statement))
    }

    fn remove(&mut self, learner: NodeId) {
        self.statements.retain(|one| one.learner() != learner);
        self.verified.remove(learner);
    }
}
