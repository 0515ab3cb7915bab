//! The window on simulated links.

use super::*;

const MS: u64 = 1_000_000;
const BATCH_MIN: u64 = 16 << 10;
const ROUND_TRIP_MIN: Duration = Duration::from_millis(5);

/// What a link carried in a tenth of a second.
#[derive(Clone, Copy, Debug, Default)]
struct Tenth {
    bytes: u64,
    /// The longest time that a batch took.
    longest: Duration,
}

/// Keeps the window full for some seconds. The link carries `rate` bytes per millisecond, and answers in
/// order. `way` gives the delay of a batch from its number and the time.
fn run(
    mut window: CongestionWindow,
    rate: u64,
    way: impl Fn(usize, Time) -> Duration,
    seconds: usize,
) -> Vec<Tenth> {
    let (mut now, mut free_at, mut answered_at, mut number) = (Time(0), Time(0), Time(0), 0);
    let (mut answers, mut tenths) = (VecDeque::new(), vec![Tenth::default(); seconds * 10]);
    loop {
        while let Some(room) = window.room(now) {
            number += 1;
            window.on_sent(number as u64, room, true, now);
            free_at = free_at.max(now) + Duration::from_nanos(room as u64 * MS / rate);
            answered_at = answered_at.max(free_at + way(number, now));
            answers.push_back((answered_at, now, room as u64));
        }
        let (at, sent_at, bytes) = answers[0];
        if let Some(room_at) = window.room_at(now).filter(|room_at| *room_at < at) {
            now = room_at;
            continue;
        }
        answers.pop_front();
        now = at;
        window.on_acknowledged_up_to((number - answers.len()) as u64, now);
        let Some(tenth) = tenths.get_mut(usize::try_from(now.0 / (100 * MS)).unwrap()) else {
            return tenths;
        };
        tenth.bytes += bytes;
        tenth.longest = tenth.longest.max(now.since(sent_at));
    }
}

/// The bytes per second of these tenths, and the longest time that a batch took in them.
fn summary(tenths: &[Tenth]) -> (u64, Duration) {
    let bytes: u64 = tenths.iter().map(|tenth| tenth.bytes).sum();
    let longest = tenths.iter().map(|tenth| tenth.longest).max().unwrap();
    (bytes * 10 / tenths.len() as u64, longest)
}

/// The last second of a leader whose batches have these delays in turn.
fn busy_link(rate: u64, ways: &[Duration], seconds: usize) -> (u64, Duration) {
    let window = CongestionWindow::new(BATCH_MIN, ROUND_TRIP_MIN);
    let tenths = run(window, rate, |number, _| ways[number % ways.len()], seconds);
    summary(&tenths[tenths.len() - 10..])
}

/// A client on a link of 20 Mbit/s. After 15 s its route changes from one delay to the other. Milliseconds.
fn client(grant: Option<u64>, (before, after): (u64, u64), seconds: usize) -> Vec<Tenth> {
    let mut window = CongestionWindow::new(512, Duration::from_millis(50));
    window.limit(grant);
    let way = |_, now| {
        Duration::from_millis(if now < Time(15_000 * MS) {
            before
        } else {
            after
        })
    };
    run(window, 2500, way, seconds)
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
            let least =
                Duration::from_nanos(BATCH_MIN * BATCHES * MS / rate).max(ROUND_TRIP_MIN * 2);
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
fn distant_clients_get_what_the_window_has_left() {
    let window = CongestionWindow::new(BATCH_MIN, ROUND_TRIP_MIN);
    let (idle, full) = (window.bytes_of_clients(0), window.bytes_of_clients(1 << 30));
    assert_eq!(idle - full, window.bytes());
}

/// How long it takes until a link carries half of its rate within a tenth of a second, after a start
/// or after the route became longer.
#[test]
fn a_long_link_is_soon_busy_at_the_start_and_after_its_route_became_longer() {
    let tenths = client(None, (16, 160), 20);
    let busy_after = |first: usize| {
        let busy = |tenth: &Tenth| tenth.bytes > 2500 * 100 / 2;
        tenths[first..].iter().position(busy).expect("it gets busy")
    };
    assert!(busy_after(0) <= 3, "{:?}", &tenths[..20]);
    assert!(busy_after(152) <= 15, "{:?}", &tenths[145..180]);
}

/// The client's own link is the narrow one here, so the grant says nothing about it.
#[test]
fn a_large_grant_leaves_a_link_busy_and_its_queue_short_on_any_route() {
    for after in [60, 120, 170, 200, 240, 300, 600] {
        let tenths = client(Some(1 << 30), (60, after), 60);
        let (carried, longest) = summary(&tenths[400..]);
        assert!(carried > 2500 * 900, "{after} ms: {carried}");
        let bound = Duration::from_millis(after) * 4;
        assert!(longest < bound, "{after} ms: {longest:?}");
    }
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
