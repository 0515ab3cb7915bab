//! The checks of a message that need no state of the replica, for other loops than the one that
//! orders.
//!
//! ```text
//! lane:   bytes ─► decode ─► Precheck::check: parse, hash, this node's tags, signatures ─► Prechecked ──┐ (a queue)
//! order:                                          Replica::take_prechecked ◄────────────────────────────┘
//! ```
//!
//! Only bundles and proposals are worth it: these are hashed and carry what clients authenticate.
//! The outcome depends on the message and the configuration alone, so a replica does the same with
//! a [`Prechecked`] as with the plain message. It gets malformed messages as they are, and counts
//! them.
//!
//! *Bounds.* A replica checks only what it would order or vote for. A lane does the same, as far as
//! a slightly old [`Horizon`] tells, and checks each decree once in a regency. A wrong guess costs
//! one check, or leaves one to the replica. It never changes what is decided.

pub(crate) mod together;

use std::sync::Arc;

use twostep_crypto::Scope;
use twostep_net::pool::{Body, Pool};

use crate::configuration::Configuration;
use crate::machine::Refusal;
use crate::message::Message;
use crate::message::batch::padding::AuthenticatorBound;
use crate::message::batch::{Batch, Bundle};
use crate::message::wire::{self, Bounds};
use crate::protocol::verifier::RequestVerifier;
use crate::protocol::vote::{CheckedBatch, ReceivedProposal, Vote};
use crate::types::{ClientId, Decree, NodeId, Party, Regency};

/// How far the order has come. The checking loop needs to know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Horizon {
    pub regency: Regency,
    pub low: Decree,
}

/// A message with the outcome of these checks. Only this module makes one.
#[derive(Debug)]
pub struct Prechecked(Content);

#[derive(Debug)]
pub(crate) enum Content {
    Submit {
        client: ClientId,
        retry: bool,
        bundle: Bundle,
        /// Whether its client made it, if that was checked.
        authentic: Option<Result<(), Refusal>>,
    },
    Propose {
        from: NodeId,
        proposal: ReceivedProposal,
    },
}

impl Prechecked {
    /// A bundle or proposal of this epoch that stays in the buffer of its `message`. Its
    /// authenticators are not checked yet. None for all other bytes.
    pub fn share(
        configuration: &Configuration,
        bounds: &Bounds,
        from: Party,
        message: &Body,
    ) -> Option<Prechecked> {
        let (epoch, bytes) = wire::split_epoch(message);
        let decoded = wire::decode_shared(message, bytes, bounds);
        let decoded = decoded.filter(|_| epoch == wire::short(configuration.epoch()))?;
        Some(Prechecked(match (from, decoded) {
            (Party::Client(client), Message::Submit { retry, bundle }) => {
                let bytes = message.slice(message.len() - bundle.len()..);
                let bundle = Bundle::parse(bytes, &configuration.scope(), configuration.limits());
                Content::Submit {
                    client,
                    retry,
                    bundle: AuthenticatorBound::of(configuration).trim_bundle(bundle.ok()?),
                    authentic: None,
                }
            }
            (
                Party::Node(from),
                Message::Propose {
                    regency,
                    decree,
                    value,
                    seal,
                    body,
                },
            ) => {
                let proposal = ReceivedProposal {
                    vote: Vote::new(regency, decree, value),
                    seal: seal.map(Box::new),
                    body,
                    checked: None,
                };
                Content::Propose { from, proposal }
            }
            _ => return None,
        }))
    }

    pub(crate) fn open(self) -> Content {
        self.0
    }

    /// The client that submitted it, the bytes of its bundle, and whether it is a retry.
    pub fn submitted(&self) -> Option<(ClientId, usize, bool)> {
        match &self.0 {
            Content::Submit {
                client,
                retry,
                bundle,
                ..
            } => Some((*client, bundle.len(), *retry)),
            Content::Propose { .. } => None,
        }
    }

    /// Calls `with` with the plain message and its sender, for a machine that checks for itself.
    pub fn with_plain<T>(&self, with: impl FnOnce(Party, Message<'_>) -> T) -> T {
        let (from, message) = match &self.0 {
            Content::Submit {
                client,
                retry,
                bundle,
                ..
            } => {
                let message = Message::Submit {
                    retry: *retry,
                    bundle: bundle.bytes(),
                };
                (Party::Client(*client), message)
            }
            Content::Propose { from, proposal } => {
                let vote = proposal.vote;
                let message = Message::Propose {
                    regency: vote.regency,
                    decree: vote.decree,
                    value: vote.value,
                    seal: proposal.seal.as_deref().copied(),
                    body: proposal.body.clone(),
                };
                (Party::Node(*from), message)
            }
        };
        with(from, message)
    }
}

/// Makes the checks of one loop. Each loop has one of its own.
#[derive(Clone, Debug)]
pub struct Precheck {
    configuration: Arc<Configuration>,
    scope: Scope,
    me: NodeId,
    accepts: bool,
    verifier: Arc<RequestVerifier>,
    pool: Pool,
    /// By decree modulo the window: the last checked proposal. Repeated ones are not checked again.
    seen: Vec<(Regency, Decree)>,
    /// Whether it leaves the authenticators of bundles to [`together::check_together`].
    collects: bool,
}

impl Precheck {
    /// Panics if `me` is no member of the configuration.
    pub fn new(
        configuration: Arc<Configuration>,
        me: NodeId,
        verifier: Arc<RequestVerifier>,
        pool: Pool,
    ) -> Precheck {
        let member = configuration.member(me);
        let window = usize::try_from(configuration.limits().window).unwrap_or(usize::MAX);
        Precheck {
            scope: configuration.scope(),
            me,
            accepts: member.expect("a replica is a member").roles.acceptor,
            verifier,
            pool,
            seen: vec![(Regency(0), Decree::NONE); window],
            collects: false,
            configuration,
        }
    }

