//! What opens, deletes and reads prove about the generations of one name.
//!
//! An open or delete that has ended, even as unknown, has no effect after a later one succeeded.

use std::collections::BTreeMap;

use super::Usage;
use crate::judge::{Breach, Guarantee, Moment, NameAnswer, NameCall, NameRequest, Verdict};

pub(super) struct Holders<'h> {
    /// The opens and deletes that may have had an effect.
    pub changes: Vec<&'h NameCall>,
    generations: BTreeMap<&'h str, Holder<'h>>,
}

struct Holder<'h> {
    /// The first answer that named the generation.
    first: &'h NameCall,
    /// None if only reads have named it.
    open: Option<&'h NameCall>,
    /// When a user first knew that it had ended.
    fenced: Moment,
}

impl<'h> Holders<'h> {
    /// Fails if a generation repeats.
    pub fn of(usage: &Usage<'h>) -> Result<Holders<'h>, Breach> {
        let mut calls = usage.name_calls.clone();
        calls.sort_by_key(|call| call.end());
        let mut generations = BTreeMap::new();
        for &call in &calls {
            let Some(generation) = call.generation() else {
                continue;
            };
            let ends_it = |later: &&&NameCall| {
                later.cluster == call.cluster
                    && later.has_succeeded()
                    && call.end() < later.began
                    && later.generation() != Some(generation)
            };
            let holder = generations.entry(generation).or_insert_with(|| Holder {
                first: call,
                open: None,
                fenced: calls
                    .iter()
                    .find(ends_it)
                    .map_or(Moment::NEVER, |later| later.end()),
            });
            let is_opened_again = call.request == NameRequest::Open
                && (holder.open.replace(call).is_some() || holder.first.end() < call.began);
            if is_opened_again || holder.first.cluster != call.cluster {
                return Guarantee::Fenced.broken(format!(
                    "{} got the generation of {} again",
                    call.name, holder.first.name
                ));
            }
        }
        for append in &usage.appends {
            if append.head.verdict == Some(Verdict::Fenced)
                && let Some(holder) = generations.get_mut(&*append.head.generation)
                && holder.first.cluster == append.call.cluster
            {
                holder.fenced = holder.fenced.min(append.span().ended);
            }
        }
        calls.retain(|call| call.request != NameRequest::Show && call.answer != NameAnswer::Never);
        Ok(Holders {
            changes: calls,
            generations,
        })
    }

    /// The answered open that made this generation.
    pub fn open_of(&self, generation: &str) -> Option<&'h NameCall> {
        self.generations.get(generation)?.open
    }

    pub fn was_known_before(&self, generation: &str, moment: Moment) -> bool {
        self.generations
            .get(generation)
            .is_some_and(|holder| holder.first.end() < moment)
    }

    /// Whether the generation had provably ended. A restore ends all generations.
    pub fn is_fenced(&self, generation: &str, cluster: usize, at: Moment) -> bool {
        self.generations
            .get(generation)
            .is_some_and(|holder| holder.first.cluster != cluster || holder.fenced < at)
    }

    /// The changes that may have taken effect after the open of this generation, and before `until`.
    pub fn changes_after(
        &self,
        generation: &str,
        until: Moment,
    ) -> impl Iterator<Item = &'h NameCall> {
        let since = self
            .open_of(generation)
            .map_or(Moment(0), |open| open.began);
        self.changes.iter().copied().filter(move |change| {
            since <= change.end()
                && change.began <= until
                && change.generation() != Some(generation)
        })
    }

    pub fn may_be_deleted(&self, generation: &str, until: Moment) -> bool {
        self.changes_after(generation, until)
            .any(|change| change.request == NameRequest::Delete)
    }

    /// The changes that had succeeded in this cluster before a moment.
    pub fn done_before(
        &self,
        cluster: usize,
        moment: Moment,
    ) -> impl Iterator<Item = &'h NameCall> {
        self.changes.iter().copied().filter(move |change| {
            change.cluster == cluster && change.has_succeeded() && change.end() < moment
        })
    }
}
