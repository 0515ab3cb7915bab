//! A sorted map in shared pages. A copy of the map copies one pointer per page, and the first write
//! to a shared page copies that page.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::image::Entries;
use super::value::Value;

/// A page with more entries is split.
const ENTRIES_MAX: usize = 128;
/// A page with more bytes is split, unless it has only one entry.
const BYTES_MAX: usize = 64 << 10;

/// The map. No page is empty, and keys ascend strictly within and across pages.
#[derive(Clone, Default)]
pub(super) struct Pages {
    pages: Vec<Arc<Page>>,
    len: usize,
    /// Where the last key was found, since most keys are read and then written.
    last: LastFound,
    loan: Option<Loan>,
}

/// The one operation that values may borrow from, and the keys of those that did.
#[derive(Clone)]
struct Loan {
    operation: Arc<Vec<u8>>,
    keys: Vec<Box<[u8]>>,
}

/// A page and a place in it. It may be outdated, so readers compare the key.
#[derive(Default)]
struct LastFound(AtomicUsize, AtomicUsize);

impl LastFound {
    fn get(&self) -> (usize, usize) {
        let LastFound(page, place) = self;
        (page.load(Ordering::Relaxed), place.load(Ordering::Relaxed))
    }

    fn set(&self, page: usize, place: usize) {
        self.0.store(page, Ordering::Relaxed);
        self.1.store(place, Ordering::Relaxed);
    }
}

impl Clone for LastFound {
    fn clone(&self) -> LastFound {
        LastFound::default()
    }
}

pub(super) struct PageEntries {
    pages: Pages,
    cursor: (usize, usize),
}

impl Entries for PageEntries {
    fn next(&mut self, mut sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool> {
        let next = self.pages.next(&mut self.cursor);
        Ok(next.map(|(key, value)| sink(key, value)).is_some())
    }
}

#[derive(Clone, Default)]
struct Page {
    entries: Vec<Entry>,
    bytes: usize,
}

#[derive(Clone)]
struct Entry {
    key: Box<[u8]>,
    value: Value,
}

impl Pages {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (at, Ok(place)) = self.find(key) else {
            return None;
        };
        Some(&self.pages[at].entries[place].value)
    }

    /// Calls `write` with the value of `key`, which is empty if the key is new.
    #[inline]
    pub(super) fn put(&mut self, key: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
        self.update(key, |value| value.change(write));
    }

    /// Lets values borrow from `operation`, and ends the loan before.
    pub(super) fn lend(&mut self, operation: &Arc<Vec<u8>>) {
        while self.loan.is_some() {
            self.copy_one_borrowed();
        }
        self.loan = Some(Loan {
            operation: Arc::clone(operation),
            keys: Vec::new(),
        });
    }

    /// Puts a value without a copy; false if it cannot be borrowed.
    #[inline]
    pub(super) fn put_borrowed(&mut self, key: &[u8], bytes: &[u8]) -> bool {
        let Some(loan) = &mut self.loan else {
            return false;
        };
        let Some(borrowed) = Value::borrow(&loan.operation, bytes) else {
            return false;
        };
        loan.keys.push(key.into());
        self.update(key, |value| *value = borrowed);
        true
    }

    /// Ends the loan if no borrowed value is left.
    pub(super) fn copy_one_borrowed(&mut self) {
        match self.loan.as_mut().and_then(|loan| loan.keys.pop()) {
            Some(key) if self.get(&key).is_some() => self.put(&key, |_| {}),
            Some(_removed) => {}
            None => self.loan = None,
        }
    }

    #[inline]
    fn update(&mut self, key: &[u8], write: impl FnOnce(&mut Value)) {
        let (at, place) = self.find(key);
        if at == self.pages.len() {
            self.pages.push(Arc::default());
        }
        let page = Arc::make_mut(&mut self.pages[at]);
        let place = place.unwrap_or_else(|place| {
            page.bytes += key.len();
            let (key, value) = (key.into(), Value::Owned(Vec::new()));
            page.entries.insert(place, Entry { key, value });
            self.len += 1;
            place
        });
        let value = &mut page.entries[place].value;
        page.bytes -= value.len();
        write(value);
        page.bytes += value.len();
        if let Some(upper) = page.split() {
            self.pages.insert(at + 1, Arc::new(upper));
        }
    }

