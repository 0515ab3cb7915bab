//! The checkpoints that this node signed, those that are certified, and the window above the newest
//! one.
//!
//! A certificate moves the window once its record is stored: a report must name the base of its
//! votes.

use crate::configuration::Configuration;
use crate::machine::{Record, Refusal, Retransmission};
use crate::message::{Certificate, Checkpoint, Ending, Message, SignedCheckpoint};
use crate::protocol::ordering::checkpoint::Checkpoints;
use crate::protocol::outbox::PendingSend;
use crate::protocol::turn::Turn;
use crate::timing::retransmission::Resend;
use crate::types::{Decree, Time};

pub(crate) struct Checkpointing {
    /// What learners signed, and the newest certificate.
    pub certified: Checkpoints,
    /// The newest certified checkpoint whose record is stored. The window is above it.
    pub low: Decree,
    pub low_certificate: Option<Certificate>,
    /// The newest checkpoint that this node signed, retransmitted until it is certified.
    own: Option<(SignedCheckpoint, Resend)>,
    /// The node signs nothing up to here again, so it never signs two different checkpoints.
    pub signed: Decree,
    /// Checkpoints that were executed while the journal took no records.
    postponed: Vec<Checkpoint>,
}

impl Checkpointing {
    pub fn new(configuration: &Configuration) -> Checkpointing {
        Checkpointing {
            certified: Checkpoints::new(configuration),
            low: configuration.base(),
            low_certificate: configuration.origin().map(Certificate::of_origin),
            own: None,
            signed: configuration.base(),
            postponed: Vec::new(),
        }
    }

    /// Signs a checkpoint, unless this node signed it before. Nobody else needs one below `low`, but a
    /// start compares the state that the node has kept with it.
    pub fn sign(&mut self, checkpoint: Checkpoint, turn: &mut Turn<'_>) {
        let decree = checkpoint.decree;
        if !turn.outbox.is_writable() {
            self.postponed.push(checkpoint);
        } else if decree > self.signed {
            self.signed = decree;
            let member = turn.member;
            let signs = u64::from(!member.crash_only());
            member.signed.count(|signed| signed.checkpoints += signs);
            let signed = self
                .certified
                .sign(checkpoint, member.me, member.signing_key());
            turn.store(&Record::Checkpoint(signed));
            if decree >= self.certified.low() {
                turn.send_after_sync(PendingSend::Checkpoint(signed));
            }
        }
    }

    /// The node's checkpoint is durable: sends it to the others.
    pub fn send(&mut self, signed: SignedCheckpoint, turn: &mut Turn<'_>) {
        turn.send(turn.member.others(), &Message::Checkpoint(signed));
        self.own = Some((signed, Resend::said(turn.now, turn.member.t0())));
    }

    /// After a restart: the newest checkpoint that the node had signed. The others may lack it.
    pub fn restore(&mut self, signed: SignedCheckpoint) {
        self.signed = signed.checkpoint.decree;
        self.own = Some((signed, Resend::overdue()));
    }

    pub fn own(&self) -> Option<SignedCheckpoint> {
        self.own.as_ref().map(|(signed, _)| *signed)
    }

    pub fn retransmit(&mut self, turn: &mut Turn<'_>) {
        let low = self.certified.low();
        self.own.take_if(|(own, _)| own.checkpoint.decree <= low);
        if let Some((own, resend)) = &mut self.own
            && resend.due(turn.now, turn.member.t0())
        {
            turn.send(turn.member.others(), &Message::Checkpoint(*own));
            turn.retransmitted(Retransmission::Checkpoint);
        }
    }

    pub fn on_signed(
        &mut self,
        signed: SignedCheckpoint,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let refused = |node| turn.refuse(node, Refusal::BadCheckpoint);
        if self.certified.claim(signed, refused)?.is_some() {
            self.store_low(turn);
        }
        Ok(())
    }

    /// Takes a certificate from any node. Returns whether it is new.
    pub fn on_certificate(
        &mut self,
        certificate: Certificate,
        turn: &mut Turn<'_>,
    ) -> Result<bool, Refusal> {
        let new = self.certified.certificate(certificate)?;
        if new {
            self.store_low(turn);
        }
        Ok(new)
    }

    /// Records the newest certificate. The window moves once the record is stored.
    fn store_low(&self, turn: &mut Turn<'_>) {
        if turn.outbox.is_writable() {
            let certificate = self.certified.newest().expect("a checkpoint was certified");
            turn.store(&Record::Low(certificate.clone()));
            turn.send_after_sync(PendingSend::Low(certificate.clone()));
        }
    }

    /// The journal works again: records and signs what waited for it.
    pub fn resume(&mut self, turn: &mut Turn<'_>) {
        let newest = self.certified.newest().map(|newest| newest.decree);
        if newest > turn.outbox.pending_low().max(Some(self.low)) {
            self.store_low(turn);
        }
        for checkpoint in std::mem::take(&mut self.postponed) {
            self.sign(checkpoint, turn);
        }
    }

    /// The record of a certificate is stored. Returns whether the window moves.
    pub fn advance(&mut self, certificate: Certificate) -> bool {
        let moves = certificate.decree > self.low;
        if moves {
            self.low = certificate.decree;
            self.low_certificate = Some(certificate);
        }
        moves
    }

    /// Where the epoch ends, as the certificate of the window says.
    pub fn ending(&self) -> Ending {
        let low = self.low_certificate.as_ref();
        low.map_or(Ending::OPEN, |certificate| certificate.ending)
    }

    /// A snapshot replaced the state that these checkpoints are about. The node executes and signs
    /// them again.
    pub fn forget_postponed(&mut self) {
        self.postponed.clear();
    }

    pub fn deadline(&self) -> Option<Time> {
        self.own.as_ref().and_then(|(_, resend)| resend.at())
    }
}
