//! Tries the addresses of a name on threads, so that a dead one does not hold up the others
//! (RFC 8305). The attempts start one after the other, and none is given up for a later one: a slow
//! address keeps all its time. A loop does the same for its links, without threads (`net/peers.rs`).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::pinning::spawn_thread;

/// The next address gets its attempt after this time, or as soon as an attempt fails.
pub(crate) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Most addresses of a name that are tried together. A faulty node can announce a name with thousands.
pub const ADDRESSES_MAX: usize = 8;

/// The result of the first attempt that succeeds. If all fail, a time-out counts before a refusal:
/// the node may serve only the slow address, and callers then wait longer. Each attempt must end by
/// itself, because the losers go on in the background.
pub fn first_to_answer<T: Send + 'static>(
    mut addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<T> {
    addresses.truncate(ADDRESSES_MAX);
    race(addresses, attempt).map_err(|errors| {
        let telling = errors.into_iter().min_by_key(|error| match error.kind() {
            ErrorKind::InvalidData => 0,
            ErrorKind::TimedOut => 1,
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => 2,
            _ => 3,
        });
        telling.unwrap_or_else(|| io::Error::new(ErrorKind::NotFound, "it has no address"))
    })
}

/// As [`first_to_answer`], for any candidates. The errors are in the order of the candidates.
pub fn race<C: Copy + Send + 'static, T: Send + 'static>(
    candidates: Vec<C>,
    attempt: impl Fn(C) -> io::Result<T> + Clone + Send + 'static,
) -> Result<T, Vec<io::Error>> {
    if let [only] = candidates[..] {
        return attempt(only).map_err(|error| vec![error]);
    }
    let (report, reports) = channel();
    let mut errors = Vec::new();
    for (place, candidate) in candidates.into_iter().enumerate() {
        let (report, attempt) = (report.clone(), attempt.clone());
        // Another attempt may have won meanwhile.
        let run = move || drop(report.send((place, attempt(candidate))));
        if let Err(error) = spawn_thread("dial", run) {
            errors.push((place, error));
            continue;
        }
        match reports.recv_timeout(ATTEMPT_DELAY) {
            Ok((_, Ok(won))) => return Ok(won),
            Ok((place, Err(error))) => errors.push((place, error)),
            Err(_) => {}
        }
    }
    drop(report);
    for (place, outcome) in reports {
        match outcome {
            Ok(won) => return Ok(won),
            Err(error) => errors.push((place, error)),
        }
    }
    errors.sort_by_key(|(place, _)| *place);
    Err(errors.into_iter().map(|(_, error)| error).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn a_later_attempt_wins_while_an_earlier_one_hangs() {
        let end = Arc::new(Barrier::new(2));
        let hangs_until = Arc::clone(&end);
        let won = race(vec![0, 1], move |place| {
            if place == 0 {
                hangs_until.wait();
            }
            Ok(place)
        });
        assert_eq!(won.unwrap(), 1);
        end.wait();
    }

    #[test]
    fn a_slow_attempt_still_wins_after_later_ones_have_begun() {
        let both = Arc::new(Barrier::new(2));
        let won = race(vec![0, 1], move |place| {
            both.wait();
            [Ok(place), Err(ErrorKind::TimedOut.into())]
                .into_iter()
                .nth(place)
                .unwrap()
        });
        assert_eq!(won.unwrap(), 0);
    }

    #[test]
    fn a_time_out_counts_before_a_refusal_and_that_before_a_missing_route() {
        let kinds = [
            ErrorKind::NetworkUnreachable,
            ErrorKind::ConnectionRefused,
            ErrorKind::TimedOut,
        ];
        let fail = move |at: SocketAddr| Err::<(), _>(kinds[usize::from(at.port())].into());
        let error = |count| first_to_answer(addresses(count), fail).unwrap_err();
        assert_eq!(error(3).kind(), ErrorKind::TimedOut);
        assert_eq!(error(2).kind(), ErrorKind::ConnectionRefused);
    }

    #[test]
    fn only_the_first_addresses_of_a_long_list_get_a_thread() {
        let (tried, all_tried) = channel();
        let refuse = move |at| {
            tried.send(at).unwrap();
            Err::<(), _>(ErrorKind::ConnectionRefused.into())
        };
        first_to_answer(addresses(1000), refuse).unwrap_err();
        assert_eq!(all_tried.iter().count(), 8);
    }

    fn addresses(count: u16) -> Vec<SocketAddr> {
        Vec::from_iter((0..count).map(|port| ([127, 0, 0, 1], port).into()))
    }
}
