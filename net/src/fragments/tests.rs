use std::time::Duration;

use proptest::prelude::*;

use super::*;

const MAX: usize = 8000;

fn message(id: u64, total: usize) -> Vec<u8> {
    (0..total)
        .map(|at| u8::try_from((at as u64 * 7 + id) % 251).unwrap())
        .collect()
}

fn fragment(id: u64, offset: usize, total: usize, bytes: &[u8]) -> Fragment<'_> {
    Fragment {
        id,
        offset: u32::try_from(offset).unwrap(),
        total: u32::try_from(total).unwrap(),
        bytes,
    }
}

/// Adds bytes `start` to `end` of message `id`, in a packet of their own.
fn add(
    fragments: &mut Fragments,
    id: u64,
    total: usize,
    start: usize,
    end: usize,
) -> Option<Vec<u8>> {
    let bytes = &message(id, total)[start..end];
    fragments.next_packet(1);
    let fragment = fragment(id, start, total, bytes);
    fragments.add(&fragment, MAX, Instant::now()).unwrap()
}

#[test]
fn a_lost_fragment_loses_its_message_and_no_other() {
    let mut fragments = Fragments::default();
    assert_eq!(add(&mut fragments, 1, 2400, 0, 800), None);
    assert_eq!(add(&mut fragments, 1, 2400, 1600, 2400), None);
    for id in 2..100 {
        assert_eq!(add(&mut fragments, id, 7200, 3200, 7200), None);
        let whole = add(&mut fragments, id, 7200, 0, 3200);
        assert_eq!(whole, Some(message(id, 7200)));
        assert!(fragments.bytes <= MAX);
    }
    assert_eq!(add(&mut fragments, 1, 2400, 800, 1600), None, "it is late");
    assert_eq!(fragments.bytes, 0, "and starts nothing");
}

#[test]
fn the_oldest_message_makes_room() {
    let mut fragments = Fragments::default();
    for id in 1..=10 {
        add(&mut fragments, id, 3200, 0, 800);
        assert!(fragments.bytes <= MAX);
    }
    for id in [9, 10] {
        let whole = add(&mut fragments, id, 3200, 800, 3200);
        assert_eq!(whole, Some(message(id, 3200)));
    }
    for id in 11..=200 {
        add(&mut fragments, id, 200, 150, 200);
    }
    assert_eq!(fragments.messages.len(), MESSAGES_MAX);
    assert_eq!(add(&mut fragments, 11, 200, 150, 200), None);
}

#[test]
fn contradictions_are_refused() {
    let mut fragments = Fragments::default();
    add(&mut fragments, 1, 2400, 800, 1600);
    for (offset, total, bytes) in [
        (1600, 2400, &[][..]),
        (1600, 2401, &[0; 801]),
        (1600, 2400, &[0; 801]),
        (900, 2400, &[0; 500]),
        (0, 8001, &[0; 8001]),
        (u32::MAX as usize, u32::MAX as usize, &[0; 1]),
    ] {
        let fragment = fragment(1, offset, total, bytes);
        let outcome = fragments.add(&fragment, MAX, Instant::now());
        assert!(outcome.is_err(), "{fragment:?}");
    }
    assert_eq!(add(&mut fragments, 1, 2400, 0, 800), None);
    let whole = add(&mut fragments, 1, 2400, 1600, 2400);
    assert_eq!(whole, Some(message(1, 2400)));
}

#[test]
fn bytes_that_arrived_before_are_ignored() {
    let mut fragments = Fragments::default();
    let total = 4000;
    for (start, end) in [(600, 1200), (1800, 2400), (600, 1200), (700, 1212)] {
        assert_eq!(add(&mut fragments, 1, total, start, end), None);
    }
    // Over both runs, the gap between them, and beyond.
    assert_eq!(add(&mut fragments, 1, total, 0, 3000), None);
    assert_eq!(fragments.messages[0].arrived, 3000);
    let whole = add(&mut fragments, 1, total, 2900, 4000);
    assert_eq!(whole, Some(message(1, total)));
    // Fragments of a complete message start nothing.
    for (start, end) in [(0, 4000), (600, 1200)] {
        assert_eq!(add(&mut fragments, 1, total, start, end), None);
    }
    assert!(fragments.messages.is_empty() && fragments.bytes == 0);
    // Not even in a packet that has started as many messages as it may.
    fragments.next_packet(9);
    for id in [2, 3, 1] {
        let bytes = &message(id, total)[..600];
        let outcome = fragments.add(&fragment(id, 0, total, bytes), MAX, Instant::now());
        assert_eq!(outcome, Ok(None));
    }
}

