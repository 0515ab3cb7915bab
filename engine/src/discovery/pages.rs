//! The public pages of a node, and how to read them. Only what proves itself is believed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twostep_net::__private::PageSource;
use twostep_net::pool::Pool;
use twostep_net::{Address, Transport};
use twostep_protocol::certificates::prove_birth;

use super::announcement::{Announcement, SignedAnnouncement};
use super::held_snapshot::HeldSnapshot;
use super::profile::{Profile, SignedProfile};
use crate::configuration::{Configuration, Renewal};
use crate::message::wire::{self, Bounds};
use crate::message::{Birth, Message};
use crate::types::NodeId;

/// The text of the cluster file, which describes the first epoch.
pub(crate) const CLUSTER_FILE_PAGE: u32 = 0;
/// A [`NodePage`] as JSON.
pub(crate) const NODE_PAGE: u32 = 1;
/// The `Birth` that ends the first epoch. Those of later epochs follow.
pub(crate) const FIRST_BIRTH_PAGE: u32 = 2;

/// How long a node may take for one page, at first.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

/// What a node knows in its present epoch.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodePage {
    pub epoch: u32,
    pub renewal: Renewal,
    pub announcements: Vec<SignedAnnouncement>,
    /// Only learners have one, from release 0.3.0 on.
    pub profile: Option<SignedProfile>,
    /// Only from a learner that holds a certified snapshot of this epoch, from release 0.5.0 on.
    pub snapshot: Option<HeldSnapshot>,
}

/// What one node has proved.
#[derive(Debug)]
pub struct News {
    /// How the epochs ended, from the one that the reader knew.
    pub births: Vec<Birth>,
    /// The epoch after these.
    pub configuration: Arc<Configuration>,
    /// The keys that the node offers for the epoch after that.
    pub renewal: Renewal,
    /// What members of its epoch say about themselves. Unverified: the caller verifies the new ones.
    pub(crate) announcements: Vec<SignedAnnouncement>,
    /// What the node says that it runs.
    pub(crate) profile: Option<Profile>,
    /// Whether the node is a learner, and says that it holds a certified snapshot of its epoch.
    pub(crate) holds_snapshot: bool,
}

impl News {
    /// Asks the node at `address`. This blocks, for some seconds if it does not answer.
    ///
    /// # Errors
    /// If it does not answer, is behind `known`, or cannot prove what it says.
    pub fn ask(
        address: &Address,
        transport: Transport,
        known: &Arc<Configuration>,
    ) -> io::Result<News> {
        let mut source = PageSource::resolve(address, transport)?;
        News::read(known, |page| source.read(page, &[], PATIENCE))
    }

    pub(super) fn read(
        known: &Arc<Configuration>,
        mut page: impl FnMut(u32) -> io::Result<Vec<u8>>,
    ) -> io::Result<News> {
        let unproved = || {
            let what = "it cannot prove that it is a present member of this cluster";
            io::Error::new(io::ErrorKind::InvalidData, what)
        };
        let NodePage {
            epoch,
            renewal,
            mut announcements,
            profile,
            snapshot,
        } = serde_json::from_slice(&page(NODE_PAGE)?)?;
        let (mut configuration, mut births) = (Arc::clone(known), Vec::new());
        for ended in known.epoch().0..epoch {
            let birth = decode_birth(&page(FIRST_BIRTH_PAGE + ended)?, &configuration)
                .ok_or_else(unproved)?;
            configuration = Arc::new(prove_birth(&configuration, &birth).ok_or_else(unproved)?);
            births.push(birth);
        }
        let member = configuration.member(renewal.node).ok_or_else(unproved)?;
        if !renewal.is_valid(&configuration.scope(), &member.public) {
            return Err(unproved());
        }
        announcements.truncate(configuration.nodes().len());
        Ok(News {
            profile: profile.and_then(|signed| signed.open(&configuration, renewal.node)),
            births,
            holds_snapshot: snapshot.is_some_and(|it| it.is_of(&configuration, renewal.node)),
            configuration,
            renewal,
            announcements,
        })
    }

    /// What a node says about itself, if the one that was asked can prove it.
    pub fn announcement(&self, node: NodeId) -> Option<&Announcement> {
        let found = self
            .announcements
            .iter()
            .find(|one| one.content.node == node)?;
        found
            .is_valid(&self.configuration)
            .then_some(&found.content)
    }
}

/// Reads a page at the first address of a name that answers.
pub(crate) fn read_page(
    address: &Address,
    transport: Transport,
    page: u32,
    note: &[u8],
) -> io::Result<Vec<u8>> {
    PageSource::resolve(address, transport)?.read(page, note, PATIENCE)
}

/// A birth as pages and files have it.
pub(crate) fn encode_birth(birth: &Birth) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode(&Message::Birth(Box::new(birth.clone())), &mut bytes);
    bytes
}

/// Decodes the birth that ends the epoch `present`. It checks no signature.
pub(crate) fn decode_birth(bytes: &[u8], present: &Configuration) -> Option<Birth> {
    match wire::decode(bytes, &Pool::new(0), &Bounds::of(present)) {
        Ok(Message::Birth(birth)) => Some(*birth),
        _ => None,
    }
}
