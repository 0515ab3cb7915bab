use proptest::prelude::*;

use super::*;

const ALICE: ClientId = ClientId([1; 16]);

fn entry(number: usize, time: Timestamp) -> Entry {
    Entry {
        key: (number as u128).to_le_bytes(),
        operation: 0,
        decree: number as u64,
        index: 0,
        time: time.0,
        reply: None,
        offset_end: None,
    }
}

/// Adds a key under protocol version 3, whose snapshots must keep their bytes.
fn add(keys: &mut AppendKeys, client: ClientId, entry: Entry) {
    keys.add(client, entry, KeyLimits::STATED, 3);
}

fn copy_of(keys: &AppendKeys) -> AppendKeys {
    let mut copy = AppendKeys::default();
    for frame in frames(keys) {
        copy.feed(frame.strip_prefix(&MARK).unwrap()).unwrap();
    }
    copy
}

fn frames(keys: &AppendKeys) -> Vec<Vec<u8>> {
    let bytes = |frame: KeyFrame| {
        let mut bytes = Vec::new();
        frame.write(&mut bytes).unwrap();
        bytes
    };
    keys.image().into_iter().map(bytes).collect()
}

fn decree(keys: &AppendKeys, number: usize) -> Option<u64> {
    let found = keys.get(ALICE, &(number as u128).to_le_bytes());
    found.map(|entry| entry.decree)
}

#[test]
fn a_key_lasts_for_a_day() {
    let mut keys = AppendKeys::default();
    add(&mut keys, ALICE, entry(0, Timestamp(0)));
    add(&mut keys, ALICE, entry(1, Timestamp(0) + LIFETIME));
    assert_eq!(decree(&keys, 0), Some(0));
    add(&mut keys, ALICE, entry(2, Timestamp(1) + 2 * LIFETIME));
    assert_eq!(
        [0, 1, 2].map(|key| decree(&keys, key)),
        [None, None, Some(2)]
    );
}

#[test]
fn a_repeat_gets_a_reply_of_up_to_256_bytes() {
    let mut keys = AppendKeys::default();
    let kept = [256, 257].map(|bytes| {
        let entry = entry(bytes, Timestamp(1));
        let key = entry.key;
        add(&mut keys, ALICE, entry);
        keys.set_reply(ALICE, &key, &vec![7; bytes]);
        keys.get(ALICE, &key).unwrap().reply.clone()
    });
    assert_eq!(kept, [Some(vec![7; 256].into()), None]);
}

#[test]
#[ignore = "slow"]
fn among_a_million_keys_the_client_with_the_most_loses_its_oldest() {
    let mut keys = AppendKeys::default();
    let clients = (1..).map(|id| ClientId([id; 16]));
    for (client, count) in clients.zip([240_000, 190_000, 190_000, 190_000, 190_000]) {
        (0..count).for_each(|number| add(&mut keys, client, entry(number, Timestamp(1))));
    }
    assert_eq!(decree(&keys, 0), Some(0));
    add(&mut keys, ClientId([6; 16]), entry(0, Timestamp(1)));
    assert_eq!(
        [0, PAGE_KEYS].map(|key| decree(&keys, key).is_some()),
        [false, true]
    );
    assert_eq!(keys.len, 1_000_000 - PAGE_KEYS + 1);
}

#[test]
fn a_client_keeps_its_newest_keys_also_in_an_image() {
    let (mut keys, all) = (
        AppendKeys::default(),
        KeyLimits::STATED.client_keys + 3 * PAGE_KEYS + 7,
    );
    (0..all).for_each(|number| add(&mut keys, ALICE, entry(number, Timestamp(1))));
    let copy = copy_of(&keys);
    for keys in [keys, copy] {
        assert!(
            keys.len <= KeyLimits::STATED.client_keys + PAGE_KEYS && decree(&keys, 0).is_none()
        );
        for number in [all - KeyLimits::STATED.client_keys, all - 1] {
            assert_eq!(decree(&keys, number), Some(number as u64));
        }
    }
}

const HOUR_NS: u64 = 3_600_000_000_000;

proptest! {
    /// Each step names the client that appends, and the hours that have passed before.
    #[test]
    fn a_forgotten_key_had_lived_its_time_at_the_horizon(
        steps in prop::collection::vec((0..3_u8, prop_oneof![9 => Just(0), 1 => 0..30_u64]), 0..120),
        client_keys in 1..20_usize,
        all_keys in 12..60_usize,
        page_keys in 1..4_usize,
    ) {
        let limits = KeyLimits { client_keys, all_keys, page_keys };
        let promised = client_keys.min(all_keys / 3 - page_keys);
        let (mut keys, mut installed) = (AppendKeys::default(), AppendKeys::default());
        let (mut now, mut added) = (0, Vec::new());
        for (number, (client, hours)) in (1..).zip(steps) {
            now += hours * HOUR_NS;
            let (client, new) = (ClientId([client; 16]), entry(number, Timestamp(now)));
            keys.add(client, new.clone(), limits, 4);
            installed.add(client, new.clone(), limits, 4);
            installed = copy_of(&installed);
            added.push((client, new));
            prop_assert!(keys.len <= all_keys + all_keys.div_ceil(4));
        }
        prop_assert_eq!(frames(&keys), frames(&installed));
        for (client, old) in added.iter().filter(|(client, old)| keys.get(*client, &old.key).is_none()) {
            let span = old.decree + 1..=keys.horizon(*client).0;
            let mut later = added.iter().filter(|(_, new)| span.contains(&new.decree));
            let own = later.clone().filter(|(other, _)| other == client).count();
            prop_assert!(own >= promised || later.any(|(_, new)| new.time > old.time + 24 * HOUR_NS));
        }
    }
}

#[test]
fn the_horizon_stays_well_behind_a_busy_client() {
    let limits = KeyLimits {
        client_keys: 100,
        all_keys: 1000,
        page_keys: 2,
    };
    let mut keys = AppendKeys::default();
    for number in 1..500 {
        keys.add(ALICE, entry(number, Timestamp(1)), limits, 4);
        assert!(keys.horizon(ALICE).0 <= (number as u64).saturating_sub(25));
    }
    assert!(keys.horizon(ALICE) > Decree(470));
}

#[test]
fn the_horizon_stays_behind_the_first_appends_after_a_quiet_day() {
    let mut keys = AppendKeys::default();
    let horizons = [(1, 0), (2, 0), (3, 50), (4, 50), (5, 50), (6, 52)].map(|(number, hours)| {
        let entry = entry(number, Timestamp(hours * HOUR_NS));
        keys.add(ALICE, entry, KeyLimits::small(100), 4);
        keys.horizon(ALICE).0
    });
    assert_eq!(horizons, [0, 0, 0, 0, 0, 4]);
    assert_eq!([2, 3].map(|key| decree(&keys, key)), [None, Some(3)]);
}
