//! A client counts the answers of each epoch apart: each epoch has its own f liars.

use std::sync::Arc;

use twostep_engine::client::{
    CallOutcome, ClientCore, ClientEffects, ClientSetup, OpenError, ReadOutcome, SessionHandle,
};
use twostep_engine::configuration::{Configuration, Limits};
use twostep_engine::message::batch::Bundle;
use twostep_engine::message::wire::write_replies;
use twostep_engine::message::{Message, Outcome, Reply, ReplyEntries};
use twostep_engine::quorum::FaultModel::Fab;
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency, SessionId, Time};
use twostep_net::pool::Pool;
use twostep_sim::topology::{Topology, client_identity, configuration};

#[test]
fn answers_of_two_epochs_do_not_add_up() {
    let cluster = Arc::new(configuration(Fab, 1, Topology::Shared, Limits::default()).unwrap());
    let setup = ClientSetup::new(Arc::clone(&cluster), client_identity(0), 1);
    let (mut core, now) = (ClientCore::new(setup.unwrap()), Time(1));
    let mut host = Host {
        cluster: Arc::clone(&cluster),
        answer: Vec::new(),
        opened: false,
    };
    cluster.nodes().iter().for_each(|node| core.link_up(node));
    core.open_session(1, now).unwrap();
    core.flush(now, &mut host);
    let answer = host.answer.clone();
    let found = Message::Found {
        regency: Regency(0),
        entries: ReplyEntries::new(&answer),
    };
    core.on_message(now, NodeId(0), &found, &mut host);
    core.enter(cluster, client_identity(0), now).unwrap();
    core.on_message(now, NodeId(1), &found, &mut host);
    assert!(!host.opened, "both may be liars");
    core.on_message(now, NodeId(2), &found, &mut host);
    assert!(host.opened);
}

struct Host {
    cluster: Arc<Configuration>,
    /// To the Open that the client sent.
    answer: Vec<u8>,
    opened: bool,
}

impl ClientEffects for Host {
    fn send(&mut self, _: NodeSet, message: &Message<'_>) {
        let Message::Submit { bundle, .. } = message else {
            return;
        };
        let (scope, limits) = (self.cluster.scope(), self.cluster.limits());
        let bundle = Bundle::parse(Pool::new(0).copy(bundle), &scope, limits).unwrap();
        let open = bundle.view().requests().next().unwrap();
        let reply = Reply {
            session: open.session,
            seq: open.seq,
            decree: Decree(3),
            outcome: Outcome::Opened(SessionId::new(3, 0)),
        };
        write_replies([reply], &mut self.answer);
    }

    fn opened(&mut self, _: SessionHandle, _: u64, _: Result<SessionId, OpenError>) {
        self.opened = true;
    }

    fn done(&mut self, _: SessionHandle, _: u64, _: CallOutcome<'_>) {}

    fn answered(&mut self, _: u64, _: ReadOutcome<'_>) {}
}
