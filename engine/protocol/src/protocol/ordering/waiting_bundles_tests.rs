use super::*;
use crate::message::batch::{Request, RequestKind};
use crate::protocol::testing::bare_bundle;
use crate::types::{Seq, SessionId};

const GREEDY: ClientId = ClientId([1; 16]);
const BOB: ClientId = ClientId([2; 16]);
const CAROL: ClientId = ClientId([3; 16]);
const BODY: usize = 1 << 20;

/// A bundle of requests with this many bytes each.
fn bundle(client: ClientId, seq: u64, requests: usize, bytes: usize) -> Bundle {
    static ZEROS: [u8; 256 << 10] = [0; 256 << 10];
    let request = Request {
        kind: RequestKind::Operation,
        session: SessionId::NONE,
        seq: Seq(seq),
        operation: &ZEROS[..bytes],
    };
    bare_bundle(client, std::iter::repeat_n(request, requests))
}

impl WaitingBundles {
    fn put(&mut self, client: ClientId, seq: u64, bytes: usize) -> Result<(), Refusal> {
        let bundle = bundle(client, seq, 1, bytes);
        self.add(bundle, false, Time(0), &Tuning::default())
    }

    /// The clients and numbers of the next batch.
    fn next(&mut self, decree: u64, now: Time) -> Vec<(ClientId, u64)> {
        let mut batch = VecDeque::new();
        self.take(Decree(decree), now, BODY, &mut batch);
        let name = |waiting: &Waiting| {
            let view = waiting.bundle.view();
            let seq = view.requests().next().map(|request| request.seq.0);
            (view.client, seq.expect("it has a request"))
        };
        batch.iter().map(name).collect()
    }
}

/// How many bundles BOB gets through in a second, if he sends the next one after the reply to
/// the last. `greedy` always waits as well. The cluster handles decrees one after the other, at
/// 256 bytes of cost per microsecond, and answers after `way` at best.
fn served(greedy: Option<&Bundle>, way: Duration) -> usize {
    let (mut waiting, tuning) = (WaitingBundles::default(), Tuning::default());
    let (mut now, mut free_at, mut served) = (Time(0), Time(0), 0);
    let mut open = VecDeque::new();
    let mut proposed = Decree::NONE;
    let bob = bundle(BOB, 0, 500, 64);
    waiting.add(bob.clone(), false, now, &tuning).unwrap();
    while now < Time(1_000_000_000) {
        let mut more = || greedy.map(|one| waiting.add(one.clone(), false, now, &tuning));
        (0..64).take_while(|_| more() == Some(Ok(()))).count();
        let mut batch = VecDeque::new();
        while open.len() < 16 {
            waiting.take(proposed.next(), now, BODY, &mut batch);
            if batch.is_empty() {
                break;
            }
            proposed = proposed.next();
            let cost: usize = batch.iter().map(|one| one.cost).sum();
            let has_bob = batch.drain(..).any(|one| one.bundle.view().client == BOB);
            free_at = free_at.max(now) + Duration::from_micros(cost as u64 / 256);
            open.push_back((free_at + way, proposed, has_bob));
        }
        let next = open.front().map(|(at, ..)| *at);
        now = next.into_iter().chain(waiting.deadline()).min().unwrap();
        while let Some((_, decree, has_bob)) = open.pop_front_if(|(at, ..)| *at <= now) {
            waiting.on_progress(decree, now);
            if has_bob {
                served += 1;
                waiting.add(bob.clone(), false, now, &tuning).unwrap();
            }
        }
        waiting.on_progress(Decree::NONE, now);
    }
    served
}

#[test]
fn a_client_keeps_a_third_of_its_throughput_beside_any_greedy_one() {
    for way in [Duration::from_micros(300), Duration::from_millis(50)] {
        let alone = served(None, way);
        for (requests, bytes) in [(1, 0), (1000, 0), (4, 255 << 10), (1, 10_000)] {
            let greedy = bundle(GREEDY, 0, requests, bytes);
            let beside = served(Some(&greedy), way);
            assert!(
                beside * 3 >= alone,
                "{requests} requests of {bytes} bytes: {beside} of {alone} bundles"
            );
        }
    }
}

