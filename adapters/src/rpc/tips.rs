//! The newest height of a chain whose nodes make the blocks. Learners tell it without their execution loops.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use twostep_engine::__private::order::newest_decree;
use twostep_engine::client::SessionPool;

use super::learners::{no_agreement, unpack};
use super::request::RpcError;
use crate::abci::direct::{Ask, Tip, Topic};
use crate::abci::round::Round;

/// How long it asks again, while learners say that they have more than f+1 of them confirm.
const SETTLES_WITHIN: Duration = Duration::from_millis(250);
const AGAIN_AFTER: Duration = Duration::from_millis(10);
/// A question for the next block waits this long.
const HELD_FOR: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);
/// The pause if the nodes run no chain. The gateway also looks for a new epoch this often.
const LOOK_RARELY: Duration = Duration::from_secs(5);

/// The greatest height that `quorum` learners have.
fn vouched(tips: &[Tip], quorum: usize) -> Option<i64> {
    let mut heights = Vec::from_iter(tips.iter().map(|tip| tip.height));
    heights.sort_unstable();
    heights.iter().rev().nth(quorum - 1).copied()
}

/// The newest height, and whether a quorum can make the next block and does not find it overdue.
/// It looks at all learners only if
/// `with_health` asks for that.
///
/// A block that any gateway has confirmed is at f+1 learners, so one of any n − f has it.
pub async fn newest(sessions: &SessionPool, with_health: bool) -> Result<(i64, bool), RpcError> {
    let (begun, deadline) = (Instant::now(), sessions.deadline());
    let configuration = sessions.client().configuration();
    let quorums = configuration.quorums();
    let ask = Ask {
        floor: 0,
        topic: Topic::Tip,
    };
    loop {
        let (mut round, mut tips) = (Round::new(sessions, &ask), Vec::<Tip>::new());
        let (mut found, mut well) = (None, 0);
        while let Some((_, answer)) = round.next().await {
            let Ok((tip, rest)) = postcard::take_from_bytes::<Tip>(&answer) else {
                continue;
            };
            let stands_still = unpack(rest).unwrap_or(false);
            well += usize::from(tip.is_up && !tip.has_diverged && !stands_still);
            tips.push(tip);
            let Some(height) = vouched(&tips, quorums.reply) else {
                continue;
            };
            let is_healthy = well >= quorums.checkpoint;
            let within = tips.iter().filter(|tip| tip.height <= height).count();
            found = Some((height, is_healthy));
            if within >= quorums.learners - quorums.f && (is_healthy || !with_health) {
                return Ok((height, is_healthy));
            }
        }
        let is_highest = |height| tips.iter().all(|tip| tip.height <= height);
        match found {
            Some(found) if is_highest(found.0) || begun.elapsed() > SETTLES_WITHIN => {
                return Ok(found);
            }
            None if let Some(why) = round.refusal() => return Err(RpcError::Internal(why)),
            None if deadline < Instant::now() => return Err(no_agreement()),
            _ => sleep(AGAIN_AFTER.max(begun.elapsed() / 4)).await,
        }
    }
}

/// Tells `saw` each new height above `known`, for ever. Asks for an empty block if there was none for `empty_every`.
pub async fn follow(
    sessions: &SessionPool,
    (known, saw): (impl Fn() -> i64, impl Fn(i64)),
    empty_every: Option<Duration>,
) {
    let (mut newest, mut looked_at) = ((known(), Instant::now()), Instant::now());
    loop {
        let (height, begun) = (known(), Instant::now());
        if newest.0 != height {
            newest = (height, begun);
        }
        if empty_every.is_some_and(|every| newest.1.elapsed() >= every) {
            let topic = Topic::Want {
                height,
                turn: false,
            };
            let mut round = Round::new(sessions, &Ask { floor: 0, topic }).within(PAUSE);
            let _ = round.next().await;
            newest.1 = begun;
        }
        let empty_in = empty_every.map(|every| every.saturating_sub(newest.1.elapsed()));
        let ask = Ask {
            floor: height + 1,
            topic: Topic::Tip,
        };
        let held_for = empty_in.map_or(HELD_FOR, |time| time.min(HELD_FOR));
        let (mut round, mut tips) = (Round::new(sessions, &ask).within(held_for), Vec::new());
        round.grace = HELD_FOR;
        let mut higher = None;
        while higher.is_none()
            && let Some((_, answer)) = round.next().await
        {
            tips.extend(unpack::<Tip>(&answer));
            higher = vouched(&tips, round.quorum).filter(|higher| *higher > height);
        }
        match higher {
            Some(higher) => saw(higher),
            None if round.is_no_chain() => sleep(LOOK_RARELY).await,
            None => sleep(PAUSE.min(held_for).saturating_sub(begun.elapsed())).await,
        }
        if !round.is_no_chain() && looked_at.elapsed() > LOOK_RARELY {
            // Direct questions belong to no epoch, so only a read shows that one has ended.
            looked_at = Instant::now();
            let _ = timeout(AGAIN_AFTER, newest_decree(sessions.client())).await;
        }
    }
}