/// The ranges to request at `now`, each with the id of its message.
fn missing(fragments: &mut Fragments, now: Instant) -> Vec<(u64, u32, u32)> {
    let mut ranges = Vec::new();
    fragments.missing_ranges(now, &mut ranges);
    let named = ranges.iter().map(|range| (range.id, range.from, range.to));
    named.collect()
}

#[test]
fn gaps_are_requested_when_no_more_arrives() {
    const MS: Duration = Duration::from_millis(1);
    let (mut fragments, began) = (Fragments::default(), Instant::now());
    let put = |fragments: &mut Fragments, packet, id, start: usize, end: usize| {
        fragments.next_packet(packet);
        let bytes = &message(id, 4000)[start..end];
        let fragment = fragment(id, start, 4000, bytes);
        fragments.add(&fragment, MAX, began).unwrap()
    };
    assert_eq!(fragments.request_missing_at(), None, "nothing is missing");
    put(&mut fragments, 1, 1, 600, 1200);
    put(&mut fragments, 3, 1, 1700, 2400);
    let due = fragments.request_missing_at().unwrap();
    assert!(due > began && due <= began + 10 * MS);
    assert_eq!(missing(&mut fragments, began), []);
    // The second gap is shorter than a fragment may be. The bytes from 2400 on may not have left
    // yet.
    let gaps = [(1, 0, 600), (1, 1200, 1712)];
    assert_eq!(missing(&mut fragments, due), gaps);
    assert_eq!(missing(&mut fragments, due), [], "once");
    let again = fragments.request_missing_at().unwrap();
    assert!(again > due);
    // Another message overtakes the end.
    put(&mut fragments, 5, 2, 0, 3000);
    let gaps = [(1, 0, 600), (1, 1200, 1712), (1, 2400, 4000)];
    assert_eq!(missing(&mut fragments, again), gaps);
    // Only the end of message 2 is missing: the receiver waits longer for that.
    let later = began + 30 * MS;
    assert_eq!(missing(&mut fragments, later), [(2, 3000, 4000)]);
    put(&mut fragments, 6, 2, 3000, 4000).unwrap();
    let mut now = began;
    let mut times = 0;
    while let Some(at) = fragments.request_missing_at() {
        now = now.max(at);
        times += usize::from(!missing(&mut fragments, now).is_empty());
        assert!(times < 20, "it gives up");
    }
    assert!(times > 2);
}

#[test]
fn one_request_names_a_bounded_number_of_gaps() {
    let (mut fragments, now) = (Fragments::default(), Instant::now());
    let total = 200 * 1024;
    for at in 0..100 {
        let fragment = fragment(1, at * 2048 + 1024, total, &[0; 1024]);
        assert_eq!(fragments.add(&fragment, total, now), Ok(None));
    }
    let due = fragments.request_missing_at().unwrap();
    let first = missing(&mut fragments, due);
    assert_eq!(first.len(), MISSING_RANGES_MAX);
    assert_eq!(first[1], (1, 2048, 3072));
}

#[test]
fn buffers_are_reused() {
    let mut fragments = Fragments::default();
    let mut before: *const u8 = std::ptr::null();
    for id in 1..10 {
        add(&mut fragments, id, 4000, 0, 3999);
        let whole = add(&mut fragments, id, 4000, 3999, 4000).unwrap();
        assert!(before.is_null() || before == whole.as_ptr());
        before = whole.as_ptr();
        fragments.give_back(whole);
    }
}

/// Memory of all buffers, used or not.
fn memory(fragments: &Fragments) -> usize {
    let runs = fragments.messages.iter().flat_map(|message| &message.runs);
    let buffers = runs.map(|run| &run.bytes).chain(&fragments.spare);
    buffers.map(Vec::capacity).sum()
}

#[test]
fn memory_grows_with_the_bytes_that_arrived() {
    const LARGE: usize = 8 << 20;
    let mut fragments = Fragments::default();
    for id in 1..1000 {
        for offset in [LARGE / 2, LARGE - 600] {
            fragments.next_packet(1);
            let fragment = fragment(id, offset, LARGE, &[7; 600]);
            let outcome = fragments.add(&fragment, LARGE, Instant::now());
            assert_eq!(outcome, Ok(None));
        }
        let memory = memory(&fragments);
        assert!(memory <= 8 * 600, "{memory} bytes");
    }
}

#[test]
fn a_large_buffer_does_not_serve_small_messages() {
    let mut fragments = Fragments::default();
    for _ in 0..3 {
        fragments.give_back(Vec::with_capacity(1 << 20));
    }
    for id in 1..=3 {
        add(&mut fragments, id, 2000, 0, 1000);
    }
    assert!(memory(&fragments) <= (2 << 20) + 3 * 2000);
    assert_eq!(fragments.spare.len(), SPARE_MAX);
}

