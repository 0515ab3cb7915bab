//! Appends with keys whose messages may be ordered at any later time (protocol.md section 14).
//!
//! Two sessions of one client each make one call at a time, under any of three keys. A key lives
//! for one later key, and the table keeps it for two. A caller may have died at any time after it
//! sent its call, so a key may append again only for a call that was *sent* after its life.

use std::collections::BTreeSet;

const KEYS: u8 = 3;
const DECREES: usize = 7;
const LIVES_FOR: usize = 1;
const KEPT_FOR: usize = 2;

/// The horizon, given the place of the newest forgotten key. Places count the appends from 1.
type Horizon = fn(usize) -> usize;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Session {
    /// The length of the order when its last call was executed, or when it was opened.
    last_active: usize,
    /// The key in flight, and the length of the order when it was sent.
    call: Option<(u8, usize)>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    order: Vec<u8>,
    sessions: [Session; 2],
}

/// Returns how often a key appended again by right, or an order in which one did so too early.
fn search(horizon: Horizon) -> Result<usize, Vec<u8>> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![State::default()];
    let mut appended_again = 0;
    while let Some(state) = waiting.pop() {
        let now = state.order.len();
        if now == DECREES || !seen.insert(state.clone()) {
            continue;
        }
        for (index, session) in state.sessions.into_iter().enumerate() {
            let mut next = state.clone();
            let Some((key, sent)) = session.call else {
                for key in 0..KEYS {
                    next.sessions[index].call = Some((key, now));
                    waiting.push(next.clone());
                }
                continue;
            };
            let forgotten = now.saturating_sub(KEPT_FOR);
            let is_late = forgotten > 0 && session.last_active < horizon(forgotten);
            if !is_late && !state.order[forgotten..].contains(&key) {
                next.order.push(key);
                if let Some(before) = state.order.iter().rposition(|other| *other == key) {
                    if sent < before + 1 + LIVES_FOR {
                        return Err(next.order);
                    }
                    appended_again += 1;
                }
            }
            // After a refusal this stands for a new session.
            next.sessions[index] = Session {
                last_active: next.order.len(),
                call: None,
            };
            waiting.push(next);
        }
    }
    Ok(appended_again)
}

#[test]
fn a_key_appends_again_only_for_a_call_after_its_life() {
    assert!(search(|forgotten| forgotten + LIVES_FOR).unwrap() > 0);
}

#[test]
fn no_horizon_is_wrong_and_so_is_the_place_of_the_forgotten_key() {
    assert!(search(|_| 0).is_err());
    assert!(search(|forgotten| forgotten).is_err());
}