#[test]
fn a_client_beside_a_greedy_one_is_served_next() {
    for bytes in [0, 200 << 10] {
        let mut waiting = WaitingBundles::default();
        while waiting.put(GREEDY, 0, bytes).is_ok() {}
        let first = waiting.next(1, Time(0));
        assert!(first.iter().all(|(client, _)| *client == GREEDY));
        waiting.put(BOB, 7, 0).unwrap();
        let next = waiting.next(2, Time(0));
        let place = next.iter().position(|one| *one == (BOB, 7));
        assert!(place.is_some_and(|place| place <= 1), "{place:?}");
    }
}

#[test]
fn greedy_clients_get_equal_parts_by_cost() {
    let mut waiting = WaitingBundles::default();
    for seq in 0..1000 {
        waiting.put(GREEDY, seq, 0).unwrap();
    }
    for seq in 0..200 {
        waiting.put(BOB, seq, 3 * BUNDLE_COST).unwrap();
    }
    let next = waiting.next(1, Time(0));
    let of = |client| next.iter().filter(|(one, _)| *one == client).count();
    let (tiny, large) = (of(GREEDY), of(BOB));
    assert!(tiny.abs_diff(4 * large) <= 4, "{tiny} tiny, {large} large");
}

#[test]
fn there_is_always_room_for_one_more_client() {
    let mut waiting = WaitingBundles::default();
    let mut fill = |client| {
        let fits = |seq: &u64| waiting.put(client, *seq, 0).is_ok();
        (0..).take_while(fits).count()
    };
    let max = Tuning::default().waiting_bundles_max;
    assert_eq!(fill(GREEDY), max / 2);
    assert_eq!(fill(BOB), max / 4);
    assert_eq!(fill(CAROL), max / 8);
}

#[test]
fn a_lone_client_has_no_share_and_another_one_gives_it_one() {
    let mut waiting = WaitingBundles::default();
    while waiting.put(GREEDY, 0, 200 << 10).is_ok() {}
    let full = |waiting: &mut WaitingBundles, decree| waiting.next(decree, Time(0)).len() == 5;
    assert!((1..=16).all(|decree| full(&mut waiting, decree)));
    waiting.on_progress(Decree(15), Time(1000));
    waiting.put(BOB, 7, 0).unwrap();
    assert_eq!(waiting.next(17, Time(1000))[0], (BOB, 7));
    // It rests as long as the acknowledgement took.
    assert_eq!(waiting.deadline(), None);
    waiting.on_progress(Decree(17), Time(5000));
    let end = waiting.deadline().expect("it rests");
    assert_eq!(end, Time(10_000));
    assert_eq!(waiting.next(18, Time(9999)), []);
    waiting.on_progress(Decree(17), end);
    assert!(!waiting.next(18, end).is_empty());
    let outage = Duration::from_secs(3);
    waiting.on_progress(Decree(18), end + outage);
    assert_eq!(waiting.deadline(), Some(end + outage + REST_MAX));
}

#[test]
fn heavy_clients_do_not_rest_together() {
    let (mut waiting, now) = (WaitingBundles::default(), Time(1000));
    for seq in 0..10 {
        waiting.put(GREEDY, seq, 200 << 10).unwrap();
        waiting.put(BOB, seq, 200 << 10).unwrap();
    }
    let first = waiting.next(1, Time(0)).len() + waiting.next(2, Time(0)).len();
    assert_eq!((first, waiting.next(3, Time(0)).len()), (4, 0));
    waiting.on_progress(Decree(2), now);
    let next = waiting.next(3, now);
    assert!(next.iter().all(|(client, _)| *client == next[0].0));
    assert_eq!(next.len(), 2, "one of them goes on");
}

#[test]
fn retries_go_before_other_bundles_of_their_client_only() {
    let mut waiting = WaitingBundles::default();
    waiting.put(GREEDY, 1, 0).unwrap();
    waiting.put(BOB, 1, 0).unwrap();
    let tuning = Tuning::default();
    for seq in [2, 3] {
        let retry = bundle(GREEDY, seq, 1, 0);
        waiting.add(retry, true, Time(0), &tuning).unwrap();
    }
    let order = [(GREEDY, 2), (BOB, 1), (GREEDY, 3), (GREEDY, 1)];
    assert_eq!(waiting.next(1, Time(0)), order);
}

#[test]
fn tracked_retries_wait_for_no_room_and_no_share() {
    let (mut waiting, tuning) = (WaitingBundles::default(), Tuning::default());
    while waiting.put(GREEDY, 0, 200 << 10).is_ok() {}
    waiting.put(BOB, 1, 0).unwrap();
    while !waiting.next(1, Time(0)).is_empty() {}
    assert!(waiting.len() > 0, "it has its share in flight");
    let retry = bundle(GREEDY, 7, 1, 200 << 10);
    waiting.add(retry, true, Time(0), &tuning).unwrap();
    assert_eq!(waiting.next(2, Time(0)), [(GREEDY, 7)]);
}