    fn leads(&self, horizon: Horizon) -> bool {
        self.configuration.leader(horizon.regency) == self.me
    }

    /// Checks a message, if that is worth it. Otherwise the replica gets the plain message.
    pub fn check(
        &mut self,
        horizon: Horizon,
        from: Party,
        message: &Message<'_>,
    ) -> Option<Prechecked> {
        match (from, message) {
            (Party::Client(client), Message::Submit { retry, bundle }) => {
                let bundle = self.parse(bundle)?;
                Some(self.submit(horizon, client, *retry, bundle))
            }
            (
                Party::Node(from),
                Message::Propose {
                    regency,
                    decree,
                    value,
                    seal,
                    body,
                },
            ) => {
                let mut proposal = ReceivedProposal {
                    vote: Vote::new(*regency, *decree, *value),
                    seal: seal.map(Box::new),
                    body: body.clone(),
                    checked: None,
                };
                proposal.checked = Some(self.proposal(horizon, from, &proposal)?);
                Some(Prechecked(Content::Propose { from, proposal }))
            }
            _ => None,
        }
    }

    /// The same for an encoded message with a buffer of its own. Its bundle or body stays there.
    pub fn check_shared(
        &mut self,
        horizon: Horizon,
        bounds: &Bounds,
        from: Party,
        message: &Body,
    ) -> Option<Prechecked> {
        Some(
            match Prechecked::share(&self.configuration, bounds, from, message)?.0 {
                Content::Submit {
                    client,
                    retry,
                    bundle,
                    ..
                } => self.submit(horizon, client, retry, bundle),
                Content::Propose { from, mut proposal } => {
                    proposal.checked = self.proposal(horizon, from, &proposal);
                    Prechecked(Content::Propose { from, proposal })
                }
            },
        )
    }

    fn proposal(
        &mut self,
        horizon: Horizon,
        from: NodeId,
        ReceivedProposal { vote, body, .. }: &ReceivedProposal,
    ) -> Option<CheckedBatch> {
        if !self.is_due(horizon, from, vote.regency, vote.decree) {
            return None;
        }
        let mut verifier = self.verifier.batch();
        let limits = self.configuration.limits();
        let batch = Batch::parse(body.clone(), &self.scope, limits, |bundle, digest| {
            if self.accepts {
                verifier.check(bundle, digest);
            }
            Ok::<(), Refusal>(())
        });
        let batch = batch.ok().filter(|batch| batch.value() == vote.value)?;
        let authentic = self.accepts.then(|| verifier.finish());
        let batch = AuthenticatorBound::of(&self.configuration).trim(batch);
        Some(CheckedBatch { batch, authentic })
    }

    fn parse(&self, bytes: &[u8]) -> Option<Bundle> {
        let limits = self.configuration.limits();
        let bundle = Bundle::parse(self.pool.copy(bytes), &self.scope, limits).ok()?;
        Some(AuthenticatorBound::of(&self.configuration).trim_bundle(bundle))
    }

    fn submit(
        &self,
        horizon: Horizon,
        client: ClientId,
        retry: bool,
        bundle: Bundle,
    ) -> Prechecked {
        // The replica may know a retry already. Then it does not check the signature again.
        let authentic = (self.leads(horizon) && !retry && !self.collects).then(|| {
            self.verifier
                .check_submitted(&bundle.view(), &bundle.digest())
        });
        Prechecked(Content::Submit {
            client,
            retry,
            bundle,
            authentic,
        })
    }

    fn is_due(&mut self, horizon: Horizon, from: NodeId, regency: Regency, decree: Decree) -> bool {
        let window = self.configuration.limits().window;
        let open = decree > horizon.low && decree <= horizon.low.plus(window);
        let leads = self.configuration.leader(regency) == from;
        if !(open && leads && regency == horizon.regency) {
            return false;
        }
        let place = usize::try_from(decree.0 % window).expect("below the window");
        let before = std::mem::replace(&mut self.seen[place], (regency, decree));
        before != (regency, decree)
    }
}

#[cfg(test)]
mod tests;
