//! The machine that a host steps, and how a fresh one is made.

use twostep_crypto::WeakKey;

use crate::machine::{Effects, Input, Machine};
use crate::node::observe::status::Misbehaviour;
use crate::protocol::client_auth::prechecked::Prechecked;
use crate::protocol::{Replica, Setup};
use crate::types::Time;

/// A machine that a node can run: a [`Replica`], or a Byzantine strategy that wraps one.
pub trait Hosted: Machine + Send {
    /// The replica inside, for status.
    fn replica(&self) -> &Replica;

    /// Handles a message that a lane has checked. A strategy ignores the checks and handles the
    /// plain message.
    fn take_prechecked(&mut self, now: Time, message: Prechecked, fx: &mut dyn Effects) {
        message.with_plain(|from, message| self.step(now, Input::Message { from, message }, fx));
    }

    /// Lies from now on as `strategy` says. `None` makes the node truthful again. A plain replica
    /// never lies: it returns an error with advice.
    fn misbehave(&mut self, _strategy: Option<&str>) -> Result<(), String> {
        Err(
            "this node does not lie; nodes of a cluster made with `twostep testnet --allow-misbehaviour` can be told to"
                .to_owned(),
        )
    }

    /// The machine of the next epoch, around the `replica` that `setup` has made. By default that
    /// is the plain replica, so a wrapper that must outlast its epoch implements this.
    fn succeed(&mut self, replica: Replica, _setup: &Setup) -> Box<dyn Hosted> {
        Box::new(replica)
    }

    /// The present strategy and the number of lies. `None` for a machine that cannot lie.
    fn misbehaviour(&self) -> Option<Misbehaviour> {
        None
    }
}

impl Hosted for Replica {
    fn replica(&self) -> &Replica {
        self
    }

    fn take_prechecked(&mut self, now: Time, message: Prechecked, fx: &mut dyn Effects) {
        Replica::take_prechecked(self, now, message, fx);
    }
}

pub(crate) enum HostedMachine {
    Real(Box<dyn Hosted>),
    /// Tests of the simulator may bring a machine that hides its replica.
    Simulated(Box<dyn Machine>),
}

impl HostedMachine {
    #[inline]
    pub fn get(&mut self) -> &mut dyn Machine {
        match self {
            HostedMachine::Real(machine) => &mut **machine,
            HostedMachine::Simulated(machine) => &mut **machine,
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        match self {
            HostedMachine::Real(machine) => machine.deadline(),
            HostedMachine::Simulated(machine) => machine.deadline(),
        }
    }

    pub fn replica(&self) -> Option<&Replica> {
        match self {
            HostedMachine::Real(machine) => Some(machine.replica()),
            HostedMachine::Simulated(machine) => machine.__replica()?.downcast_ref(),
        }
    }

    pub fn real(&mut self) -> Option<&mut dyn Hosted> {
        match self {
            HostedMachine::Real(machine) => Some(&mut **machine),
            HostedMachine::Simulated(_) => None,
        }
    }
}

/// A replica that has no records: its epoch begins, or its node keeps no journal.
pub struct Beginning {
    pub setup: Setup,
    pub lacks_state: bool,
    /// The node may have started from an old copy of its disk, and have voted in this epoch before.
    pub asks_witnesses: bool,
}

impl Beginning {
    pub fn replica(self) -> Result<Replica, WeakKey> {
        let mut replica = Replica::new(self.setup)?;
        if self.lacks_state {
            replica.begin_without_state();
        }
        if self.asks_witnesses {
            replica.ask_witnesses();
        }
        Ok(replica)
    }
}
