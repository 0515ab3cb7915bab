//! Properties of the wire: one encoding per message, no panic on any bytes, every count bounded
//! before it is believed.

mod parts;
mod replies;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use twostep_crypto::{Party, Signature, Signed};
use twostep_engine::message::wire::{Bounds, decode, encode, shows_signatures};
use twostep_engine::message::{
    BoundPlan, Certificate, EndorsedPlan, Message, NAME_BYTES, NewRegency, ProofOfLeadership,
    Report, RequestNames, Seal, Status, Values, Verdict, WireError,
};
use twostep_engine::protocol::regency_change::waiting_requests::TRACKED_MAX;
use twostep_engine::types::{ClientId, Decree, Digest, NodeId, Regency, Value};
use twostep_net::pool::{Body, Pool};
use twostep_sim::testing::{
    self, checkpoint_signature, empty_report, regency_vote, reported_vote, unproven,
};

use parts::parts;

/// f = 1 in mode `fab` with a small window, and with what mode `lean` adds.
const BOUNDS: Bounds = Bounds {
    learners: 4,
    acceptors: 6,
    proposers: 4,
    window: 8,
    lean: true,
    body_bytes_max: 300,
    bundle_bytes_max: 296,
    reply_bytes_max: 40,
};

const KINDS: usize = 59;

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_message_comes_back(parts in parts(), kind in 0..KINDS, before in vec(any::<u8>(), 0..9)) {
        let message = parts.message(kind);
        let mut out = before.clone();
        encode(&message, &mut out);
        let bytes = &out[before.len()..];
        prop_assert_eq!(&out[..before.len()], &before, "encode appends");
        prop_assert!(
            shows_signatures(bytes) || message.signatures() == 0,
            "signatures are told from the first byte"
        );
        prop_assert_eq!(&read(bytes), &Ok(message));
        prop_assert!(bytes.len() <= BOUNDS.message_bytes_max(), "{} bytes", bytes.len());
    }

    #[test]
    fn every_cut_is_an_error_and_so_is_every_tail(parts in parts(), kind in 0..KINDS) {
        let bytes = encoded(&parts.message(kind));
        for len in 0..bytes.len() {
            let answer = read(&bytes[..len]);
            prop_assert!(matches!(answer, Err(WireError::Truncated(_))), "cut at {} of {}: {:?}", len, bytes.len(), answer);
        }
        let longer = [bytes.as_slice(), &[0]].concat();
        prop_assert_eq!(read(&longer), Err(WireError::Trailing(1)));
    }

    #[test]
    #[ignore = "slow"]
    fn a_flipped_bit_is_an_error_or_another_message(parts in parts(), kind in 0..KINDS, bit in any::<Index>()) {
        let message = parts.message(kind);
        let mut bytes = encoded(&message);
        let bit = bit.index(bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(other) = read(&bytes) {
            prop_assert_ne!(&other, &message);
            prop_assert_eq!(encoded(&other), bytes);
        }
    }

    #[test]
    fn damaged_bytes_are_an_error_or_the_one_encoding_of_something(
        parts in parts(),
        kind in 0..KINDS,
        damage in vec((any::<Index>(), prop_oneof![Just(0), Just(1), Just(255), any::<u8>()]), 1..6),
    ) {
        let mut bytes = encoded(&parts.message(kind));
        for (place, byte) in damage {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        if let Ok(message) = read(&bytes) {
            prop_assert_eq!(encoded(&message), bytes);
        }
    }

    #[test]
    fn arbitrary_bytes_are_an_error_or_the_one_encoding_of_something(tag in 0..=69u8, tail in vec(any::<u8>(), 0..400)) {
        let bytes = [&[tag], tail.as_slice()].concat();
        if let Ok(message) = read(&bytes) {
            if let Message::Replies { entries, .. } | Message::Found { entries, .. } = &message {
                let _ = entries.iter().count();
            }
            prop_assert_eq!(encoded(&message), bytes);
        }
    }
}

fn certificate(learners: impl IntoIterator<Item = u16>) -> Certificate {
    let signature = |learner| checkpoint_signature(learner, Digest::ZERO, 0);
    testing::certificate(8, Digest::ZERO, learners.into_iter().map(signature))
}

fn proof(proposers: impl IntoIterator<Item = u16>) -> ProofOfLeadership {
    let vote = |node| unproven(node, regency_vote(3), 7);
    ProofOfLeadership {
        votes: proposers.into_iter().map(vote).collect(),
    }
}

/// A report of one vote for each of these decrees.
fn report(low: Option<Certificate>, decrees: impl IntoIterator<Item = u16>) -> Report {
    let vote = |decree: u16| reported_vote(decree.into(), 0, Digest::ZERO);
    Report {
        low,
        votes: decrees.into_iter().map(vote).collect(),
        ..empty_report(3)
    }
}

fn new_regency(
    proof: ProofOfLeadership,
    acceptors: impl IntoIterator<Item = u16>,
    report: &Report,
) -> Message<'static> {
    let signed = |node| unproven(node, report.clone(), 7);
    Message::NewRegency(Box::new(NewRegency {
        regency: Regency(3),
        proof,
        voucher: acceptors.into_iter().map(signed).collect(),
        verdicts: Vec::new(),
    }))
}

