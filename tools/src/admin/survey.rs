//! Asks the nodes before a change: where they are, what their programs can do, and which keys they
//! want in the next epoch.

use std::collections::BTreeMap;
use std::thread;

use anyhow::{Result, bail};
use twostep_engine::__private::consumers::{OwnRetention, own_retention};
use twostep_engine::client::Cluster;
use twostep_engine::configuration::{Configuration, Successor};
use twostep_engine::discovery::{Announcement, News};
use twostep_engine::types::NodeId;
use twostep_net::{Address, Transport};

pub struct Survey {
    /// With the addresses to which nodes have moved.
    pub cluster: Cluster,
    answers: BTreeMap<NodeId, News>,
}

impl Survey {
    /// Asks all nodes at once, and then those that have moved.
    pub fn take(cluster: Cluster, transport: Transport) -> Survey {
        let (all, answers) = (cluster.nodes.clone(), BTreeMap::new());
        let mut survey = Survey { cluster, answers };
        survey.ask(&all, transport);
        let mut moved = Vec::new();
        for (node, address) in &mut survey.cluster.nodes {
            let announced = survey
                .answers
                .values()
                .filter_map(|news| news.announcement(*node));
            let newest = announced.max_by_key(|one| one.number);
            if let Some(new) = newest.and_then(Announcement::moved_to) {
                address.clone_from(&new);
                moved.push((*node, new));
            }
        }
        survey.ask(&moved, transport);
        survey
    }

    fn ask(&mut self, nodes: &[(NodeId, Address)], transport: Transport) {
        let now = &self.cluster.configuration;
        let ask = |(node, address): &(NodeId, Address)| {
            now.member(*node)?;
            let news = News::ask(address, transport, now).ok()?;
            (news.births.is_empty() && news.renewal.node == *node).then_some((*node, news))
        };
        thread::scope(|scope| {
            let start = |node| thread::Builder::new().spawn_scoped(scope, move || ask(node));
            let threads: Vec<_> = nodes.iter().flat_map(start).collect();
            self.answers
                .extend(threads.into_iter().filter_map(|thread| thread.join().ok()?));
        });
    }

    pub fn has_answered(&self, node: NodeId) -> bool {
        self.answers.contains_key(&node)
    }

    /// What the learners that have answered keep by their own options.
    pub fn own_retentions(&self) -> impl Iterator<Item = (NodeId, OwnRetention)> {
        self.answers
            .iter()
            .filter_map(|(node, news)| Some((*node, own_retention(news)?)))
    }

    /// Gives each node that stays the keys that it offers.
    pub fn renew(&self, next: &mut Successor) {
        let mut taken: Vec<_> = next.members.iter().map(|member| member.public).collect();
        let stay = next.staying(&self.cluster.configuration);
        for news in stay.iter().filter_map(|node| self.answers.get(&node)) {
            // Two liars could offer the same keys, to make each change invalid.
            if !taken.contains(&news.renewal.public) {
                taken.push(news.renewal.public);
                next.renewals.push(news.renewal);
            }
        }
    }

    /// Fails if the nodes that stay could not run this epoch.
    pub fn check(&self, after: &Configuration) -> Result<()> {
        let now = &self.cluster.configuration;
        let (version, release) = (after.version(), after.release());
        let switches = (version, release) != (now.version(), now.release());
        let mut silent = Vec::new();
        for node in after.stayed().iter() {
            match self
                .answers
                .get(&node)
                .and_then(|news| news.announcement(node))
            {
                Some(own) if switches && (own.version < version || own.release < release) => bail!(
                    "the program of node {node} knows only version {} and release {}; upgrade it first, as docs/upgrading.md says",
                    own.version,
                    own.release
                ),
                Some(_) => {}
                None => silent.push(node.to_string()),
            }
        }
        if silent.len() > after.f() {
            bail!(
                "nodes {} do not answer, and the cluster would tolerate only {} of them; start or \
                 remove them first",
                silent.join(", "),
                after.f()
            );
        }
        Ok(())
    }
}
