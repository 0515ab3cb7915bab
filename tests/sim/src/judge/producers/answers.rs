//! Each answer about a name fits a state that the name had while the call was open.

use super::log::{Author, Log, Record};
use super::{Append, Span, Usage};
use crate::judge::{
    Breach, Guarantee, Moment, NameAnswer, NameCall, NameRequest, Packing, Verdict,
};

/// The cluster recognises a repeat of this many of the last appends.
const REMEMBERED_APPENDS: usize = 16;

pub(super) fn check(usage: &Usage<'_>, log: &Log<'_>) -> Result<(), Breach> {
    let (cluster, complete_at) = (log.order.cluster, log.order.complete_at());
    for call in usage
        .name_calls
        .iter()
        .filter(|call| call.cluster == cluster && call.has_succeeded())
    {
        let why = if !has_cause(log, call) {
            "no open or delete explains that"
        } else if call.end() < complete_at && !fits_order(log, call) {
            "the order shows another state"
        } else {
            continue;
        };
        return Guarantee::TrueVerdict
            .broken(format!("{} got {:?}, but {why}", call.name, call.answer));
    }
    for &append in usage
        .appends
        .iter()
        .filter(|one| one.call.cluster == cluster)
    {
        if let Some(why) = objection(log, append, complete_at) {
            return Guarantee::TrueVerdict.broken(format!(
                "{} got {:?}, but {why}",
                append.call.name, append.head
            ));
        }
    }
    Ok(())
}

/// Whether the last change before a read or a delete can have left the name as that call found it.
fn has_cause(log: &Log<'_>, call: &NameCall) -> bool {
    let holders = log.holders;
    if call.request == NameRequest::Open {
        return true;
    }
    if call
        .generation()
        .is_some_and(|it| holders.is_fenced(it, call.cluster, call.began))
    {
        return false;
    }
    let since = holders
        .done_before(call.cluster, call.began)
        .map(|change| change.began)
        .max();
    let may_be_last = |change: &&&NameCall| {
        change.began <= call.end()
            && since.is_none_or(|since| change.cluster == call.cluster && since <= change.end())
    };
    let mut last = holders.changes.iter().filter(may_be_last);
    if call.answer == NameAnswer::Absent {
        return since.is_none()
            || last.any(|change| {
                change.request == NameRequest::Delete && !std::ptr::eq(*change, call)
            });
    }
    last.filter(|change| change.request == NameRequest::Open)
        .any(|open| match call.generation() {
            Some(shown) if holders.open_of(shown).is_some() => open.generation() == Some(shown),
            Some(_) => !open.has_succeeded() || open.cluster < call.cluster,
            None => true,
        })
}

fn fits_order(log: &Log<'_>, call: &NameCall) -> bool {
    let (next, last) = match call.answer {
        NameAnswer::Held { next, last, .. } => (next, last),
        NameAnswer::Absent => (0, None),
        _ => return true,
    };
    let is_older = |one: &Author<'_>| log.holders.was_known_before(one.generation, call.began);
    prefixes_with(
        log,
        next,
        Span {
            began: call.began,
            ended: call.end(),
        },
    )
    .any(|prefix| {
        let has_zombie = log.records[prefix.len()..]
            .iter()
            .any(|after| after.authors.iter().all(is_older));
        (call.request == NameRequest::Show || !has_zombie)
            && (call.mark.as_ref()).is_none_or(|mark| is_last_mark(mark, prefix, next))
            && last.is_none_or(|last| prefix.last().is_some_and(|one| one.place == last))
    })
}

/// Whether a name has this mark when it has `next` after this prefix.
fn is_last_mark(mark: &[u8], prefix: &[Record<'_>], next: u64) -> bool {
    let has_it = |one: &Author<'_>| {
        let head = one.sent.call.sequenced.as_ref();
        one.sequence + 1 == next && head.is_some_and(|head| head.mark == mark)
    };
    match prefix.last() {
        _ if next == 0 => mark.is_empty(),
        last => last.is_none_or(|last| last.authors.iter().any(has_it)),
    }
}

/// Says why the answer to an append is false.
fn objection(log: &Log<'_>, append: Append<'_>, complete_at: Moment) -> Option<&'static str> {
    let (Append { call, head }, span, holders) = (append, append.span(), log.holders);
    let verdict = head.verdict?;
    if verdict == Verdict::Fenced {
        let is_held = holders.open_of(&head.generation)?.cluster == call.cluster
            && holders
                .changes_after(&head.generation, span.ended)
                .next()
                .is_none();
        return is_held.then_some("no later call had opened or deleted the name");
    }
    if holders.is_fenced(&head.generation, call.cluster, span.began) {
        return Some("its generation had ended");
    }
    let (next, end) = (
        head.next?,
        head.sequence.saturating_add(call.operations.len() as u64),
    );
    let is_consistent = match verdict {
        Verdict::New => next == end,
        Verdict::Repeat => next >= end,
        Verdict::Gap => next < head.sequence,
        _ => next > head.sequence,
    };
    if !is_consistent {
        return Some("that `next` contradicts the verdict");
    }
    let fits = |prefix: &[Record<'_>]| {
        let behind = usize::try_from(next.saturating_sub(head.sequence)).unwrap_or(usize::MAX);
        prefix
            .len()
            .checked_sub(behind)
            .is_none_or(|first| fits_winner(append, &prefix[first..]))
    };
    (span.ended < complete_at && !prefixes_with(log, next, span).any(fits))
        .then_some("the order shows another state")
}

/// Tells *taken* from *reused*. `since` begins with the operation that has won the append's sequence.
fn fits_winner(append: Append<'_>, since: &[Record<'_>]) -> bool {
    let may_begin_append = |record: &&Record<'_>| {
        record
            .authors
            .iter()
            .any(|one| one.sent.position == 0 || one.sent.call.packing == Packing::Split)
    };
    since.first().is_none_or(|winner| {
        winner
            .authors
            .iter()
            .any(|Author { sent, .. }| match append.head.verdict {
                // The judge does not know where a tool has cut its batches.
                _ if sent.call.packing == Packing::Split => true,
                Some(Verdict::Reused) => {
                    sent.position == 0 && sent.call.operations != append.call.operations
                }
                Some(Verdict::Taken) => {
                    sent.position > 0
                        || since
                            .iter()
                            .filter(may_begin_append)
                            .nth(REMEMBERED_APPENDS)
                            .is_some()
                }
                _ => true,
            })
    })
}

/// The prefixes of the log after which the name may have had this `next` during the span.
fn prefixes_with<'a>(
    log: &'a Log<'a>,
    next: u64,
    span: Span,
) -> impl Iterator<Item = &'a [Record<'a>]> {
    let Log {
        order,
        holders,
        records,
    } = log;
    let least = records
        .partition_point(|one| one.latest < span.began || order.decider(one.place) < order.cluster);
    let most = records
        .partition_point(|one| one.earliest <= span.ended)
        .max(least);
    let deletes = holders
        .done_before(order.cluster, span.began)
        .filter(|change| change.request == NameRequest::Delete);
    let deleted = deletes.map(|delete| delete.began).max();
    (least..=most)
        .map(|length| &records[..length])
        .filter(move |prefix| {
            let Some(last) = prefix.last() else {
                return next == 0 || !log.begins_at_zero() && deleted.is_none();
            };
            last.authors.iter().any(|one| match next {
                0 => holders.may_be_deleted(one.generation, span.ended),
                _ => {
                    one.sequence + 1 == next
                        && !deleted.is_some_and(|at| holders.was_known_before(one.generation, at))
                }
            })
        })
}