fn gather(proof: ProofOfLeadership) -> Message<'static> {
    let regency = Regency(1);
    Message::Gather { regency, proof }
}

/// A message with `limit` of something is read, one with one more is refused.
#[track_caller]
fn is_limited<'a>(what: &'static str, limit: usize, message: impl Fn(usize) -> Message<'a>) {
    let largest = message(limit);
    assert_eq!(read(&encoded(&largest)), Ok(largest.clone()), "{what}");
    let larger = encoded(&message(limit + 1));
    let (found, limit) = (limit as u64 + 1, limit as u64);
    assert_eq!(read(&larger), Err(WireError::Limit { what, found, limit }));
}

#[test]
fn a_count_at_its_limit_is_taken_and_one_more_is_refused() {
    let zeros = [0; 1024];
    let names = [7; NAME_BYTES * (TRACKED_MAX + 1)];
    let to = |count: usize| 0..u16::try_from(count).expect("small");
    let (regency, decree, value) = (Regency(1), Decree(1), Value(Digest::ZERO));

    let what = "the signatures of a certificate";
    is_limited(what, 4, |count| {
        Message::Certificate(certificate(to(count)))
    });
    is_limited(what, 4, |count| {
        reporting(report(Some(certificate(to(count))), [1]))
    });
    let what = "the votes of a proof of leadership";
    is_limited(what, 4, |count| Message::Proof(proof(to(count))));
    is_limited(what, 4, |count| Message::Denied(proof(to(count))));
    is_limited(what, 4, |count| gather(proof(to(count))));
    let what = "the votes of a report";
    is_limited(what, 8, |count| reporting(report(None, to(count))));
    let what = "the reports of a voucher";
    is_limited(what, 6, |count| {
        new_regency(proof(0..3), to(count), &report(None, []))
    });
    is_limited("the names of requests", TRACKED_MAX, |count| {
        let names = RequestNames::new(ClientId([7; 16]), &names[..NAME_BYTES * count]);
        Message::AskSettled {
            executed: decree,
            names: names.expect("names"),
        }
    });
    is_limited("a body", 300, |count| Message::Propose {
        regency,
        decree,
        value,
        seal: None,
        body: Body::from_vec(vec![0; count]),
    });
    is_limited("a body", 300, |count| Message::Fetched {
        decree,
        value,
        body: Body::from_vec(vec![0; count]),
    });
    is_limited("a bundle", 296, |count| Message::Submit {
        retry: true,
        bundle: &zeros[..count],
    });
    is_limited("the values of a Pull", 8, |count| Message::Pull {
        first: decree,
        count: u32::try_from(count).expect("small"),
    });
    is_limited("the values of a Pulled", 8, |count| Message::Pulled {
        first: decree,
        values: Values::new(&zeros[..32 * count]).expect("whole values"),
    });
}

