use super::*;

const MS: u64 = 1_000_000;
const BATCH_MIN: u64 = 16 << 10;
const ROUND_TRIP_MIN: Duration = Duration::from_millis(25);

/// A link that carries this many bytes per millisecond, and answers after these times in turn, in
/// order. More waits all the time. Returns the bytes carried in the last second, and the longest
/// time that a batch took then.
fn busy_link(rate: u64, ways: &[Duration], seconds: u64) -> (u64, Duration) {
    let (mut window, mut now, mut free_at, mut number) = (
        CongestionWindow::new(BATCH_MIN, ROUND_TRIP_MIN),
        Time(0),
        Time(0),
        0,
    );
    window.is_near = Some(ways.iter().all(|way| way.as_millis() < 15));
    let (mut answers, mut answered_at) = (VecDeque::new(), Time(0));
    let (mut carried, mut longest) = (0, Duration::ZERO);
    let end = Time(seconds * 1000 * MS);
    while now < end {
        while let Some(room) = window.room(now) {
            number += 1;
            window.on_sent(number, room, true, now);
            free_at = free_at.max(now) + Duration::from_nanos(room as u64 * MS / rate);
            let way = ways[usize::try_from(number).unwrap() % ways.len()];
            answered_at = answered_at.max(free_at + way);
            answers.push_back((answered_at, now, room as u64));
        }
        let (at, sent_at, bytes) = answers[0];
        if let Some(room_at) = window.room_at(now).filter(|room_at| *room_at < at) {
            now = room_at;
            continue;
        }
        answers.pop_front();
        now = at;
        window.on_acknowledged_up_to(number - answers.len() as u64, now);
        if now + Duration::from_secs(1) > end {
            carried += bytes;
            longest = longest.max(now.since(sent_at));
        }
    }
    (carried, longest)
}

#[test]
fn a_link_is_kept_busy_and_its_queue_short() {
    for (rate, way) in [
        (500, 30),
        (5000, 30),
        (500, 120),
        (25_000, 120),
        (100_000, 1),
    ] {
        let way = Duration::from_millis(way);
        for seconds in [5, 60] {
            let (carried, longest) = busy_link(rate, &[way], seconds);
            assert!(carried > rate * 950, "{rate} {way:?}: {carried}");
            // The smallest batches take a while on a slow link.
            let least = Duration::from_nanos(BATCH_MIN * BATCHES * MS / rate).max(ROUND_TRIP_MIN);
            assert!(longest < (way + least) * 3, "{rate} {way:?}: {longest:?}");
        }
    }
}

#[test]
fn a_link_is_kept_busy_if_some_answers_come_much_sooner() {
    let ways = [30, 8, 50, 20, 40, 5, 45].map(Duration::from_millis);
    // The lone batches may get any of these times.
    for (seconds, first) in [5, 25, 55]
        .into_iter()
        .flat_map(|end| (0..7).map(move |at| (end, at)))
    {
        let mut ways = ways;
        ways.rotate_left(first);
        let (carried, _) = busy_link(20_000, &ways, seconds);
        assert!(carried > 20_000 * 700, "{seconds} s, {first}: {carried}");
    }
}

/// A disk that stalls holds back all answers, and then they come at once.
#[test]
fn stalls_neither_empty_a_link_nor_lengthen_its_queue() {
    let mut ways = [Duration::from_millis(30); 100];
    ways[99] *= 4;
    let (carried, longest) = busy_link(5000, &ways, 15);
    assert!(carried > 5000 * 900, "{carried}");
    assert!(longest < ways[99] * 2, "{longest:?}");
}

#[test]
fn a_first_batch_that_was_slow_by_chance_leaves_no_long_queue() {
    let mut ways = vec![Duration::from_millis(30); 100_000];
    ways[1] *= 5;
    let (carried, longest) = busy_link(20_000, &ways, 10);
    assert!(carried > 20_000 * 950, "{carried}");
    assert!(longest < ways[0] * 4, "{longest:?}");
}

#[test]
fn a_second_long_item_follows_the_first_if_the_grant_allows_it() {
    const ITEM: usize = 200_000;
    let items_sent = |granted| {
        let mut window = CongestionWindow::new(512, ROUND_TRIP_MIN);
        window.limit(granted);
        let send = |number: &u64| {
            let has_room = window.room(Time(0)).is_some();
            window.on_sent(*number, ITEM, true, Time(0));
            has_room
        };
        (1..).take_while(send).count()
    };
    let grants = [None, Some(150_000), Some(250_000), Some(1 << 30)];
    assert_eq!(grants.map(items_sent), [1, 1, 2, 2]);
}

