use std::collections::VecDeque;

use twostep_net::pool::Pool;
use twostep_protocol::__private::name_client;

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Limits};
use crate::execution::link::Link;
use crate::execution::notes::Note;
use crate::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use crate::types::{ClientId, Seq, SessionId, Timestamp};

const KEYS: ClientId = ClientId([1; 16]);
const NAMED: ClientId = ClientId([2; 16]);

/// Whom a proof shows as the sender of a request of [`KEYS`] that names [`NAMED`].
fn sender(kind: RequestKind, version: u32, skipped: Option<Vec<u32>>) -> ClientId {
    let epoch = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
    let scope = epoch.scope();
    let mut writer = BundleWriter::new(KEYS);
    name_client(&mut writer, NAMED);
    assert!(writer.push(&Request {
        kind,
        session: SessionId::opening(Decree(1)),
        seq: Seq(1),
        operation: &[0; 8],
    }));
    let bytes = Body::from_vec(writer.finish_bare(&scope).to_vec());
    let mut waiting = VecDeque::from([Bundle::parse(bytes, &scope, epoch.limits()).unwrap()]);
    let batch = Batch::assemble(Timestamp(1), &Pool::default(), &scope, &mut waiting, 4096);
    let note = skipped.map(|skipped| Note {
        skipped,
        ..Note::default()
    });
    let mut shown = None;
    let link = Link {
        before: Digest::ZERO,
        outcome: Digest::ZERO,
    };
    let marks = note.map(|note| (note, link));
    let added = Proven::default().add(Decree(2), version, (batch, marks), &mut |one| {
        shown = Some(one.client);
    });
    assert!(added.is_ok());
    shown.unwrap()
}

#[test]
fn a_proof_shows_the_named_client_only_if_the_learners_took_its_request() {
    for kind in [RequestKind::Operation, RequestKind::Part] {
        assert_eq!(sender(kind, 5, Some(vec![])), NAMED);
        assert_eq!(sender(kind, 5, Some(vec![1])), KEYS);
        assert_eq!(sender(kind, 5, None), KEYS);
        assert_eq!(sender(kind, 4, None), NAMED);
    }
}
