//! Where the calls of a load spend their time, as their clients see it.

use std::time::Duration;

use twostep_engine::__private::flights;
use twostep_engine::client::ClientCore;

/// Means over all calls. Microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ClientStages {
    /// From the time at which a call is due until it is sent.
    pub waiting_us: f64,
    /// From then until its answer.
    pub in_flight_us: f64,
}

impl ClientStages {
    pub(crate) fn of<'a>(
        latency_us: f64,
        clients: impl Iterator<Item = &'a ClientCore>,
    ) -> ClientStages {
        let add = |sum: (u64, Duration), one: (u64, Duration)| (sum.0 + one.0, sum.1 + one.1);
        let (calls, time) = clients.map(flights).fold((0, Duration::ZERO), add);
        let in_flight_us = time.as_secs_f64() * 1e6 / calls.max(1) as f64;
        ClientStages {
            waiting_us: (latency_us - in_flight_us).max(0.0),
            in_flight_us,
        }
    }
}