#[test]
fn a_distant_leader_keeps_its_link_busy_behind_a_long_item() {
    let items_sent = |is_near, bytes| {
        let mut window = CongestionWindow::new(512, ROUND_TRIP_MIN);
        window.is_near = Some(is_near);
        window.round_trip = Duration::from_millis(30);
        window.measure_at = Time(u64::MAX);
        window.expect_rate(2_000_000);
        let send = |number: &u64| {
            let has_room = window.room(Time(0)).is_some();
            window.on_sent(*number, bytes, false, Time(0));
            has_room
        };
        (1..).take_while(send).count()
    };
    assert_eq!(items_sent(false, 200_000), 2);
    assert_eq!(items_sent(false, 1_000_000), 1, "it takes 16 round trips");
    assert_eq!(items_sent(true, 200_000), 1);
}

#[test]
fn distant_clients_get_what_the_window_has_left() {
    let window = CongestionWindow::new(BATCH_MIN, ROUND_TRIP_MIN);
    let (idle, full) = (window.bytes_of_clients(0), window.bytes_of_clients(1 << 30));
    assert_eq!(idle - full, window.bytes());
}

/// How long it takes until a link carries half of its rate within a tenth of a second, after a start
/// or after the route became longer.
#[test]
fn a_long_link_is_soon_busy_at_the_start_and_after_its_route_became_longer() {
    let ways = |now: Time| if now < Time(15_000 * MS) { 16 } else { 160 };
    let (mut window, mut now, mut free_at, mut number) = (
        CongestionWindow::new(512, Duration::from_millis(50)),
        Time(0),
        Time(0),
        0,
    );
    let (mut answers, mut carried) = (VecDeque::new(), vec![0; 201]);
    while now < Time(20_000 * MS) {
        while let Some(room) = window.room(now) {
            number += 1;
            window.on_sent(number, room, true, now);
            free_at = free_at.max(now) + Duration::from_nanos(room as u64 * MS / 2500);
            answers.push_back((free_at + Duration::from_millis(ways(now)), room));
        }
        let (at, bytes) = answers[0];
        if let Some(room_at) = window.room_at(now).filter(|room_at| *room_at < at) {
            now = room_at;
            continue;
        }
        answers.pop_front();
        now = now.max(at);
        window.on_acknowledged_up_to(number - answers.len() as u64, now);
        let tenth = usize::try_from(now.0 / (100 * MS)).unwrap().min(200);
        carried[tenth] += bytes;
    }
    let busy_after = |tenth: usize| {
        let busy = |carried: &usize| *carried > 2500 * 100 / 2;
        carried[tenth..]
            .iter()
            .position(busy)
            .expect("it gets busy")
    };
    assert!(busy_after(0) <= 3, "{:?}", &carried[..20]);
    assert!(busy_after(152) <= 15, "{:?}", &carried[145..180]);
}

#[test]
fn a_lost_batch_makes_room_once() {
    let mut window = CongestionWindow::new(BATCH_MIN, ROUND_TRIP_MIN);
    while let Some(room) = window.room(Time(0)) {
        window.on_sent(window.in_flight.len() as u64, room, false, Time(0));
    }
    assert!(window.forget(1));
    assert!(!window.forget(1));
    assert!(window.room(Time(0)).is_some());
    window.on_acknowledged_up_to(9, Time(5));
    assert_eq!(window.in_flight_bytes, 0);
}

/// Processors need a fixed time for each batch, and a millisecond for each 100 KB. More waits all the time.
#[test]
fn batches_grow_until_their_fixed_cost_is_the_smaller_part() {
    for (cost_us, least) in [
        (100, 80),
        (1000, 45),
        (4000, 45),
        (15_000, 45),
        (100_000, 30),
    ] {
        let mut window = CongestionWindow::new(2 << 10, ROUND_TRIP_MIN);
        window.is_near = Some(true);
        let (mut now, mut free_at, mut number) = (Time(0), Time(0), 0);
        let (mut answers, mut carried) = (VecDeque::new(), 0);
        while now < Time(15_000 * MS) {
            while let Some(room) = window.room(now) {
                number += 1;
                window.on_sent(number, room, true, now);
                free_at = free_at.max(now) + Duration::from_micros(cost_us + room as u64 / 100);
                answers.push_back((free_at, number, room));
            }
            let (at, number, bytes) = answers.pop_front().expect("one is in flight");
            now = at;
            window.on_acknowledged_up_to(number, now);
            carried += if now > Time(10_000 * MS) { bytes } else { 0 };
        }
        let percent = carried / (5 * 1_000_000);
        assert!(percent >= least, "{cost_us} µs: {percent} %");
    }
}