#[test]
fn a_packet_starts_no_more_messages_than_an_honest_one() {
    let mut fragments = Fragments::default();
    let honest = [0; FRAGMENT_BYTES_MIN];
    for ids in [[1, 2, 3], [4, 5, 6]] {
        fragments.next_packet(1);
        let [first, second, third] =
            ids.map(|id| fragments.add(&fragment(id, 0, 2000, &honest), MAX, Instant::now()));
        assert_eq!((first, second), (Ok(None), Ok(None)));
        assert!(third.is_err());
    }
    fragments.next_packet(1);
    let short = fragment(7, 0, 2000, &honest[1..]);
    let outcome = fragments.add(&short, MAX, Instant::now());
    assert!(outcome.is_err(), "only the last fragment may be short");
}

#[test]
fn in_any_order_bytes_are_copied_rarely_and_runs_stay_few() {
    // Neighbours swapped throughout, then backwards.
    let total = 512 * 512;
    for (id, swapped) in [(1, true), (2, false)] {
        let mut fragments = Fragments::default();
        let (sent, mut whole) = (message(id, total), None);
        for at in 0..512usize {
            let at = if swapped { at ^ 1 } else { 511 - at };
            let bytes = &sent[at * 512..][..512];
            fragments.next_packet(1);
            let fragment = fragment(id, at * 512, total, bytes);
            whole = fragments.add(&fragment, total, Instant::now()).unwrap();
            let runs = fragments.messages.first().map_or(0, |one| one.runs.len());
            assert!(runs <= 20, "{runs} runs");
        }
        assert!(whole == Some(sent));
    }
}

proptest! {
    #[test]
    fn messages_are_complete_in_any_order_of_their_fragments(
        cuts in prop::collection::vec(FRAGMENT_BYTES_MIN..600, 1..10),
        order in prop::collection::vec(any::<prop::sample::Index>(), 60),
    ) {
        let total: usize = cuts.iter().sum();
        let mut parts = Vec::new();
        for id in [5, 6] {
            let mut start = 0;
            for &cut in &cuts {
                parts.push((id, start, start + cut));
                start += cut;
            }
        }
        let (mut fragments, mut complete, mut at) = (Fragments::default(), Vec::new(), 0);
        while !parts.is_empty() {
            let (id, start, end) = parts.remove(order[at % order.len()].index(parts.len()));
            at += 1;
            if total <= MAX / 2 && let Some(whole) = add(&mut fragments, id, total, start, end) {
                prop_assert!(whole == message(id, total));
                complete.push(id);
            }
        }
        complete.sort_unstable();
        prop_assert!(total > MAX / 2 || complete == [5, 6]);
    }
}

/// Adds these bytes of a message of 100,000 bytes. The packet 0 is a retransmission.
fn add_to_long(fragments: &mut Fragments, packet: u64, range: Range<usize>, now: Instant) {
    const TOTAL: usize = 100_000;
    fragments.next_packet(packet);
    let bytes = &message(1, TOTAL)[range.clone()];
    let outcome = fragments.add(&fragment(1, range.start, TOTAL, bytes), TOTAL, now);
    assert_eq!(outcome, Ok(None));
}

/// What the receiver requests next, and when.
fn next_request(fragments: &mut Fragments) -> (Vec<(u64, u32, u32)>, Instant) {
    loop {
        let now = fragments.request_missing_at().unwrap();
        let ranges = missing(fragments, now);
        if !ranges.is_empty() {
            return (ranges, now);
        }
    }
}

/// The message waits for 300 ms in a queue of a slow link.
#[test]
fn an_end_that_is_in_flight_is_hardly_requested() {
    let began = Instant::now();
    let mut fragments = Fragments::default();
    add_to_long(&mut fragments, 1, 0..1400, began);
    let mut requested = 0;
    let mut now = began;
    while now < began + Duration::from_millis(300) {
        let (ranges, at) = next_request(&mut fragments);
        requested += ranges.iter().map(|(_, from, to)| to - from).sum::<u32>();
        now = at;
    }
    assert!(requested < 15_000, "{requested}");
    // The answers arrive behind the originals.
    add_to_long(&mut fragments, 2, 1400..5600, now);
    add_to_long(&mut fragments, 0, 1400..3448, now);
    assert_eq!(next_request(&mut fragments).0, [(1, 5600, 7648)]);
}

#[test]
fn an_end_that_is_lost_is_requested_whole() {
    let mut fragments = Fragments::default();
    add_to_long(&mut fragments, 1, 0..1400, Instant::now());
    let (ranges, now) = next_request(&mut fragments);
    assert_eq!(ranges, [(1, 1400, 3448)]);
    add_to_long(&mut fragments, 0, 1400..3448, now);
    assert_eq!(next_request(&mut fragments).0, [(1, 3448, 100_000)]);
}