    /// Removes `key`; false if it is absent.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let (at, Ok(place)) = self.find(key) else {
            return false;
        };
        let page = Arc::make_mut(&mut self.pages[at]);
        let entry = page.entries.remove(place);
        page.bytes -= entry.key.len() + entry.value.len();
        self.len -= 1;
        if page.entries.is_empty() {
            self.pages.remove(at);
        }
        true
    }

    /// The entry at `cursor` (page, place), which then moves on; none at the end.
    #[inline]
    pub(super) fn next(&self, cursor: &mut (usize, usize)) -> Option<(&[u8], &[u8])> {
        let (page, place) = *cursor;
        let entries = &self.pages.get(page)?.entries;
        *cursor = if place + 1 < entries.len() {
            (page, place + 1)
        } else {
            (page + 1, 0)
        };
        let entry = &entries[place];
        Some((&entry.key, &entry.value))
    }

    /// The smallest key above this one.
    pub(super) fn key_after(&self, key: &[u8]) -> Option<&[u8]> {
        let (at, place) = self.find(key);
        let place = place.map_or_else(|above| above, |equal| equal + 1);
        let entry = self.pages.get(at)?.entries.get(place);
        Some(
            &entry
                .or_else(|| self.pages.get(at + 1)?.entries.first())?
                .key,
        )
    }

    /// The number of keys that meet `is_low`. They must all be below the others.
    pub(super) fn count_low(&self, is_low: impl Fn(&[u8]) -> bool) -> usize {
        let begun = self
            .pages
            .partition_point(|page| is_low(&page.entries[0].key));
        let Some((last, whole)) = self.pages[..begun].split_last() else {
            return 0;
        };
        let in_whole: usize = whole.iter().map(|page| page.entries.len()).sum();
        in_whole + last.entries.partition_point(|entry| is_low(&entry.key))
    }

    /// The number of entries, and all entries as they are now.
    pub(super) fn entries(&self) -> (u64, PageEntries) {
        let entries = PageEntries {
            pages: self.clone(),
            cursor: (0, 0),
        };
        (self.len as u64, entries)
    }

    /// The page and the place of `key`, or where to insert it. The page is missing only if there is
    /// none.
    fn find(&self, key: &[u8]) -> (usize, Result<usize, usize>) {
        let (at, place) = self.last.get();
        let last = self.pages.get(at).and_then(|page| page.entries.get(place));
        if last.is_some_and(|entry| *entry.key == *key) {
            return (at, Ok(place));
        }
        let at = self.page_of(key);
        let place = self.pages.get(at).map_or(Err(0), |page| page.find(key));
        if let Ok(place) = place {
            self.last.set(at, place);
        }
        (at, place)
    }

    /// The page that holds `key` or has to.
    fn page_of(&self, key: &[u8]) -> usize {
        self.pages
            .partition_point(|page| *page.entries[0].key <= *key)
            .saturating_sub(1)
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A state may have gigabytes, so logs show only its size.
        write!(f, "Pages({} keys in {} pages)", self.len, self.pages.len())
    }
}

impl Page {
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| (*entry.key).cmp(key))
    }

    /// Splits a page that is too large, and returns the upper half.
    fn split(&mut self) -> Option<Page> {
        let large = self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX;
        if !large || self.entries.len() < 2 {
            return None;
        }
        let upper = self.entries.split_off(self.entries.len() / 2);
        let bytes = upper
            .iter()
            .map(|entry| entry.key.len() + entry.value.len())
            .sum();
        self.bytes -= bytes;
        Some(Page {
            entries: upper,
            bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Checks the invariants of the pages and returns their entries.
    fn checked(pages: &Pages) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let (mut map, mut cursor, mut last) = (BTreeMap::new(), (0, 0), None);
        while let Some((key, value)) = pages.next(&mut cursor) {
            assert!(last < Some(key.to_vec()), "keys ascend");
            last = Some(key.to_vec());
            map.insert(key.to_vec(), value.to_vec());
        }
        for page in &pages.pages {
            assert!(!page.entries.is_empty());
            let bytes: usize = page
                .entries
                .iter()
                .map(|entry| entry.key.len() + entry.value.len())
                .sum();
            assert_eq!(bytes, page.bytes);
        }
        assert_eq!(map.len(), pages.len());
        map
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn pages_behave_like_a_map_and_copies_do_not_change(
            steps in prop::collection::vec((0u16..600, 0u8..4, 0usize..3000), 0..2000),
            copy_at in 0usize..2000,
        ) {
            let (mut pages, mut map) = (Pages::default(), BTreeMap::new());
            let mut copy = None;
            for (at, (key, what, len)) in steps.into_iter().enumerate() {
                if at == copy_at {
                    copy = Some((pages.clone(), map.clone()));
                }
                let key = key.to_be_bytes().to_vec();
                if what == 0 {
                    prop_assert_eq!(pages.remove(&key), map.remove(&key).is_some());
                } else {
                    let value = vec![what; len];
                    pages.put(&key, |kept| kept.clone_from(&value));
                    map.insert(key.clone(), value);
                }
                prop_assert_eq!(pages.get(&key), map.get(&key).map(Vec::as_slice));
            }
            prop_assert_eq!(checked(&pages), map);
            if let Some((pages, map)) = copy {
                prop_assert_eq!(checked(&pages), map);
            }
        }
    }

    #[test]
    fn pages_stay_small() {
        let mut pages = Pages::default();
        for key in 0..10_000u32 {
            pages.put(&key.to_be_bytes(), |value| value.push(0));
        }
        assert!(pages.pages.len() >= 10_000 / ENTRIES_MAX);
        let mut sizes = pages.pages.iter().map(|page| page.entries.len());
        assert!(sizes.all(|size| size <= ENTRIES_MAX));
        pages.put(&7u32.to_be_bytes(), |value| value.resize(BYTES_MAX * 3, 0));
        pages.put(&8u32.to_be_bytes(), |value| value.resize(BYTES_MAX * 3, 0));
        pages.put(&7u32.to_be_bytes(), |value| value.push(1));
        assert_eq!(checked(&pages).len(), 10_000);
    }
}
