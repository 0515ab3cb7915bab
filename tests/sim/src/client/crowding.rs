//! Notices of crowded leaders (protocol.md section 3). A simulated node has no processor to watch, so
//! the client draws them. Any node may send one, and ask for a gap of up to two retry intervals.

use twostep_engine::__private::tell_crowding;
use twostep_engine::types::{NodeId, Time};

use super::SimClient;
use crate::random::Random;
use crate::scenario::{ClientLoad, ClientMix};

/// Of the mixed seeds, and of the messages that a client gets in such a seed.
const SEEDS_PER_MILLE: u64 = 150;
const MESSAGES_PER_MILLE: u64 = 100;

/// The source of a client's notices. None if this seed has none.
pub(super) fn draw(load: &ClientLoad, place: usize, seed: u64) -> Option<Random> {
    let is_drawn =
        load.mix != ClientMix::default() && Random::fork(seed, "crowding").chance(SEEDS_PER_MILLE);
    is_drawn.then(|| Random::fork(seed, &format!("crowding of client {place}")))
}

impl SimClient {
    /// A notice may follow a message of this node.
    pub(super) fn hear_of_crowding(&mut self, from: NodeId, now: Time) {
        if let Some(random) = &mut self.crowding
            && random.chance(MESSAGES_PER_MILLE)
        {
            let gap = random.times(self.load.retry / 16, 0, 32);
            tell_crowding(&mut self.core, from, gap, now);
            self.reached.note("notice of a crowded leader");
        }
    }
}
