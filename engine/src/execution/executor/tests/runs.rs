//! Runs of first operations get the answers that single requests get.

use super::*;

const SESSION: SessionId = SessionId::new(1, 0);

fn opened() -> (Configuration, Executor<Count>) {
    let (configuration, mut executor) = counting(configuration(Limits {
        reply_bytes_max: 16,
        session_reply_bytes_max: 64,
        ..Limits::default()
    }));
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    (configuration, executor)
}

/// One dated bundle. The flag of a request says whether it is a first operation.
fn marked(configuration: &Configuration, requests: &[(Request<'_>, bool)]) -> Batch {
    let scope = configuration.scope();
    let mut writer = BundleWriter::new(ALICE);
    writer.begin_dated(Timestamp::NONE);
    for (request, is_first) in requests {
        assert!(writer.push_marked(request, *is_first));
    }
    let bytes = Body::from_vec(writer.finish_bare(&scope).to_vec());
    let bundle = Bundle::parse(bytes, &scope, configuration.limits()).unwrap();
    assert!(bundle.view().marked_requests().eq(requests.iter().copied()));
    let mut waiting = VecDeque::from([bundle]);
    Batch::assemble(
        Timestamp::NONE,
        &Pool::default(),
        &scope,
        &mut waiting,
        1 << 20,
    )
}

#[test]
fn a_run_has_one_header() {
    let (configuration, _) = opened();
    let bytes = |count: u64, operation: &[u8]| {
        let calls = (1..=count).map(|seq| (call(SESSION, seq, operation), true));
        marked(&configuration, &calls.collect::<Vec<_>>())
            .body()
            .len()
    };
    assert_eq!(bytes(11, &[0; 20]) - bytes(1, &[0; 20]), 10 * (5 + 20));
    assert_eq!(bytes(11, &[0; 19]) - bytes(1, &[0; 19]), 10 * (25 + 19));
}

#[test]
fn another_operation_under_the_seq_of_a_first_one_is_refused_in_either_order() {
    let first = (call(SESSION, 1, b""), true);
    let other = (call(SESSION, 1, b"\x01"), false);
    for (one, two, reply) in [(first, other, "= 1"), (other, first, "= 1.")] {
        let (configuration, mut executor) = opened();
        let executed = executor.execute(Decree(2), &marked(&configuration, &[one, two, one]));
        let outcomes = lines(executed.replies).into_iter().map(|line| line.4);
        assert_eq!(outcomes.collect::<Vec<_>>(), [reply, "SeqReused", reply]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_run_is_answered_as_its_requests_one_by_one(
        decrees in prop::collection::vec(prop::collection::vec(prop_oneof![6 => Just(1), 1 => -70_i64..70], 1..40), 1..6),
    ) {
        let (configuration, mut runs) = opened();
        let (_, mut single) = opened();
        let operations: Vec<[u8; 20]> = (0..20).map(|dots| [dots; 20]).collect();
        let mut seq = 0_u64;
        for (steps, decree) in decrees.iter().zip(2..) {
            let requests: Vec<_> = steps.iter().map(|step| {
                seq = seq.saturating_add_signed(*step);
                (call(SESSION, seq, &operations[usize::try_from(seq % 20).unwrap()]), true)
            }).collect();
            let bundles: Vec<_> = requests.iter().map(|(request, _)| (ALICE, std::slice::from_ref(request))).collect();
            prop_assert_eq!(
                lines(runs.execute(Decree(decree), &marked(&configuration, &requests)).replies),
                lines(single.execute(Decree(decree), &batch(&configuration, &bundles)).replies)
            );
        }
    }
}
