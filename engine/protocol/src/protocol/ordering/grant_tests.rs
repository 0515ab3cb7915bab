//! What a leader outside a LAN grants to a client with long calls.

use std::time::Duration;

use crate::configuration::Tuning;
use crate::message::batch::{Request, RequestKind};
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::testing::bare_bundle;
use crate::types::{ClientId, Seq, SessionId, Time};

const LONG: usize = 200_000;
static OPERATION: [u8; LONG] = [0; LONG];

/// The grant of the first of these clients, while one long call of each waits.
fn grant_among(clients: u8) -> usize {
    let mut proposer = Proposer::new(64, Duration::from_millis(250));
    for number in 0..clients {
        let request = Request {
            kind: RequestKind::Operation,
            session: SessionId::NONE,
            seq: Seq(1),
            operation: &OPERATION,
        };
        let bundle = bare_bundle(ClientId([number; 16]), [request]);
        let submitted = proposer.submit(bundle, Time(0), &Tuning::default());
        submitted.expect("the queue has room");
    }
    let granted = proposer.grant(ClientId([0; 16]), Time(0));
    granted.expect("the first grant is due") as usize
}

#[test]
fn a_second_long_call_may_follow_only_while_the_queue_is_short() {
    assert!((LONG + 1000..2 * LONG).contains(&grant_among(1)));
    assert!(grant_among(3) < LONG);
}
