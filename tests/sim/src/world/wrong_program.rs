//! An operator starts a node with another state machine, and ends it at once. Whether the start fails or
//! not, it must remove nothing that the right program needs.

use std::path::Path;

use twostep_engine::__private::host::{Machines, NodeExecutor, Start, Surroundings};
use twostep_engine::__private::{FileSystem, MachineKind, remove_file};
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::null::Null;
use twostep_engine::node::NodeError;
use twostep_engine::node::durable::SNAPSHOTS_FOLDER;
use twostep_engine::types::NodeId;

use super::World;
use super::lives::FOLDER;
use crate::checkers::{Finding, Property, found};
use crate::computer::LOOP;
use crate::disk::DiskFate;
use crate::random::Random;

impl World<'_> {
    /// The node is down.
    pub(super) fn start_wrong_program(
        &mut self,
        node: NodeId,
        random: &mut Random,
    ) -> Result<(), Finding> {
        let _entered = self.enter(node);
        let is_old_folder = random.chance(600);
        if is_old_folder {
            // The folders of release 0.2.0 have no such record. Those without a state have none either.
            let _ = remove_file(&Path::new(FOLDER).join("state-machine.toml"));
        }
        let right = if self.is_external {
            MachineKind::Abci
        } else {
            MachineKind::KeyValue
        };
        let told = random.chance(300).then_some(right);
        let before = self.sealed_snapshots(node);
        let started = self.run_null(node, told);
        self.nodes[node].computer.disk.crash(DiskFate::Kept);
        self.trace
            .line(|| format!("n{} with the wrong program: {started:?}", node.0));
        self.reached.note(match started {
            Ok(()) => "wrong program started",
            Err(_) => "wrong program refused",
        });
        let after = self.sealed_snapshots(node);
        if !before.is_empty() && !before.iter().any(|name| after.contains(name)) {
            let what = format!("the wrong program at n{} removed {before:?}", node.0);
            return found(Property::Durability, what);
        }
        Ok(())
    }

    /// `told`: what other learners say that they run.
    pub(super) fn run_null(
        &self,
        node: NodeId,
        told: Option<MachineKind>,
    ) -> Result<(), NodeError> {
        let start = Start::new(self.config_of(node)?, Some(MachineKind::Null), |_| told)?;
        let checked = start.check(&mut Null)?;
        let executor: NodeExecutor = Executor::new(&self.epochs.clusters[0], Box::new(Null));
        let computer = &self.nodes[node].computer;
        let around = Surroundings {
            waker: computer.waker(LOOP),
            listen: ([127, 0, 0, 1], 1).into(),
            started: None,
            first_start: false,
            machines: Machines::Real(Box::new(|replica| Box::new(replica))),
        };
        let (host, outcome) = match start.host(executor, &checked, around) {
            Ok(host) => (Some(host), Ok(())),
            Err(why) => (None, Err(why)),
        };
        computer.kill(host);
        outcome
    }

    /// The sealed snapshots of the node's present epoch.
    fn sealed_snapshots(&self, node: NodeId) -> Vec<String> {
        let own = &self.nodes[node];
        let folder = match own.epoch {
            0 => format!("{FOLDER}/{SNAPSHOTS_FOLDER}"),
            epoch => format!("{FOLDER}/epoch-{epoch}/{SNAPSHOTS_FOLDER}"),
        };
        let folder = own.computer.disk.open_folder(Path::new(&folder), false);
        let mut names = folder.and_then(|folder| folder.list()).unwrap_or_default();
        names.retain(|name| name.ends_with(".chunks"));
        names
    }
}
