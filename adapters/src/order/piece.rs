//! What one read of a follower gave. All streams can share it, and its text.

use std::borrow::Cow;

use twostep_engine::__private::order::passed;
use twostep_engine::__private::streams::Excerpt;
use twostep_engine::{Client, FollowError, Follower};

use super::names::NameCache;
use super::place::Place;
use super::slice::{Fields, Layout, Slice, render};

pub(crate) struct Piece {
    pub excerpt: Excerpt,
    /// By `Fields`. Without one, each stream renders its own slices, one at a time.
    texts: [Option<Vec<Slice>>; Fields::ALL.len()],
    bytes: usize,
    pub last_operation: Option<Place>,
    /// The offset that follows that operation.
    pub(super) next_offset: Option<u64>,
    /// No operation up to here is missing behind it.
    pub end: Place,
}

impl Piece {
    /// Waits for the next decrees. They may have no operations.
    pub async fn read(follower: &mut Follower<'_>) -> Result<Piece, FollowError> {
        let excerpt = Excerpt::read(follower).await?;
        let last = excerpt.entries().last();
        let last_operation = last.map(|one| Place(one.decree, one.index));
        let next_offset = last.and_then(|one| Some(one.offset? + 1));
        Ok(Piece {
            next_offset,
            bytes: size_of::<Piece>() + excerpt.bytes(),
            excerpt,
            texts: Default::default(),
            last_operation,
            end: Place::behind(passed(follower)).max(last_operation.unwrap_or_default()),
        })
    }

    /// What it holds in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Renders its text once for all streams, unless the piece would exceed `bytes_max`.
    pub(super) fn share_text(
        &mut self,
        client: &Client,
        names: &NameCache,
        fields: Fields,
        bytes_max: usize,
    ) {
        let mut bytes = self.bytes;
        let slices =
            render(client, self.excerpt.entries(), Layout::of(fields, names), 0).map(|slice| {
                bytes += slice.bytes();
                (bytes <= bytes_max).then_some(slice)
            });
        if let Some(text) = slices.collect() {
            (self.texts[fields as usize], self.bytes) = (Some(text), bytes);
        }
    }

    /// The text for a reader that has all up to `place`, and `begun_bytes` of the next operation.
    pub(super) fn slices<'a>(
        &'a self,
        client: &'a Client,
        names: &NameCache,
        fields: Fields,
        (place, begun_bytes): (Place, usize),
    ) -> Box<dyn Iterator<Item = Cow<'a, Slice>> + Send + 'a> {
        if let Some(text) = &self.texts[fields as usize] {
            let is_sent =
                move |one: &&Slice| one.last() <= place || one.begins_within < begun_bytes;
            return Box::new(text.iter().skip_while(is_sent).map(Cow::Borrowed));
        }
        let entries = self.excerpt.entries();
        let unsent = entries.skip_while(move |one| Place(one.decree, one.index) <= place);
        Box::new(render(client, unsent, Layout::of(fields, names), begun_bytes).map(Cow::Owned))
    }
}
