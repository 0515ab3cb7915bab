//! A B+ tree whose copies share their pages. A write copies the shared pages on its path,
//! except for a leaf that takes it as one of its [`Patches`].
//!
//! No page is empty. In a branch, the key of an entry is not above any key of its subtree, and is
//! above all keys of the subtree before. It was a key of the tree once, and may have been removed.

use std::sync::Arc;

use arrayvec::ArrayVec;
use twostep_net::pool::__private::{prefetch, prefetch_at};

use super::bytes::{Bytes, COUNTS_BYTES};
use super::page::{ENTRIES_MAX, Page};
use super::patches::Patches;

/// A page with fewer entries joins a neighbour that has room for them.
const ENTRIES_FEW: usize = ENTRIES_MAX / 4;
/// The most keys of one [`Tree::load`].
pub(super) const AHEAD_MAX: usize = 32;
/// A search begins with the counts, the heads and the first key of a node.
const NODE_START_BYTES: usize = COUNTS_BYTES + ENTRIES_MAX * size_of::<u32>() + 64;

#[derive(Clone)]
pub(super) struct Tree {
    root: Arc<Node>,
    len: usize,
    /// Only a leaf has any.
    patches: Patches,
}

enum Node {
    Leaf(Page<Bytes>),
    Branch(Page<Tree>),
}

impl Clone for Node {
    fn clone(&self) -> Node {
        match self {
            Node::Leaf(page) => {
                // Each value has a count, and no other load overlaps with its change.
                page.entries().iter().for_each(|it| it.1.load_counts());
                Node::Leaf(page.clone())
            }
            Node::Branch(page) => Node::Branch(page.clone()),
        }
    }
}

impl Tree {
    pub fn of_one(key: &[u8], value: Bytes) -> Tree {
        Tree::new(Node::Leaf(Page::of([(Bytes::new(key), value)])))
    }

