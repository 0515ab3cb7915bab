//! Carries the messages of a world that has [`Connections`](crate::connections::Connections).

use twostep_engine::types::Time;

use super::World;
use super::node::Node;
use super::queue::ScheduledEvent;
use crate::connections::Path;
use crate::network::End;
use crate::topology::PerNode;

impl World<'_> {
    /// `arrival` happens once a message of this length has travelled.
    pub(super) fn send_connected(&mut self, path: Path, bytes: usize, arrival: ScheduledEvent) {
        if matches!(path.1, End::Node(node) if !self.nodes[node].is_up && !self.epochs.waiting.contains(node))
        {
            return;
        }
        let ready = self.ready_at(path.0);
        let connections = self.connections.as_mut().expect("this world has them");
        let runs = (run_of(&self.nodes, path.0), run_of(&self.nodes, path.1));
        match connections.push(path, ready, bytes, (runs, arrival)) {
            Some(at) if at == self.now => self.transmit(path),
            Some(at) => self.queue.push(at, ScheduledEvent::Transmit(path)),
            None => {}
        }
    }

    pub(super) fn transmit(&mut self, path: Path) {
        let connections = self.connections.as_mut().expect("this world has them");
        let present = (run_of(&self.nodes, path.0), run_of(&self.nodes, path.1));
        let delay = self.network.arrival(Time(0)).since(Time(0));
        let mut arrivals = Vec::new();
        // What a process has not sent ends with it, and so does what waits for it.
        let is_void = |(runs, _): &((u32, u32), _)| *runs != present;
        let next = connections.transmit(path, (self.now, delay), is_void, &mut arrivals);
        for (at, (_, arrival)) in arrivals {
            self.queue.push(at, arrival);
        }
        if let Some(at) = next {
            self.queue.push(at, ScheduledEvent::Transmit(path));
        }
    }
}

fn run_of(nodes: &PerNode<Node>, end: End) -> u32 {
    match end {
        End::Node(node) => nodes[node].run,
        End::Client(_) => 0,
    }
}
