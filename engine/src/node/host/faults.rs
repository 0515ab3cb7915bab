//! Carries out the requests of the control socket that inject faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tracing::warn;
use twostep_net::{CLOCK_OFFSET_MS_MAX, ClockOffset, Direction, FaultRule, Net, queue};

use crate::disk::faults::{DiskFaultHandle, DiskFaults};
use crate::node::observe::control::{Answer, Fault, FaultDirection, PendingRequest};
use crate::types::{NodeId, Party};

/// The answer of a node that does not allow faults.
pub(crate) const FAULTS_FORBIDDEN: &str = "this node takes no faults; start it with --faults true";

/// What the control socket can reach in the loop that runs the replica.
pub(crate) struct ControlPort {
    pub requests: queue::Receiver<PendingRequest>,
    pub stopping: Arc<AtomicBool>,
    pub faults_allowed: bool,
    pub disk_faults: Option<DiskFaultHandle>,
    pub clock: ClockOffset,
}

impl ControlPort {
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Moves the clocks of all loops.
    pub fn set_clock_offset(&self, ms: i64) -> Answer {
        if ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX.unsigned_abs() {
            return Answer::Error(format!(
                "clock-offset: expected -{CLOCK_OFFSET_MS_MAX} to {CLOCK_OFFSET_MS_MAX} ms, found {ms}"
            ));
        }
        self.clock.set_ms(ms);
        warn!("the clock is {ms} ms ahead from now on");
        Answer::Done
    }

    pub fn set_disk_faults(&self, faults: DiskFaults) -> Answer {
        let Some(handle) = &self.disk_faults else {
            return Answer::Error(
                "this node keeps nothing on disk; start it with --durability sync".to_owned(),
            );
        };
        handle.set(faults);
        warn!("the disk of the journal from now on: {faults:?}");
        Answer::Done
    }
}

/// Injects a fault into the links of one loop.
pub(crate) fn set_fault(net: &mut Net, fault: &Fault) {
    let rule = FaultRule {
        cut: fault.cut,
        loss_ppm: fault.loss_ppm,
        datagram_loss_ppm: fault.datagram_loss_ppm,
        duplicate_ppm: fault.duplicate_ppm,
        delay_min: Duration::from_micros(fault.delay_min_us),
        delay_max: Duration::from_micros(fault.delay_max_us.max(fault.delay_min_us)),
    };
    let directions: &[Direction] = match fault.direction {
        Some(FaultDirection::In) => &[Direction::In],
        Some(FaultDirection::Out) => &[Direction::Out],
        None => &[Direction::In, Direction::Out],
    };
    for direction in directions {
        let faults = net.faults();
        match fault.peer {
            Some(peer) => faults.set_peer(Party::Node(NodeId(peer)), *direction, rule),
            None => faults.set_everyone(*direction, rule),
        }
    }
}
