//! Without load, the simulator's admin must act on its own, and its links must carry only what
//! real nodes send.

use twostep_engine::quorum::FaultModel::Crash;
use twostep_engine::types::NodeId;
use twostep_sim::factory::Honest;
use twostep_sim::network::End;
use twostep_sim::world::World;

use crate::epochs::{T0, changing, members, run_until, scenario};

#[test]
fn an_admin_repeats_its_request_after_its_session_has_lapsed() {
    let mut scenario = scenario(Crash);
    scenario.clients.count = 2;
    scenario.limits.session_decrees = 16;
    // A timer of an earlier call must not wake the admin by chance.
    scenario.clients.retry = T0 * 500;
    scenario.clients.retry_max = T0 * 500;
    let mut world = World::new(scenario, 1, &Honest, false);
    world.set_clients_busy(false);
    assert_eq!(world.run(T0 * 20, World::sessions_open), Ok(true));
    // Client 0 is the admin. Its session lapses during the calls of client 1.
    world.ask(1, 40);
    run_until(&mut world, |world| world.committed == 40);

    world.reconfigure(&members(Crash));
    run_until(&mut world, |world| world.configuration().epoch().0 == 1);
}

/// A birth for each message would fill a narrow link. Lost messages count as not sent.
#[test]
fn a_dead_node_of_an_old_epoch_gets_no_births() {
    let [all_bytes, bytes_without_births] = [0, u32::MAX].map(|births_lost| {
        let mut world = changing(scenario(Crash), &members(Crash), &Honest);
        world.stop(NodeId(2)).unwrap();
        run_until(&mut world, |world| !world.changes());
        world.set_clients_busy(false);
        world.run(T0 * 20, |_| false).unwrap();
        assert_eq!(world.configuration().epoch().0, 1);

        world.lose(&[0], 2, "Birth", births_lost);
        world.run(T0 * 20, |_| false).unwrap();
        world.sent_bytes(End::Node(NodeId(0)))
    });
    assert_eq!(all_bytes, bytes_without_births);
}
