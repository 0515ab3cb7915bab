//! A process ends between a rename and the sync of its folder. Its successor runs until a power cut.

use std::path::Path;

use twostep_engine::__private::FileSystem;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::World;
use super::lives::FOLDER;
use crate::disk::DiskFate;
use crate::factory::Honest;
use crate::scenario::Scenario;
use crate::topology::Topology;

#[test]
fn a_start_makes_the_names_of_the_earlier_process_durable() {
    let scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 1_000_000);
    let mut world = World::new(scenario, 1, &Honest, false);
    let node = NodeId(1);
    let served = world.run(world.rest_bound(), |world| world.committed > 10);
    assert_eq!(served, Ok(true));
    world.crash(node, DiskFate::Kept);
    let disk = world.nodes[node].computer.disk.clone();
    let root = Path::new(FOLDER);
    let names = ["journal", "snapshots", ""].map(|it| root.join(it).join("note"));
    for name in &names {
        disk.link(&root.join("journal/manifest"), name).unwrap();
    }
    world.start(node).unwrap();
    world.crash(node, DiskFate::TailLost);
    assert_eq!(names.map(|name| disk.metadata(&name).is_ok()), [true; 3]);
}