#[test]
fn dropped_bundles_leave_no_trace() {
    let mut waiting = WaitingBundles::default();
    for client in [GREEDY, BOB] {
        (0..3).for_each(|seq| waiting.put(client, seq, 10).unwrap());
    }
    waiting.drop_of(GREEDY, |_| true);
    waiting.drop_of(CAROL, |_| true);
    assert_eq!(waiting.len(), 3);
    assert_eq!(waiting.next(1, Time(0)), [(BOB, 0), (BOB, 1), (BOB, 2)]);
    assert_eq!(waiting.sizes, [Size::default(); 2]);
    waiting.put(GREEDY, 9, 0).unwrap();
    assert_eq!(waiting.next(2, Time(0)), [(GREEDY, 9)]);
}

/// GREEDY has four bundles waiting, and credit for two. Also returns the length of one.
fn with_credit_for_two() -> (WaitingBundles, u64) {
    let mut waiting = WaitingBundles::default();
    let len = bundle(GREEDY, 0, 1, 100).len() as u64;
    waiting.set_default_credit(Some(2 * len));
    (0..4).for_each(|seq| waiting.put(GREEDY, seq, 100).unwrap());
    (waiting, len)
}

#[test]
fn a_client_without_credit_waits_for_the_gate_and_holds_up_nobody() {
    let (mut waiting, len) = with_credit_for_two();
    assert_eq!(waiting.next(1, Time(0)), [(GREEDY, 0), (GREEDY, 1)]);
    assert_eq!(waiting.unmetered_bytes(GREEDY), 2 * len);
    waiting.on_progress(Decree(1), Time(0));
    assert!(!waiting.has_turns());
    assert_eq!(waiting.ready_bytes(), 0);
    waiting.put(BOB, 7, 0).unwrap();
    assert_eq!(waiting.next(2, Time(0)), [(BOB, 7)]);
    waiting.on_metered(GREEDY, len - 1, Time(0));
    assert!(!waiting.has_turns());
    waiting.on_metered(GREEDY, 1, Time(0));
    assert_eq!(waiting.next(3, Time(0)), [(GREEDY, 2)]);
    waiting.set_credit(GREEDY, 3 * len, Time(0));
    assert_eq!(waiting.next(4, Time(0)), [(GREEDY, 3)]);
}

#[test]
fn one_bundle_may_always_go_alone() {
    let (mut waiting, _) = with_credit_for_two();
    waiting.set_credit(GREEDY, 0, Time(0));
    for seq in 0..4 {
        assert_eq!(waiting.next(seq + 1, Time(0)), [(GREEDY, seq)]);
        waiting.on_metered(GREEDY, u64::MAX, Time(0));
    }
}

#[test]
fn urgent_retries_need_credit_too() {
    let (mut waiting, len) = with_credit_for_two();
    waiting.retries_first = true;
    waiting.next(1, Time(0));
    waiting.on_metered(GREEDY, len, Time(0));
    assert!(waiting.has_turns());
    let (retry, tuning) = (bundle(GREEDY, 9, 1, 101), Tuning::default());
    waiting.add(retry, true, Time(0), &tuning).unwrap();
    waiting.put(BOB, 7, 0).unwrap();
    assert_eq!(waiting.next(2, Time(0)), [(BOB, 7)]);
    waiting.drop_of(GREEDY, |bundle| bundle.len() as u64 > len);
    assert_eq!(waiting.next(3, Time(0)), [(GREEDY, 2)]);
}

#[test]
fn without_a_default_credit_nothing_is_metered() {
    let (mut waiting, _) = with_credit_for_two();
    waiting.set_credit(GREEDY, 0, Time(0));
    assert_eq!(waiting.next(1, Time(0)).len(), 1);
    waiting.set_default_credit(None);
    assert_eq!(waiting.next(2, Time(0)).len(), 3);
    assert_eq!(waiting.unmetered_bytes(GREEDY), 0);
    waiting.set_default_credit(Some(u64::MAX));
    (4..6).for_each(|seq| waiting.put(GREEDY, seq, 100).unwrap());
    assert_eq!(waiting.next(3, Time(0)).len(), 2, "its own credit is gone");
}
