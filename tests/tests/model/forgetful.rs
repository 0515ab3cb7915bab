//! Correct leaders that propose before their own write is durable, crash, and forget (protocol.md
//! section 5.5). This adds their journals to the model of one decree, in any mode.
//!
//! | step | what happens |
//! |---|---|
//! | `Store` | the leader's next record is durable: that it leads, then its voucher |
//! | `Crash` | it forgets its proposal, which stays on the network. Its journal says whether it goes on |
//! | its own vote | as that of any acceptor: it counts once it is durable, and may never come |

use std::hash::Hash;

use stateright::{Model, Property};

use super::acceptor::REGENCIES_MAX;
use super::counterexample::name;
use super::learners::Learners;
use super::properties::{DecreeModel, properties};

/// Otherwise acceptors convict a correct leader.
pub const ONE_VALUE: &str = "a correct leader proposes one value in its regency";

/// What makes it safe to propose before the sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// `Lead` is durable before the first proposal.
    LeadFirst,
    /// So is `NewRegency`, where there is one.
    VoucherFirst,
    /// A restarted leader that may have proposed never proposes in this regency again.
    StepsBack,
    /// The leader's own vote counts only after its sync.
    VoteAfterSync,
}

/// A model of one decree in which some leaders are correct.
pub trait Leaders: DecreeModel {
    fn is_correct(&self, regency: u8) -> bool;

    /// Whether the leader of a regency above 0 shows a voucher.
    fn shows_vouchers(&self) -> bool;

    /// The regency, if this step is the proposal of a correct leader.
    fn proposes(action: &Self::Action) -> Option<u8>;

    /// All that the leader has proposed, one bit for each value.
    fn proposals(state: &Self::State, regency: u8) -> u8;

    fn forget_proposal(state: &mut Self::State, regency: u8);

    /// If this step is a vote: its regency, and the acceptor that has sent it and not stored it.
    fn unsynced(&self, state: &Self::State, action: &Self::Action) -> Option<(u8, Self::Acceptor)>;

    fn replace(state: &mut Self::State, place: usize, acceptor: Self::Acceptor);
}