    fn new(root: Node) -> Tree {
        let len = match &root {
            Node::Leaf(page) => page.entries().len(),
            Node::Branch(page) => keys_in(page.entries()),
        };
        let root = Arc::new(root);
        Tree {
            root,
            len,
            patches: Patches::default(),
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let mut tree = self;
        loop {
            match &*tree.root {
                Node::Leaf(page) => return Some(tree.patches.value(page, page.find(key).ok()?)),
                Node::Branch(page) => tree = &page.entries()[page.floor(key)?].1,
            }
        }
    }

    /// Begins to load what lookups of these keys will read, one level at a time.
    pub fn load(&self, keys: &[&[u8]]) {
        let mut trees: ArrayVec<&Tree, AHEAD_MAX> = keys.iter().map(|_| self).collect();
        let mut places = [0; AHEAD_MAX];
        loop {
            for ((tree, key), place) in trees.iter().zip(keys).zip(&mut places) {
                *place = match &*tree.root {
                    Node::Leaf(page) => page.load_entry(key),
                    Node::Branch(page) => page.load_entry(key),
                };
            }
            let mut is_deeper = false;
            for (tree, place) in trees.iter_mut().zip(places) {
                match &*tree.root {
                    Node::Leaf(page) => {
                        let (key, value) = &page.entries()[place];
                        key.load();
                        value.load();
                    }
                    Node::Branch(page) => {
                        (*tree, is_deeper) = (&page.entries()[place].1, true);
                        let start = Arc::as_ptr(&tree.root).cast::<u8>();
                        prefetch_at(start.wrapping_sub(COUNTS_BYTES), NODE_START_BYTES);
                    }
                }
            }
            if !is_deeper {
                return;
            }
        }
    }

    /// None for a branch, and behind the last entry.
    #[inline]
    pub fn leaf_entry(&self, place: usize) -> Option<(&Bytes, &Bytes)> {
        match &*self.root {
            Node::Leaf(page) => Some((
                &page.entries().get(place)?.0,
                self.patches.value(page, place),
            )),
            Node::Branch(_) => None,
        }
    }

    /// None for a leaf.
    pub fn subtrees(&self) -> impl DoubleEndedIterator<Item = &Tree> {
        let entries = match &*self.root {
            Node::Leaf(_) => &[],
            Node::Branch(page) => page.entries(),
        };
        entries.iter().map(|(_, subtree)| subtree)
    }

    /// Begins to load the start of the root.
    pub fn load_root(&self) {
        prefetch(&*self.root);
    }

    #[inline]
    pub fn first_key(&self) -> &[u8] {
        match &*self.root {
            Node::Leaf(page) => &page.entries()[0].0,
            Node::Branch(page) => page.entries()[0].1.first_key(),
        }
    }

    /// The smallest key above this one.
    pub fn key_after(&self, key: &[u8]) -> Option<&[u8]> {
        match &*self.root {
            Node::Leaf(page) => {
                let place = page.floor(key).map_or(0, |place| place + 1);
                Some(&page.entries().get(place)?.0)
            }
            Node::Branch(page) => {
                let mut subtrees = page.entries()[page.floor(key).unwrap_or(0)..].iter();
                subtrees.find_map(|(_, subtree)| subtree.key_after(key))
            }
        }
    }

    /// The number of keys that meet `is_low`. They must all be below the others, removed ones too.
    pub fn count_low(&self, is_low: &impl Fn(&[u8]) -> bool) -> usize {
        match &*self.root {
            Node::Leaf(page) => page.entries().partition_point(|(key, _)| is_low(key)),
            Node::Branch(page) => {
                let begun = page.entries().partition_point(|(key, _)| is_low(key));
                match page.entries()[..begun].split_last() {
                    Some(((_, last), whole)) => keys_in(whole) + last.count_low(is_low),
                    None => 0,
                }
            }
        }
    }

    /// Calls `write` with the value of `key`, which is empty if the key is new.
    #[inline]
    pub fn update(&mut self, key: &[u8], write: impl FnOnce(&mut Bytes)) {
        if let Some(upper) = self.update_or_split(key, write) {
            self.grow(upper);
        }
    }

    /// Returns the upper part if the root has split.
    #[inline]
    fn update_or_split(&mut self, key: &[u8], write: impl FnOnce(&mut Bytes)) -> Option<Tree> {
        if let Node::Leaf(page) = &*self.root
            && Arc::strong_count(&self.root) > 1
            && let Some(value) = self.patches.value_mut(page, key)
        {
            write(value);
            return None;
        }
        let upper = match own(&mut self.root, &mut self.patches) {
            Node::Leaf(page) => match page.find(key) {
                Ok(place) => {
                    write(page.value_mut(place));
                    None
                }
                Err(place) => {
                    let mut value = Bytes::EMPTY;
                    write(&mut value);
                    self.len += 1;
                    insert(page, place, (Bytes::new(key), value), Node::Leaf)
                }
            },
            Node::Branch(page) => {
                let place = page.floor(key).unwrap_or_else(|| {
                    page.lower_first(key);
                    0
                });
                let subtree = page.value_mut(place);
                let before = subtree.len;
                let upper = subtree.update_or_split(key, write);
                self.len += subtree.len + upper.as_ref().map_or(0, Tree::len) - before;
                insert(page, place + 1, upper?.into_entry(), Node::Branch)
            }
        }?;
        self.len -= upper.len;
        Some(upper)
    }

    #[cold]
    fn grow(&mut self, upper: Tree) {
        let halves = [self.clone(), upper].map(Tree::into_entry);
        *self = Tree::new(Node::Branch(Page::of(halves)));
    }

    fn into_entry(self) -> (Bytes, Tree) {
        let key = match &*self.root {
            Node::Leaf(page) => &page.entries()[0].0,
            Node::Branch(page) => &page.entries()[0].0,
        };
        (key.clone(), self)
    }

    /// Removes a key that the tree has. Returns the rest, unless nothing is left.
    pub fn without(mut self, key: &[u8]) -> Option<Tree> {
        self.remove(key);
        while let Node::Branch(page) = &*self.root
            && let [(_, only)] = page.entries()
        {
            self = only.clone();
        }
        (self.len > 0).then_some(self)
    }

    fn remove(&mut self, key: &[u8]) {
        self.len -= 1;
        match own(&mut self.root, &mut self.patches) {
            Node::Leaf(page) => drop(page.remove(page.find(key).expect("the tree has the key"))),
            Node::Branch(page) => {
                let place = page.floor(key).expect("the tree has the key");
                let subtree = page.value_mut(place);
                subtree.remove(key);
                if subtree.len == 0 {
                    page.remove(place);
                } else if subtree.width() < ENTRIES_FEW {
                    join_neighbour(page, place);
                }
            }
        }
    }

    /// The number of entries in the root.
    fn width(&self) -> usize {
        match &*self.root {
            Node::Leaf(page) => page.entries().len(),
            Node::Branch(page) => page.entries().len(),
        }
    }

    #[cfg(test)]
    pub fn pages(&self) -> usize {
        match &*self.root {
            Node::Leaf(_) => 1,
            Node::Branch(page) => 1 + page.entries().iter().map(|e| e.1.pages()).sum::<usize>(),
        }
    }
}

/// Makes a node writable. It then has no patches.
#[inline]
fn own<'a>(node: &'a mut Arc<Node>, patches: &mut Patches) -> &'a mut Node {
    let node = Arc::make_mut(node);
    if let Node::Leaf(page) = node {
        patches.move_into(page);
    }
    node
}

fn keys_in(entries: &[(Bytes, Tree)]) -> usize {
    entries.iter().map(|(_, subtree)| subtree.len).sum()
}

/// Not inlined: a split needs room for pages on the stack, and most writes need none.
#[inline(never)]
fn insert<T>(
    page: &mut Page<T>,
    place: usize,
    entry: (Bytes, T),
    node: fn(Page<T>) -> Node,
) -> Option<Tree> {
    page.insert(place, entry).map(node).map(Tree::new)
}

#[inline(never)]
fn join_neighbour(page: &mut Page<Tree>, place: usize) {
    let fits = |lower: &usize| match page.entries().get(*lower..lower + 2) {
        Some([(_, lower), (_, upper)]) => lower.width() + upper.width() <= ENTRIES_MAX,
        _ => false,
    };
    let Some(place) = (place.saturating_sub(1)..=place).find(fits) else {
        return;
    };
    let mut upper = page.remove(place + 1);
    own(&mut upper.root, &mut upper.patches);
    let lower = page.value_mut(place);
    lower.len += upper.len;
    match (
        own(&mut lower.root, &mut lower.patches),
        Arc::unwrap_or_clone(upper.root),
    ) {
        (Node::Leaf(lower), Node::Leaf(upper)) => lower.append(upper),
        (Node::Branch(lower), Node::Branch(upper)) => lower.append(upper),
        _ => unreachable!("all leaves have the same depth"),
    }
}
