//! Checks the decrees in replies against the times of the calls.
//!
//! When a reply arrives, all decrees up to its own are executed. So a call that begins later must
//! be in the same or a higher decree. And no call may be in a decree before the one that opened its
//! session. *Cost*: two sorts.

use super::merged::Effect;

/// A sentence for each call in a wrong decree.
pub fn disorder(effects: &[Effect<'_>]) -> Vec<String> {
    let mut found = Vec::new();
    let executed = || effects.iter().filter(|effect| effect.decree.is_some());
    let mut answers: Vec<&Effect<'_>> = executed().collect();
    answers.sort_by_key(|effect| effect.answered);
    let mut answers = answers.into_iter().peekable();
    let mut highest: Option<&Effect<'_>> = None;
    // Effects are sorted by the start of their calls.
    for effect in executed() {
        let earlier = |other: &&Effect<'_>| other.answered < Some(effect.invoked);
        while let Some(other) = answers.next_if(earlier) {
            if highest.is_none_or(|highest| highest.decree < other.decree) {
                highest = Some(other);
            }
        }
        let (session, _) = effect.name;
        let decree = effect.decree.expect("it was executed");
        if let Some(highest) = highest.filter(|highest| highest.decree > Some(decree)) {
            found.push(format!(
                "{} was made after the answer from decree {} and was executed in decree {decree}",
                effect.words(),
                highest.decree.expect("it was executed")
            ));
        }
        if decree < session.decree {
            found.push(format!(
                "{} was executed in decree {decree}, before its session was opened",
                effect.words()
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::merged::merge;
    use super::super::testing::{call, committed};
    use super::*;
    use twostep_engine::client::call_history::{Call, End};

    fn found(calls: &[Call]) -> usize {
        disorder(&merge(calls).0).len()
    }

    #[test]
    fn a_call_after_a_reply_is_in_no_lower_decree() {
        let one = |invoked, answered, seq, decree| {
            call(invoked, Some(answered), seq, b"op", committed(decree, b""))
        };
        assert_eq!(found(&[one(1, 2, 1, 5), one(3, 4, 2, 5)]), 0);
        assert_eq!(found(&[one(1, 2, 1, 5), one(3, 4, 2, 4)]), 1);
        // Concurrent calls may have any order.
        assert_eq!(found(&[one(1, 4, 1, 5), one(3, 6, 2, 4)]), 0);
        assert_eq!(found(&[one(1, 3, 1, 5), one(3, 6, 2, 4)]), 0);
        // The highest decree counts, not that of the last reply.
        assert_eq!(
            found(&[one(1, 2, 1, 9), one(1, 3, 2, 5), one(4, 5, 3, 7)]),
            1
        );
        let open = call(1, None, 1, b"op", End::Unknown);
        assert_eq!(found(&[open, one(3, 4, 2, 4)]), 0);
    }

    #[test]
    fn no_call_is_executed_before_its_session_was_opened() {
        let mut early = call(1, Some(2), 1, b"op", committed(6, b""));
        early.session.decree.0 = 7;
        assert_eq!(found(&[early]), 1);
    }
}