#[derive(Clone)]
pub struct Forgetful<M> {
    pub model: M,
    pub left_out: Option<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State<S> {
    decree: S,
    journals: [Journal; REGENCIES_MAX],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Journal {
    /// How many of `Lead` and `NewRegency` are durable.
    records: u8,
    stepped_back: bool,
    /// Whether the leader has lost its own vote.
    lost_vote: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<A> {
    Decree(A),
    Store(u8),
    Crash(u8),
    /// The leader sends its own vote, and crashes before the sync.
    LoseVote(A),
}

impl<M: Leaders> Forgetful<M> {
    fn keeps(&self, condition: Condition) -> bool {
        self.left_out != Some(condition)
    }

    /// How many records show a restarted leader that it may have proposed.
    fn records(&self, regency: u8) -> u8 {
        1 + u8::from(regency > 0 && self.model.shows_vouchers())
    }

    fn may_propose(&self, journal: Journal, regency: u8) -> bool {
        let needed = match self.left_out {
            Some(Condition::LeadFirst) => 0,
            Some(Condition::VoucherFirst) => 1,
            _ => self.records(regency),
        };
        journal.records >= needed && !journal.stepped_back
    }

    fn crash(&self, state: &mut State<M::State>, regency: u8) {
        M::forget_proposal(&mut state.decree, regency);
        let journal = &mut state.journals[usize::from(regency)];
        let may_have_proposed = journal.records == self.records(regency);
        journal.stepped_back |= may_have_proposed && self.keeps(Condition::StepsBack);
    }
}

impl<M> Model for Forgetful<M>
where
    M: Leaders<State: Clone + Hash, Action: Copy>,
{
    type State = State<M::State>;
    type Action = Action<M::Action>;

    fn init_states(&self) -> Vec<Self::State> {
        let journals = [Journal::default(); REGENCIES_MAX];
        let states = self.model.init_states().into_iter();
        states.map(|decree| State { decree, journals }).collect()
    }

    fn actions(&self, state: &Self::State, actions: &mut Vec<Self::Action>) {
        let journal = |regency: u8| state.journals[usize::from(regency)];
        let mut steps = Vec::new();
        self.model.actions(&state.decree, &mut steps);
        for step in steps {
            if M::proposes(&step).is_none_or(|regency| self.may_propose(journal(regency), regency))
            {
                actions.push(Action::Decree(step));
            }
            if !self.keeps(Condition::VoteAfterSync)
                && let Some((regency, _)) = self.model.unsynced(&state.decree, &step)
                && self.model.is_correct(regency)
                && !journal(regency).stepped_back
                && !journal(regency).lost_vote
            {
                actions.push(Action::LoseVote(step));
            }
        }
        let regencies = 0..self.model.learners().regencies;
        for regency in regencies.filter(|regency| self.model.is_correct(*regency)) {
            if journal(regency).records < self.records(regency) {
                actions.push(Action::Store(regency));
            }
            // A crash before the proposal only takes steps away.
            if M::proposals(&state.decree, regency) != 0 && !journal(regency).stepped_back {
                actions.push(Action::Crash(regency));
            }
        }
    }

    fn next_state(&self, state: &Self::State, action: Self::Action) -> Option<Self::State> {
        let mut next = state.clone();
        match action {
            Action::Decree(step) => next.decree = self.model.next_state(&state.decree, step)?,
            Action::Store(regency) => next.journals[usize::from(regency)].records += 1,
            Action::Crash(regency) => self.crash(&mut next, regency),
            Action::LoseVote(step) => {
                let (place, _) = self.model.acts(&state.decree, &step)?;
                let (regency, acceptor) = self.model.unsynced(&state.decree, &step)?;
                M::replace(&mut next.decree, place, acceptor);
                next.journals[usize::from(regency)].lost_vote = true;
                self.crash(&mut next, regency);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let one_value = Property::always(ONE_VALUE, |model: &Self, state: &Self::State| {
            let mut regencies = 0..model.learners().regencies;
            regencies.all(|regency| M::proposals(&state.decree, regency).count_ones() <= 1)
        });
        properties().into_iter().chain([one_value]).collect()
    }
}

impl<M> DecreeModel for Forgetful<M>
where
    M: Leaders<State: Clone + Hash, Action: Copy>,
{
    type Acceptor = M::Acceptor;

    fn acceptors(state: &Self::State) -> &[M::Acceptor] {
        M::acceptors(&state.decree)
    }

    fn learners(&self) -> &Learners {
        self.model.learners()
    }

    fn is_never_stuck(&self, state: &Self::State) -> bool {
        self.model.is_never_stuck(&state.decree)
    }

    fn acts(&self, state: &Self::State, action: &Self::Action) -> Option<(usize, M::Acceptor)> {
        match action {
            Action::Decree(step) => self.model.acts(&state.decree, step),
            Action::LoseVote(step) => {
                let (place, _) = self.model.acts(&state.decree, step)?;
                Some((place, self.model.unsynced(&state.decree, step)?.1))
            }
            Action::Store(_) | Action::Crash(_) => None,
        }
    }

    fn describe(
        &self,
        state: &Self::State,
        action: &Self::Action,
        named: &[M::Acceptor],
        who: Option<usize>,
    ) -> (String, String) {
        let describe = |step| self.model.describe(&state.decree, step, named, who);
        let what = match action {
            Action::Decree(step) => return describe(step),
            Action::LoseVote(step) => {
                let (vote, leader) = (describe(step).0, who.map(name).unwrap_or_default());
                format!("{vote}; {leader} leads, and crashes before its sync")
            }
            Action::Store(regency) => {
                let record = ["Lead", "NewRegency"];
                let record = record[usize::from(state.journals[usize::from(*regency)].records)];
                format!("the leader of regency {regency} has stored {record}")
            }
            Action::Crash(regency) => {
                format!("the leader of regency {regency} crashes, and forgets its proposal")
            }
        };
        (what, String::new())
    }
}
