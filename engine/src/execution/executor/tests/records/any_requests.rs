//! A client may put heads, members and annexes in any order. Readers must still get exactly what the
//! state machine got, in each protocol version.

use std::sync::Mutex;

use super::super::quotas::scene::{ADMINS, Learner, WRITER, client_id, cluster_of};
use super::super::*;
use super::scene::{ON, call_of, events};
use crate::execution::append_batch::{encode_single, requests_of};
use crate::execution::entries::Unpacked;
use crate::execution::null::Null;
use crate::message::part::Append;

struct Keeping(Arc<Mutex<Vec<Vec<u8>>>>);

impl StateMachine for Keeping {
    fn execute(&mut self, _: &Context, operation: &[u8], _: &mut Vec<u8>) {
        self.0.lock().unwrap().push(operation.to_vec());
    }

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Null.snapshot()
    }

    fn restore(&mut self, _: &mut dyn ChunkSource) -> io::Result<()> {
        unreachable!("this test loads no snapshot")
    }
}

/// The requests of each kind of append, and some others.
fn pieces() -> Vec<Vec<(RequestKind, Vec<u8>)>> {
    let (key, operation) = (None, &b"single"[..]);
    let calls = [
        call_of(&events(20), None, true),
        call_of(&events(20), Some(1), true),
        call_of(&events(2), None, false),
        encode_single(Append { key, operation }),
    ];
    let split = calls.iter().map(|bytes| {
        let whole = Request {
            kind: RequestKind::Part,
            ..call(SessionId::NONE, 0, bytes)
        };
        let requests = requests_of(&whole).unwrap().into_iter();
        Vec::from_iter(requests.map(|one| (one.kind, one.operation.to_vec())))
    });
    let others = [
        (RequestKind::Operation, b"plain".to_vec()),
        (RequestKind::Admin, b"x".to_vec()),
        (RequestKind::Query, Vec::new()),
    ];
    let whole = Vec::from_iter(split);
    let lone = whole
        .iter()
        .flatten()
        .cloned()
        .chain(others)
        .map(|one| vec![one]);
    whole.iter().cloned().chain(lone).collect()
}

proptest! {
    #[test]
    fn readers_get_what_the_state_machine_got(
        version in 3_u32..=5,
        drawn in prop::collection::vec((any::<prop::sample::Index>(), 0_u8..8), 1..12),
    ) {
        let got = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let mut learner = Learner::of(cluster_of(version), Keeping(Arc::clone(&got)));
        learner.executor.keep_stream(1 << 20);
        let change = learner.signed(vec![ON], &ADMINS);
        drop(learner.call(ADMINS[0], RequestKind::Admin, &change));
        learner.open(WRITER);
        let (session, pieces) = (id(learner.executor.executed().0, 0), pieces());
        let (mut seq, mut requests) = (1, Vec::new());
        for (piece, choice) in &drawn {
            seq += u64::from(*choice >= 4);
            let session = if *choice == 0 { SessionId::NONE } else { session };
            let piece = piece.get(&pieces).iter();
            requests.extend(piece.map(|(kind, bytes)| Request { kind: *kind, ..call(session, seq, bytes) }));
        }
        let bundle = bundle(&learner.configuration, client_id(WRITER), &requests);
        // A leader may order it twice.
        let batch = learner.batch(&[bundle.clone(), bundle]);
        learner.executor.execute(learner.executor.executed().next(), &batch);
        let recent = learner.executor.stream().lock();
        let decree = recent.get(recent.executed).unwrap().0.clone();
        let mut streamed = Vec::new();
        decree.operations(|index, _, operation| streamed.push((index, operation.to_vec())));
        let unpacked = Unpacked::whole(decree).unwrap();
        let entries = unpacked.entries().map(|one| (one.index, one.operation.to_vec()));
        prop_assert_eq!(&Vec::from_iter(entries), &streamed);
        let got = got.lock().unwrap();
        prop_assert!(streamed.iter().map(|one| &one.1).eq(got.iter()));
        prop_assert_eq!(recent.offsets.next, if version == 5 { got.len() as u64 } else { 0 });
    }
}
