//! Asks the learners for their profiles, and believes f+1 of them.

#![expect(clippy::disallowed_types, reason = "a part of the host, with clocks")]

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use twostep_net::{Address, Transport};

use super::pages::News;
use super::profile::Profile;
use crate::configuration::Configuration;
use crate::types::NodeId;

impl Profile {
    /// Asks all learners at once. None if no f+1 of them name the same state machine in time: they
    /// may be down, or run a release that does not tell.
    #[expect(clippy::disallowed_methods, reason = "it waits for real sockets")]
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
    use crate::execution::kind::MachineKind;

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
