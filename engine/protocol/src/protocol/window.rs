//! The open decrees `(base, base + W]`: a ring with one slot for each, allocated once.
//!
//! Roles keep what they know of a decree in its slot. When the base moves up, the slots that fall
//! out are emptied. Other decrees have no slot, so peers cannot fill the memory.

use crate::types::Decree;

#[derive(Clone, Debug)]
pub struct Window<T> {
    base: Decree,
    /// The epoch ends here, so no later decree opens.
    end: Decree,
    slots: Box<[T]>,
}

pub trait Reset {
    /// Makes the slot as good as new, but keeps its allocations.
    fn reset(&mut self);
}

impl<T> Reset for Option<T> {
    fn reset(&mut self) {
        *self = None;
    }
}

impl<T: Reset> Window<T> {
    /// Panics if `size` is 0. No valid configuration has such a window.
    pub fn new(base: Decree, size: u64, make: impl Fn() -> T) -> Window<T> {
        assert!(size > 0, "a window holds at least one decree");
        Window {
            base,
            end: Decree(u64::MAX),
            slots: (0..size).map(|_| make()).collect(),
        }
    }

    /// The decree below the lowest open one.
    pub fn base(&self) -> Decree {
        self.base
    }

    pub fn top(&self) -> Decree {
        top(self.base, self.slots.len() as u64, self.end)
    }

    /// Opens no decree above this one.
    pub fn cut(&mut self, end: Decree) {
        self.end = end;
    }

    pub fn contains(&self, decree: Decree) -> bool {
        self.base < decree && decree <= self.top()
    }

    pub fn get(&self, decree: Decree) -> Option<&T> {
        self.contains(decree)
            .then(|| &self.slots[self.position(decree)])
    }

    pub fn get_mut(&mut self, decree: Decree) -> Option<&mut T> {
        if !self.contains(decree) {
            return None;
        }
        let position = self.position(decree);
        Some(&mut self.slots[position])
    }

    /// Moves the base up and empties the slots that fall out. A lower base changes nothing.
    pub fn advance(&mut self, base: Decree) {
        if base <= self.base {
            return;
        }
        let falling = base.since(self.base).min(self.slots.len() as u64);
        for step in 1..=falling {
            let position = self.position(self.base.plus(step));
            self.slots[position].reset();
        }
        self.base = base;
    }

    pub fn decrees(&self) -> impl Iterator<Item = Decree> + use<T> {
        (self.base.0.saturating_add(1)..=self.top().0).map(Decree)
    }

    fn position(&self, decree: Decree) -> usize {
        usize::try_from(decree.0 % self.slots.len() as u64)
            .expect("a position is below the window's length")
    }
}

/// The highest open decree of a window above `base`, in an epoch that ends at `end`. Acceptors vote for no decree
/// above it, and their reports name none.
pub fn top(base: Decree, size: u64, end: Decree) -> Decree {
    base.plus(size).min(end.max(base))
}

/// A window whose slots are empty or hold one entry.
impl<T> Window<Option<T>> {
    pub fn empty(base: Decree, size: u64) -> Window<Option<T>> {
        Window::new(base, size, || None)
    }

    pub fn entry(&self, decree: Decree) -> Option<&T> {
        self.get(decree)?.as_ref()
    }

    pub fn entry_mut(&mut self, decree: Decree) -> Option<&mut T> {
        self.get_mut(decree)?.as_mut()
    }

    /// Ascending by decree.
    pub fn entries(&self) -> impl Iterator<Item = (Decree, &T)> {
        let entry = |decree| Some((decree, self.entry(decree)?));
        self.decrees().filter_map(entry)
    }

    pub fn clear(&mut self) {
        self.slots.fill_with(|| None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decree_outside_has_no_slot() {
        let mut window: Window<Option<u64>> = Window::empty(Decree(10), 4);
        assert_eq!(window.get(Decree(10)), None);
        assert_eq!(window.get(Decree(15)), None);
        assert_eq!(window.get_mut(Decree(u64::MAX)), None);
        assert!(window.decrees().eq([11, 12, 13, 14].map(Decree)));
    }

    #[test]
    fn advancing_empties_the_slots_that_fall_out_and_keeps_the_others() {
        let mut window = Window::empty(Decree::NONE, 4);
        for decree in window.decrees() {
            *window.get_mut(decree).unwrap() = Some(decree.0);
        }
        window.advance(Decree(2));
        let slots = |window: &Window<Option<u64>>| -> Vec<Option<u64>> {
            let slots = window.decrees().map(|decree| *window.get(decree).unwrap());
            slots.collect()
        };
        assert_eq!(slots(&window), [Some(3), Some(4), None, None]);
        window.advance(Decree(1));
        assert_eq!(window.base(), Decree(2), "the base never falls");
        window.advance(Decree(1_000_003));
        assert_eq!(slots(&window), [None; 4]);
    }
}
