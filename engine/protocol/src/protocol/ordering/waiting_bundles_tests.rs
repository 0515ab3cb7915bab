use super::*;
use crate::message::batch::{Request, RequestKind};
use crate::protocol::ordering::shares::{BUNDLE_COST, DEMAND_LASTS};
use crate::protocol::testing::bare_bundle;
use crate::types::{Seq, SessionId};

const GREEDY: ClientId = ClientId([1; 16]);
const BOB: ClientId = ClientId([2; 16]);
const CAROL: ClientId = ClientId([3; 16]);
const BODY: usize = 1 << 20;

/// A bundle of calls with this many bytes each.
fn bundle(client: ClientId, seq: u64, requests: usize, bytes: usize) -> Bundle {
    static ZEROS: [u8; 256 << 10] = [0; 256 << 10];
    let request = |number| Request {
        kind: RequestKind::Operation,
        session: SessionId::NONE,
        seq: Seq(seq + number),
        operation: &ZEROS[..bytes],
    };
    bare_bundle(client, (0..requests as u64).map(request))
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

/// What happened in a second beside a flood.
#[derive(Debug)]
struct Second {
    /// The longest time from a bundle of BOB to its reply.
    longest: Duration,
    /// The cost that was proposed for the floods.
    flood_cost: usize,
}

/// BOB sends a small bundle after the reply to the last. The `floods` always have bundles waiting. The
/// cluster handles decrees one after the other, at 256 bytes of cost per microsecond, and answers
/// after `way` at best.
fn second_beside(floods: &[Bundle], way: Duration) -> Second {
    let (mut waiting, tuning) = (WaitingBundles::default(), Tuning::default());
    let (mut now, mut free_at, mut sent_at) = (Time(0), Time(0), Time(0));
    let (mut longest, mut flood_cost) = (Duration::ZERO, 0);
    let mut open = VecDeque::new();
    let mut proposed = Decree::NONE;
    let bob = bundle(BOB, 0, 1, 64);
    waiting.add(bob.clone(), false, now, &tuning).unwrap();
    while now < Time(1_000_000_000) {
        // The floods begin when the leader has timed one small decree.
        for flood in floods.iter().filter(|_| proposed > Decree::NONE) {
            let mut more = || waiting.add(flood.clone(), false, now, &tuning);
            (0..64).take_while(|_| more().is_ok()).count();
        }
        let mut batch = VecDeque::new();
        while open.len() < 16 && waiting.has_turns() {
            proposed = proposed.next();
            waiting.take(proposed, now, BODY, &mut batch);
            let cost: usize = batch.iter().map(|one| one.cost).sum();
            let has_bob = batch.drain(..).any(|one| one.bundle.view().client == BOB);
            flood_cost += cost - usize::from(has_bob) * cost_of(&bob);
            free_at = free_at.max(now) + Duration::from_micros(cost as u64 / 256);
            open.push_back((free_at + way, proposed, has_bob));
        }
        let (at, decree, has_bob) = open.pop_front().expect("the leader never idles");
        now = at;
        waiting.on_progress(decree, now);
        if has_bob {
            longest = longest.max(now.since(sent_at));
            sent_at = now;
            waiting.add(bob.clone(), false, now, &tuning).unwrap();
        }
    }
    Second {
        longest,
        flood_cost,
    }
}

#[test]
fn a_light_client_waits_for_one_large_bundle_and_the_leader_never_idles() {
    let way = Duration::from_micros(300);
    for flooders in [1, 3] {
        let flood = |number: u8| bundle(ClientId([10 + number; 16]), 0, 4, 255 << 10);
        let second = second_beside(&Vec::from_iter((0..flooders).map(flood)), way);
        // The cluster needs 4.2 ms for one of them.
        assert!(second.longest < Duration::from_millis(5), "{second:?}");
        assert!(second.flood_cost > 256_000_000 / 10 * 9, "{second:?}");
    }
}

#[test]
fn tiny_bundles_and_tiny_calls_gain_nothing() {
    for (requests, bytes) in [(1, 0), (1000, 0), (1, 10_000)] {
        let flood = bundle(GREEDY, 0, requests, bytes);
        let second = second_beside(&[flood], Duration::from_micros(300));
        assert!(second.longest < Duration::from_millis(3), "{second:?}");
    }
}

#[test]
fn among_distant_nodes_a_flood_beside_a_light_client_can_fill_a_gigabit() {
    let flood = bundle(GREEDY, 0, 4, 255 << 10);
    let second = second_beside(&[flood], Duration::from_millis(20));
    assert!(second.flood_cost > 1_000_000_000 / 8, "{second:?}");
}

#[test]
fn a_batch_of_appends_costs_as_much_as_one_call() {
    let member = Request {
        kind: RequestKind::Operation,
        session: SessionId::NONE,
        seq: Seq(0),
        operation: &[0; 64],
    };
    let head = Request {
        kind: RequestKind::Admin,
        session: SessionId::new(1, 0),
        seq: Seq(7),
        ..member
    };
    let beyond_bytes = |bundle: Bundle| cost_of(&bundle) - bundle.len();
    let named = (1..=1000).map(|seq| Request {
        seq: Seq(seq),
        ..member
    });
    let keyed = Request {
        kind: RequestKind::Operation,
        ..head
    };
    for batch in [
        bare_bundle(BOB, [head].into_iter().chain(named)),
        bare_bundle(BOB, [head].into_iter().chain([keyed; 1000])),
    ] {
        assert_eq!(beyond_bytes(batch), beyond_bytes(bundle(BOB, 0, 1, 64)));
    }
    assert!(beyond_bytes(bundle(BOB, 0, 1000, 64)) > 256_000);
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
fn a_light_client_bounds_a_flood_only_while_it_is_around() {
    let mut waiting = WaitingBundles::default();
    while waiting.put(GREEDY, 0, 200 << 10).is_ok() {}
    let full = |waiting: &mut WaitingBundles, decree| waiting.next(decree, Time(0)).len() == 5;
    assert!((1..=16).all(|decree| full(&mut waiting, decree)));
    waiting.on_progress(Decree(15), Time(1000));
    waiting.put(BOB, 7, 0).unwrap();
    assert_eq!(waiting.next(17, Time(1000)), [(BOB, 7)]);
    // Its demand counts however long its call takes.
    let answered = Time(0) + DEMAND_LASTS * 3;
    waiting.on_progress(Decree(16), answered);
    assert_eq!(waiting.next(18, answered).len(), 1);
    waiting.on_progress(Decree(18), answered);
    assert_eq!(waiting.next(19, answered).len(), 1);
    waiting.on_progress(Decree(18), answered + DEMAND_LASTS);
    assert!(!waiting.has_turns());
    waiting.on_progress(Decree(18), answered + DEMAND_LASTS * 2);
    assert!(full(&mut waiting, 20));
}

#[test]
fn tiny_bundles_do_not_gather_between_the_calls_of_a_rare_client() {
    let mut waiting = WaitingBundles::default();
    waiting.put(BOB, 0, 0).unwrap();
    waiting.next(1, Time(0));
    waiting.on_progress(Decree(1), Time(1000));
    // The flood's own demand lapses, too, and does not displace the other one.
    waiting.put(GREEDY, 0, 0).unwrap();
    waiting.next(2, Time(1000));
    waiting.on_progress(Decree(2), Time(2000));
    waiting.on_progress(Decree(2), Time(0) + Duration::from_millis(500));
    (1..1000).for_each(|seq| waiting.put(GREEDY, seq, 0).unwrap());
    let taken = [(3, 1), (4, 9), (5, 11)].map(|(decree, seconds)| {
        let now = Time(0) + Duration::from_secs(seconds);
        waiting.on_progress(Decree(decree - 1), now);
        waiting.next(decree, now).len()
    });
    assert!(taken[..2] == [8, 8] && taken[2] >= 100, "{taken:?}");
}

#[test]
fn a_flood_has_as_much_in_flight_as_its_neighbour_asks_for() {
    let mut waiting = WaitingBundles::default();
    (0..100).for_each(|seq| waiting.put(GREEDY, seq, 200 << 10).unwrap());
    (0..10).for_each(|seq| waiting.put(BOB, seq, 200 << 10).unwrap());
    let all = Vec::from_iter((1..=16).flat_map(|decree| waiting.next(decree, Time(0))));
    let of = |client| all.iter().filter(|(one, _)| *one == client).count();
    assert_eq!((of(GREEDY), of(BOB)), (10, 10));
}

#[test]
fn the_share_grows_with_a_route_that_has_become_longer() {
    let mut waiting = WaitingBundles::default();
    waiting.put(BOB, 0, 0).unwrap();
    waiting.next(1, Time(0));
    waiting.on_progress(Decree(1), Time(1000));
    (0..10).for_each(|seq| waiting.put(GREEDY, seq, 200 << 10).unwrap());
    assert_eq!(waiting.next(2, Time(1000)).len(), 1);
    waiting.on_ping(Duration::from_millis(20));
    assert_eq!(waiting.next(3, Time(1000)).len(), 5);
}

#[test]
fn floods_take_turns_with_bundles_above_the_share() {
    let mut waiting = WaitingBundles::default();
    waiting.put(BOB, 0, 0).unwrap();
    waiting.next(1, Time(0));
    for seq in 0..3 {
        waiting.put(GREEDY, seq, 200 << 10).unwrap();
        waiting.put(CAROL, seq, 200 << 10).unwrap();
    }
    for (decree, client) in (2..).zip([GREEDY, CAROL, GREEDY, CAROL]) {
        assert_eq!(waiting.next(decree, Time(0)), [(client, decree / 2 - 1)]);
        waiting.on_progress(Decree(decree), Time(0));
    }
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
fn overlapping_large_retries_do_not_starve_the_large_bundles_of_others() {
    let mut waiting = WaitingBundles::default();
    let tuning = Tuning::default();
    waiting.put(BOB, 1, 0).unwrap();
    for decree in 1..=2 {
        let retry = bundle(GREEDY, decree, 1, 200 << 10);
        waiting.add(retry, true, Time(0), &tuning).unwrap();
        assert!(waiting.next(decree, Time(0)).contains(&(GREEDY, decree)));
    }
    waiting.put(CAROL, 7, 200 << 10).unwrap();
    assert_eq!(waiting.next(3, Time(0)), []);
    waiting.on_progress(Decree(1), Time(0));
    assert_eq!(waiting.next(3, Time(0)), [(CAROL, 7)]);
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
    waiting.on_metered(GREEDY, len - 1);
    assert!(!waiting.has_turns());
    waiting.on_metered(GREEDY, 1);
    assert_eq!(waiting.next(3, Time(0)), [(GREEDY, 2)]);
    waiting.set_credit(GREEDY, 3 * len);
    assert_eq!(waiting.next(4, Time(0)), [(GREEDY, 3)]);
}

#[test]
fn one_bundle_may_always_go_alone() {
    let (mut waiting, _) = with_credit_for_two();
    waiting.set_credit(GREEDY, 0);
    for seq in 0..4 {
        assert_eq!(waiting.next(seq + 1, Time(0)), [(GREEDY, seq)]);
        waiting.on_metered(GREEDY, u64::MAX);
    }
}

#[test]
fn urgent_retries_need_credit_too() {
    let (mut waiting, len) = with_credit_for_two();
    waiting.retries_first = true;
    waiting.next(1, Time(0));
    waiting.on_metered(GREEDY, len);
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
    waiting.set_credit(GREEDY, 0);
    assert_eq!(waiting.next(1, Time(0)).len(), 1);
    waiting.set_default_credit(None);
    assert_eq!(waiting.next(2, Time(0)).len(), 3);
    assert_eq!(waiting.unmetered_bytes(GREEDY), 0);
    waiting.set_default_credit(Some(u64::MAX));
    (4..6).for_each(|seq| waiting.put(GREEDY, seq, 100).unwrap());
    assert_eq!(waiting.next(3, Time(0)).len(), 2, "its own credit is gone");
}
