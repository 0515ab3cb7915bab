//! How a client reads the order from the learners, without trust in any of them (protocol.md
//! section 14). No part of this has a clock or a socket, so the simulator runs it, too.
//!
//! | file | content |
//! |---|---|
//! | `messages` | questions and answers. They pass the replica by |
//! | `inquiry`, `holdings` | further questions, for repair and proofs; which decrees a learner has |
//! | `request` | decodes every kind of question |
//! | `answers` | what a learner answers |
//! | `links`, `learner_links`, `survey` | what a host provides; one question to several learners |
//! | `fetcher` | gets verifiable bytes from the quickest learners, with a window in flight |
//! | `reader`, `digests`, `decrees` | digests from f+1 learners, and then their decrees |
//! | `held`, `subscription` | questions that learners hold until something changes; where a client has one |
//! | `tail`, `awaited_change` | each new decree as it is decided; the next change of some keys |
//! | `note_tally`, `sources`, `unchecked_bodies` | when a current follower believes a note; who sends it the bodies; where they wait |
//! | `summaries` | the same digests from one learner, if they lead to known results |
//! | `snapshot_pieces` | the pieces of a certified snapshot, from any learners |
//! | `replay` | executes what was read, and compares the results with certified checkpoints |
//!
//! `node/order/` keeps the order on disk.

pub mod answers;
pub(crate) mod awaited_change;
mod body_patience;
pub(crate) mod decrees;
mod digests;
pub mod direct;
pub(crate) mod fetcher;
pub(crate) mod held;
pub(crate) mod holdings;
pub(crate) mod inquiry;
mod learner_links;
pub(crate) mod links;
pub mod messages;
mod note_tally;
pub mod reader;
pub mod replay;
pub(crate) mod request;
pub(crate) mod snapshot_pieces;
mod sources;
mod subscription;
pub(crate) mod summaries;
pub(crate) mod survey;
pub(crate) mod tail;
mod unchecked_bodies;

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use twostep_net::pool::Pool;
use twostep_protocol::certificates::CertificateVerifier;

use self::messages::{Answer, Content, Question, Topic};
use crate::configuration::Configuration;
use crate::message::wire::{self, Bounds};
use crate::message::{Certificate, Message, SignedCheckpoint};
use crate::types::{Decree, NodeId};

/// The learners of the present epoch, as one who asks reaches them.
pub trait Learners {
    /// The present epoch, and its leader.
    fn view(&self) -> (Arc<Configuration>, NodeId);

    /// None if no answer comes in time.
    fn ask(&self, node: NodeId, question: Question) -> impl Future<Output = Option<Answer>>;

    /// Waits for some milliseconds.
    fn pause(&self) -> impl Future<Output = ()>;
}

/// The oldest certificate from this decree on that some learner shows. `epochs` begins with the first.
pub async fn certificate_from(
    learners: &impl Learners,
    epochs: &[Arc<Configuration>],
    from: Decree,
) -> Option<Certificate> {
    let question = Question::about(Topic::Certificate, from.0);
    let answers = ask_most(learners, question).await.into_iter();
    let certificates = answers.filter_map(|(_, bytes)| read_certificate(epochs, &bytes));
    let certificates = certificates.filter(|certificate| certificate.decree >= from);
    certificates.min_by_key(|certificate| certificate.decree)
}

/// The bytes that all learners but f send.
pub async fn ask_most(learners: &impl Learners, question: Question) -> Vec<(NodeId, Vec<u8>)> {
    let (configuration, _) = learners.view();
    let nodes = configuration.learners();
    let ask = async |node| Some((node, learners.ask(node, question).await?));
    let asked: FuturesUnordered<_> = nodes.iter().map(ask).collect();
    let answers = asked.filter_map(std::future::ready);
    let answers: Vec<_> = answers
        .take(nodes.len() - configuration.f())
        .collect()
        .await;
    let bytes = answers
        .into_iter()
        .filter_map(|(node, answer)| match answer.content {
            Content::Bytes(bytes) => Some((node, bytes)),
            _ => None,
        });
    bytes.collect()
}

pub fn write_certificate(certificate: &Certificate) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode(&Message::Certificate(certificate.clone()), &mut bytes);
    bytes
}

/// None unless a quorum of the epoch of its decree has signed it. In mode `crash` nobody signs.
pub fn read_certificate(epochs: &[Arc<Configuration>], bytes: &[u8]) -> Option<Certificate> {
    epochs.iter().find_map(|epoch| {
        let decoded = wire::decode(bytes, &Pool::new(0), &Bounds::of(epoch));
        let Ok(Message::Certificate(certificate)) = decoded else {
            return None;
        };
        epoch_of(epochs, certificate.decree).filter(|of| of.epoch() == epoch.epoch())?;
        let (quorum, every) = (epoch.quorums().checkpoint, epoch.limits().checkpoint_every);
        let claims: Vec<SignedCheckpoint> = certificate.claims().collect();
        CertificateVerifier::new(epoch, quorum, every)
            .prove(&claims)
            .ok()?;
        Some(certificate)
    })
}

/// The epoch that has ordered a decree, unless that is later than all these.
pub fn epoch_of(epochs: &[Arc<Configuration>], decree: Decree) -> Option<&Arc<Configuration>> {
    epochs.iter().rfind(|epoch| epoch.base() < decree)
}
