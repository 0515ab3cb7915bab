//! What a cluster runs. Each learner signs its own profile, and a reader believes f+1 of them.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Signable, Signature, Signed};
use twostep_net::{Address, Transport};

use super::pages::News;
use crate::configuration::Configuration;
use crate::execution::kind::MachineKind;
use crate::types::{NodeId, Party};

/// The state machine of a learner, and how long it keeps the order. 0 is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub state_machine: MachineKind,
    pub order_bytes: u64,
    pub order_age_s: u64,
}

/// A profile as it travels. It is valid in one epoch. Its text is signed and parsed later, so a
/// profile of a newer release does not spoil the page around it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SignedProfile {
    text: String,
    signature: Signature,
}

struct ProfileText<'a>(&'a str);

impl Signable for ProfileText<'_> {
    const CONTEXT: Context = Context::Announcement;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // An announcement has an address from byte 16 on, and no address has a zero byte.
        out.extend_from_slice(&[0; 17]);
        out.extend_from_slice(self.0.as_bytes());
    }
}

impl SignedProfile {
    /// None unless this learner signed it.
    pub fn open(&self, present: &Configuration, node: NodeId) -> Option<Profile> {
        let learner = present.member(node).filter(|one| one.roles.learner)?;
        let signed = Signed {
            signer: Party::Node(node),
            content: ProfileText(&self.text),
            signature: self.signature,
        };
        signed.check(&present.scope(), &learner.public.sign).ok()?;
        serde_json::from_str(&self.text).ok()
    }
}

impl Profile {
    pub fn sign(self, present: &Configuration, me: NodeId, identity: &Identity) -> SignedProfile {
        let text = serde_json::to_string(&self).expect("a profile has a form in JSON");
        let signed = identity
            .signing()
            .sign(&present.scope(), Party::Node(me), ProfileText(&text));
        SignedProfile {
            signature: signed.signed().signature,
            text,
        }
    }

    /// Asks all learners at once. None if no f+1 of them name the same state machine in time: they
    /// may be down, or run a release that does not tell.
    pub fn ask(
        known: &Arc<Configuration>,
        nodes: &[(NodeId, Address)],
        transport: Transport,
        patience: Duration,
    ) -> Option<Profile> {
        let (until, (sender, answers)) = (Instant::now() + patience, mpsc::channel());
        let learners = nodes
            .iter()
            .filter(|(node, _)| known.learners().contains(*node));
        let asked = learners.filter_map(|(_, address)| {
            let (known, address, sender) = (Arc::clone(known), address.clone(), sender.clone());
            let ask = move || {
                let news = News::ask(&address, transport, &known).ok();
                let _ = sender.send(news.and_then(|news| Some((news.renewal.node, news.profile?))));
            };
            let thread = thread::Builder::new().name("profile".to_owned());
            thread.spawn(ask).ok()
        });
        let (mut waiting, needed) = (asked.count(), known.f() + 1);
        // By signer, because a liar may show the page of another node.
        let mut told = BTreeMap::new();
        while waiting > 0 && told.len() + waiting >= needed {
            let Ok(answer) = answers.recv_timeout(until.saturating_duration_since(Instant::now()))
            else {
                break;
            };
            waiting -= 1;
            told.extend(answer);
            if let Some((_, profile)) = answer
                && told.values().filter(|one| **one == profile).count() >= needed
            {
                return Some(profile);
            }
        }
        Profile::agreed(&Vec::from_iter(told.into_values()), needed)
    }

    /// The state machine of `needed` learners, and the longest retention that as many of them have.
    fn agreed(told: &[Profile], needed: usize) -> Option<Profile> {
        let running = |kind| told.iter().filter(move |one| one.state_machine == kind);
        let mut kinds = told.iter().map(|one| one.state_machine);
        let state_machine = kinds.find(|kind| running(*kind).count() >= needed)?;
        let longest = |limit: fn(&Profile) -> u64| {
            let mut limits: Vec<u64> = running(state_machine).map(limit).collect();
            limits.sort_unstable_by_key(|limit| limit.wrapping_sub(1));
            limits[limits.len() - needed]
        };
        Some(Profile {
            state_machine,
            order_bytes: longest(|one| one.order_bytes),
            order_age_s: longest(|one| one.order_age_s),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_liar_chooses_neither_the_state_machine_nor_a_short_retention() {
        let told = |state_machine, order_bytes| Profile {
            state_machine,
            order_bytes,
            order_age_s: 0,
        };
        let (null, store) = (MachineKind::Null, MachineKind::KeyValue);
        assert_eq!(Profile::agreed(&[told(store, 0), told(null, 0)], 2), None);
        let all = [
            told(null, 1),
            told(null, 0),
            told(null, 900),
            told(store, 0),
        ];
        assert_eq!(Profile::agreed(&all, 2), Some(told(null, 900)));
    }
}
