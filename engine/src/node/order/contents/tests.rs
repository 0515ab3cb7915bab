//! Compares the transitions with a plain set of decrees.

#![expect(clippy::single_range_in_vec_init, reason = "these are lists of gaps")]

use std::panic::catch_unwind;

use super::*;

/// A generator with a fixed seed.
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % bound
    }

    fn range(&mut self, bound: u64) -> Range<u64> {
        let start = self.below(bound);
        start..start + self.below(6)
    }
}

/// The reference model. `held` maps each decree to its part.
#[derive(Default)]
struct Plain {
    held: BTreeMap<u64, u64>,
    lost: BTreeSet<u64>,
    floor: u64,
    end: u64,
}

impl Plain {
    fn hold(&mut self, decrees: Range<u64>) {
        self.held
            .extend(decrees.clone().map(|decree| (decree, decrees.start)));
    }

    fn step(&mut self, contents: &mut Contents, draw: &mut Draw) {
        let any = draw.range(self.end + 3);
        let next = self.end..self.end + 2 + draw.below(4);
        match draw.below(9) {
            kind @ (0 | 1) => {
                contents.begin_part(next.start);
                contents.on_written(next.clone());
                self.end = next.end - kind;
                match kind {
                    0 => contents.close_part(),
                    _ => contents.rewind(self.end),
                }
                self.hold(next.start..self.end);
            }
            2 => {
                self.end = next.end;
                contents.skip(next);
            }
            3 => {
                self.held.retain(|decree, _| !any.contains(decree));
                contents.add_gap(any);
            }
            4 => {
                contents.raise_floor(any.start);
                self.floor = self.floor.max(any.start);
                self.end = self.end.max(any.start);
            }
            5 => {
                contents.lower_floor(any.start);
                self.floor = self.floor.min(any.start).max(1);
            }
            6 => {
                contents.remove_part(any.start);
                self.held.retain(|_, part| *part != any.start);
            }
            7 if !any.is_empty() => {
                self.lost = any.clone().collect();
                contents.set_lost(&RangeSet::from_iter([any]));
            }
            _ if !any.is_empty() && any.start >= self.floor && contents.can_add_part(&any) => {
                for covered in any.clone() {
                    contents.remove_part(covered);
                }
                contents.add_part(any.clone(), None);
                self.hold(any);
            }
            _ => {}
        }
        let span = self.floor..self.end;
        self.held.retain(|decree, _| span.contains(decree));
        self.lost
            .retain(|decree| span.contains(decree) && !self.held.contains_key(decree));
    }
}

#[test]
fn the_transitions_agree_with_a_plain_set_of_decrees() {
    for seed in 0..200 {
        let mut draw = Draw(seed);
        let mut contents = Contents::new(BTreeSet::new(), 1..1, &[]);
        let mut plain = Plain {
            floor: 1,
            end: 1,
            ..Plain::default()
        };
        for _ in 0..40 {
            plain.step(&mut contents, &mut draw);
            assert_eq!(contents.floor()..contents.end(), plain.floor..plain.end);
            for decree in 0..=plain.end {
                let part = plain.held.get(&decree).copied();
                let next = plain.held.range(decree..).next();
                let is_gap = part.is_none() && (plain.floor..plain.end).contains(&decree);
                assert_eq!(contents.part_of(decree), part, "seed {seed}: {contents:?}");
                assert_eq!(
                    contents.next_held(decree),
                    next.map_or(plain.end, |it| *it.0)
                );
                assert_eq!(contents.gaps().contains(&decree), is_gap);
                assert_eq!(
                    contents.lost().contains(&decree),
                    plain.lost.contains(&decree)
                );
            }
        }
    }
}

#[test]
fn no_claim_of_a_directory_breaks_an_invariant() {
    let mut draw = Draw(1);
    let mut any = || [0, 1, 2, 5, 9, u64::MAX][usize::try_from(draw.below(6)).unwrap()];
    for _ in 0..2000 {
        let gaps = [any()..any(), any()..any()];
        let contents = Contents::new([any(), any()].into(), any()..any(), &gaps);
        for gap in gaps.iter().filter(|gap| !gap.is_empty()) {
            assert!(contents.end() >= gap.end && contents.part_of(gap.end - 1).is_none());
        }
    }
}

/// Parts at 3 and 10. The first one lacks its end.
fn two_parts() -> Contents {
    Contents::new([3, 10].into(), 3..20, &[7..10])
}

#[test]
fn a_repair_may_hide_no_decree_and_replace_no_open_part() {
    let mut contents = two_parts();
    assert!(contents.can_add_part(&(7..10)) && contents.can_add_part(&(1..3)));
    assert!(!contents.can_add_part(&(7..11)) && !contents.can_add_part(&(6..8)));
    assert!(!contents.has_suspects());
    contents.add_gap(12..14);
    assert!(!contents.can_add_part(&(12..14)) && contents.has_suspects());
    assert_eq!(contents.take_suspect(), Some(10));
    contents.add_gap(10..20);
    assert!(contents.can_add_part(&(9..14)));
    assert_eq!(contents.reopen_last_part(), Some(10));
    assert!(!contents.can_add_part(&(9..14)) && !contents.remove_part(10));
    assert!(contents.remove_part(3));
}

#[test]
fn the_scrub_and_readers_learn_what_has_changed() {
    let mut contents = two_parts();
    contents.begin_part(20);
    contents.request_close(10);
    assert!(!contents.is_close_requested());
    contents.request_close(20);
    assert!(contents.is_close_requested());
    assert_eq!(contents.generation(), 0);
    contents.begin_part(20);
    contents.rewind(20);
    contents.add_part(7..10, Some(5));
    assert_eq!(contents.generation(), 3);
    contents.set_bytes(3, Some(8));
    contents.set_bytes(4, Some(9));
    let parts = [(3, Some(8)), (7, Some(5)), (10, None), (20, None)];
    assert_eq!(*contents.parts(), parts.into());
    contents.suspect(7);
    assert_eq!(contents.take_suspect(), Some(7));
}

#[test]
fn each_broken_invariant_is_noticed() {
    let faults: [fn(&mut Contents); 7] = [
        |it| it.floor = 21,
        |it| it.parts.extend([(21, None)]),
        |it| it.gaps.insert(1..2),
        |it| it.gaps.insert(19..21),
        |it| it.lost.insert(9..11),
        |it| it.floor = 2,
        |it| it.open = Some(OpenPart::new(11)),
    ];
    for fault in faults {
        let mut contents = two_parts();
        fault(&mut contents);
        assert!(catch_unwind(|| contents.check()).is_err(), "{contents:?}");
    }
}

#[test]
fn a_part_that_loses_decrees_forgets_its_size() {
    let cuts: [fn(&mut Contents); 3] = [
        |contents| contents.rewind(6),
        |contents| contents.begin_part(6),
        |contents| contents.add_part(6..10, Some(40)),
    ];
    for cut in cuts {
        let mut contents = Contents::new(BTreeSet::from([1]), 1..10, &[]);
        contents.set_bytes(1, Some(90));
        cut(&mut contents);
        assert_eq!(contents.parts()[&1], None);
    }
    let mut contents = Contents::new(BTreeSet::from([1]), 1..10, &[]);
    contents.set_bytes(1, Some(90));
    contents.begin_part(10);
    assert_eq!(contents.parts()[&1], Some(90));
}
