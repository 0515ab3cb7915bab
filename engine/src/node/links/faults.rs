//! Injects faults into the links of one loop.

use std::time::Duration;

use twostep_net::{Direction, FaultRule, Net};

use crate::node::observe::control::{Fault, FaultDirection};
use crate::types::{NodeId, Party};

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
