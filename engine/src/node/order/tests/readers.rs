use std::fs;
use std::sync::Arc;

use super::scene::Scene;
use crate::node::order::shelf_reader::ShelfReader;

const PART_DECREES: u64 = 3000;

fn read_by_this_thread() -> u64 {
    let io = fs::read_to_string("/proc/thread-self/io").unwrap();
    io.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[test]
fn readers_in_more_parts_than_the_cache_holds_do_not_read_whole_notes_again() {
    let scene = Scene::new(6 * PART_DECREES, 10);
    let firsts = Vec::from_iter((0..6).map(|part| 1 + part * PART_DECREES));
    let mut notes_bytes = 0;
    for first in &firsts {
        let [notes, _] = scene.store(0, *first..first + PART_DECREES);
        notes_bytes += fs::metadata(notes).unwrap().len();
    }
    let learner = scene.resumed(0);
    let mut reader = ShelfReader::new(Arc::clone(&learner.upkeep.shelf));
    let mut read_all_parts = |place| {
        let before = read_by_this_thread();
        for decree in firsts.iter().map(|first| first + place) {
            let (stored, _) = reader.whole(decree).unwrap();
            assert_eq!(stored.note, scene.note(decree).to_bytes());
        }
        read_by_this_thread() - before
    };
    assert!(read_all_parts(0) >= notes_bytes);
    for place in [1, PART_DECREES / 2, PART_DECREES - 1] {
        assert!(read_all_parts(place) < notes_bytes / 3);
    }
}