#[test]
fn the_largest_message_is_as_large_as_the_bounds_say() {
    let mut report = report(Some(certificate(0..4)), 1..=8);
    let bound = report.votes.iter().map(|vote| (vote.decree, vote.value));
    let endorsement = |node| (NodeId(node), Signature([1; 64]));
    report.plan = Some(Box::new(EndorsedPlan {
        plan: BoundPlan {
            bound: bound.collect(),
            ..BoundPlan::default()
        },
        endorsements: (0..6).map(endorsement).collect(),
    }));
    for vote in &mut report.votes {
        vote.seal = Some(Seal([2; 64]));
    }
    let genuine = |decree| [1, 2].map(|value| (Decree(decree), Value(Digest([value; 32]))));
    let verdict = |node| Signed {
        signer: Party::Node(NodeId(node)),
        content: Verdict {
            voucher: Digest::ZERO,
            genuine: (1..=8).flat_map(genuine).collect(),
        },
        signature: Signature([1; 64]),
    };
    let mut full = new_regency(proof(0..4), 0..6, &report);
    if let Message::NewRegency(new) = &mut full {
        new.verdicts = (0..6).map(verdict).collect();
    }
    assert_eq!(encoded(&full).len(), BOUNDS.message_bytes_max());

    let wide = Bounds {
        body_bytes_max: 1 << 20,
        ..BOUNDS
    };
    let propose = Message::Propose {
        regency: Regency(0),
        decree: Decree(1),
        value: Value(Digest::ZERO),
        seal: Some(Seal([2; 64])),
        body: Body::from_vec(vec![0; 1 << 20]),
    };
    assert_eq!(encoded(&propose).len(), wide.message_bytes_max());
}

#[test]
fn repeated_and_unordered_entries_are_refused() {
    let (signatures, votes) = (
        "the signatures of a certificate",
        "the votes of a proof of leadership",
    );
    for nodes in [[1, 1], [2, 1]] {
        let cases = [
            (signatures, Message::Certificate(certificate(nodes))),
            (signatures, reporting(report(Some(certificate(nodes)), []))),
            (votes, Message::Proof(proof(nodes))),
            (votes, Message::Denied(proof(nodes))),
            (votes, gather(proof(nodes))),
            ("the votes of a report", reporting(report(None, nodes))),
            (
                "the reports of a voucher",
                new_regency(proof([]), nodes, &report(None, [])),
            ),
        ];
        for (what, message) in cases {
            let refused = Err(WireError::Order(what));
            assert_eq!(read(&encoded(&message)), refused, "{nodes:?}");
        }
    }
}

#[test]
fn a_byte_that_names_no_case_is_refused() {
    let submit = Message::Submit {
        retry: true,
        bundle: b"x",
    };
    let status = Message::Status(Status {
        plan_held: true,
        abstaining: true,
        ..Status::default()
    });
    let report = reporting(empty_report(1));
    for (message, place, found, what) in [
        (submit, 1, 4, "flag (0 or 1)"),
        (status, 9, 0x43, "set of flags"),
        (report, 11, 0xff, "set of flags"),
    ] {
        let mut bytes = encoded(&message);
        bytes[place] = found;
        assert_eq!(read(&bytes), Err(WireError::Case { what, found }));
    }
}

#[test]
fn a_claimed_count_makes_no_room_before_its_bytes_are_there() {
    // 2^32 − 1 votes of 48 bytes each would be 192 GiB.
    let wide = Bounds {
        window: u64::MAX,
        ..BOUNDS
    };
    let mut bytes = encoded(&reporting(empty_report(1)));
    let count = bytes.len() - 64 - 4;
    bytes[count..count + 4].fill(0xff);
    assert_eq!(
        decode(&bytes, &Pool::default(), &wide),
        Err(WireError::Truncated("the votes of a report"))
    );

    let pool = Pool::new(1 << 20);
    let wide = Bounds {
        body_bytes_max: usize::MAX,
        ..BOUNDS
    };
    let fetched = Message::Fetched {
        decree: Decree(1),
        value: Value(Digest::ZERO),
        body: Body::empty(),
    };
    let mut bytes = encoded(&fetched);
    let length = bytes.len() - 4;
    bytes[length..].fill(0xff);
    assert_eq!(
        decode(&bytes, &pool, &wide),
        Err(WireError::Truncated("a body"))
    );
    let made = pool.buffers_made();
    assert_eq!(made, 0, "a body that is not there gets no buffer");
}

fn read(bytes: &[u8]) -> Result<Message<'_>, WireError> {
    decode(bytes, &Pool::new(1 << 16), &BOUNDS)
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    encode(message, &mut out);
    out
}

fn reporting(report: Report) -> Message<'static> {
    Message::Report(Box::new(unproven(0, report, 7)))
}
