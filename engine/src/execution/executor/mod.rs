//! Execution: applies decided batches to the state machine, in decree order, each request once.
//!
//! ```text
//! deliver(d, batch) → Executor::execute → per request: session table → state machine → reply
//!                                       → Replies (one per request, in order), results digest
//! ```
//!
//! The ordered batches alone determine all results, so all learners compute the same replies and
//! digests: `results_d = H(results_{d−1} ‖ d ‖ digests of the replies of d)`, starting from 32
//! zeros (protocol.md section 5.4). Each message to a client has one digest, which a learner may
//! send instead of the message. The digests cost one pass over the replies of a decree. From
//! protocol version 3 on, that digest is the *outcome*, and the results also cover the note
//! (`execution/link.rs`).
//!
//! After some decrees (`schedule.rs`), the executor takes an image of the state and the sessions
//! for [`crate::execution::snapshot`]. [`Executor::install`] loads one. A state machine on disk
//! also keeps its state for the next start (`resumption.rs`). `read_back.rs` proves that a state
//! machine can read its images.
//!
//! Admins send requests about the cluster itself. `administration.rs` executes these in place of the
//! state machine. `senders.rs` says for which client a bundle runs.
//!
//! `requests.rs` executes the requests of one decree, and `parts.rs` joins those of a large
//! operation. A decree may be executed before it is decided: see `tentative.rs`. `queries.rs`
//! answers questions that are not ordered, and `lookups.rs` retries. `external.rs` passes whole
//! decrees to state machines in other processes. `quotas.rs` counts what each client uses.
//! `records.rs` checks the content of appends, and counts offsets.
//!
//! *Bounds.*
//! - If a reply is longer than `reply_bytes_max`, the client gets `ExecutedReplyGone` instead, now
//!   and on each retry. The operation was executed and cannot be undone.
//! - If a reply would take its decree above `decree_reply_bytes_max`, the executor replaces it by
//!   its digest, unless the reply is no longer than a digest. The session table still keeps the
//!   reply, and a retry fetches it.
//! - A decree whose long replies exceed its budget (`reply_budget`) keeps no more of them: the
//!   client gets `ExecutedReplyGone`. It answers no duplicate that would need more.
//! - An answer to a retry has the same bound. The client retries again to get the rest.

mod administration;
mod appends;
mod attribution;
mod body_length;
mod digests;
mod external;
mod forecast;
mod images;
mod kept_replies;
mod lookups;
mod metering;
mod ordered_append;
mod parts;
mod queries;
mod quotas;
mod read_back;
mod records;
mod reply_budget;
mod requests;
mod resumption;
mod schedule;
mod senders;
mod tentative;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use twostep_crypto::{Context as DigestContext, Scope};
use twostep_protocol::__private::Rule;

use self::body_length::BodyLength;
pub(crate) use self::digests::image_digest;
use self::forecast::Forecast;
use self::kept_replies::KeptReplies;
use self::read_back::ReadBack;
use self::reply_budget::ReplyBudget;
use self::resumption::Keeping;
pub(crate) use self::resumption::KeptState;
use self::schedule::Schedule;
use self::tentative::Chain;
use crate::clients::ClientDirectory;
use crate::configuration::{Configuration, Limits};
use crate::execution::append_keys::KeyLimits;
use crate::execution::epoch_plan::PlannedSuccessor;
use crate::execution::founding::Founding;
use crate::execution::link::Link;
use crate::execution::meter::Meter;
use crate::execution::offsets::Offsets;
use crate::execution::open_transactions::OpenTransactions;
use crate::execution::recent::{RecentDecrees, SharedDecrees};
use crate::execution::registry::Registry;
use crate::execution::retention::RetentionTable;
use crate::execution::retention::weight::Tally;
use crate::execution::session::SessionTable;
use crate::execution::settings::AgreedSettings;
use crate::execution::snapshot::Image;
use crate::execution::snapshot::resting::OrderedSince;
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::execution::usage::Charges;
use crate::machine::{Input, Question, Replies};
use crate::message::EpochDecision;
use crate::message::batch::Batch;
use crate::message::wire::Bounds;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{ClientId, Decree, Digest, Timestamp};

/// The result of one decree, for [`crate::machine::Input::Executed`].
#[derive(Debug)]
pub struct Executed<'a> {
    /// One reply for each request, in the order of the batch. The digests are computed.
    pub replies: &'a Replies,
    /// The running digest of all replies up to this decree.
    pub results: Digest,
    /// Whether the executor took an image of the state after this decree.
    pub imaged: bool,
    /// Whether the epoch ends, if this decree decided that.
    pub epoch: Option<EpochDecision>,
}

impl<'a> Executed<'a> {
    /// Passes this result to `step`, as the inputs that a machine expects from its host.
    #[inline]
    pub fn feed(self, decree: Decree, mut step: impl FnMut(Input<'a>)) {
        if let Some(decision) = self.epoch {
            step(Input::Epoch(decision));
        }
        step(Input::Executed {
            decree,
            replies: self.replies,
            results: self.results,
            imaged: self.imaged,
        });
    }
}

/// A state machine with the session table in front of it. See the [module](self).
#[derive(Debug)]
pub struct Executor<S: StateMachine> {
    machine: S,
    /// The client whose operation the state machine executes.
    caller: Option<ClientId>,
    /// Set if the state machine has panicked or cannot read a snapshot. The executor then stops
    /// working.
    failed: Option<StateTrouble>,
    sessions: SessionTable,
    registry: Registry,
    transactions: OpenTransactions,
    pub(crate) key_limits: KeyLimits,
    scope: Scope,
    limits: Limits,
    version: u32,
    release: u32,
    reply_bytes_max: usize,
    decree_reply_bytes_max: usize,
    budget: ReplyBudget,
    /// The most reply bytes of one message.
    replies_bytes_max: usize,
    duplicates: Duplicates,
    executed: Decree,
    /// The agreed time of decree `executed`.
    time: Timestamp,
    results: Digest,
    schedule: Schedule,
    ordered_since: OrderedSince,
    /// None unless the state machine keeps its state across restarts.
    keeping: Option<Keeping>,
    read_back: ReadBack,
    /// The state machine may still have the state of an earlier run.
    may_hold_kept: bool,
    body_length: BodyLength,
    operations: u64,
    /// The newest image, until [`Executor::take_image`] takes it.
    image: Option<Image>,
    /// The decrees that the state machine executed before they were decided.
    chain: Chain,
    forecast: Forecast,
    /// While a decree of the chain goes through the tables.
    kept: Option<KeptReplies>,
    meter: Meter,
    recent: RecentDecrees,
    charges: Charges,
    /// As they were after the last decree.
    settings: AgreedSettings,
    offsets: Offsets,
    /// These five buffers are reused.
    decompressed: Vec<u8>,
    replies: Replies,
    found: Replies,
    reply: Vec<u8>,
    names: Vec<u8>,
}

/// What the executor does with a request that is ordered a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duplicates {
    Suppressed,
    Executed,
}

impl<S: StateMachine> Executor<S> {
    /// Starts with `machine` in its initial state and an empty session table.
    pub fn new(configuration: &Configuration, mut machine: S) -> Executor<S> {
        machine.enter_version(configuration.version());
        machine.enter_epoch(configuration);
        let mut recent = RecentDecrees::default();
        recent.enter(configuration);
        *recent.shared().retention() = RetentionTable::new(configuration);
        let mut registry = Registry::new(configuration);
        if machine.makes_blocks() {
            registry.admit_learners();
        }
        recent.resume(Decree::NONE, registry.shared_clients());
        Founding::of(configuration).apply(&mut recent.shared().settings());
        let mut executor = Executor {
            machine,
            caller: None,
            failed: None,
            sessions: SessionTable::new(configuration.limits()),
            registry,
            transactions: OpenTransactions::default(),
            key_limits: KeyLimits::STATED,
            scope: configuration.scope(),
            limits: *configuration.limits(),
            version: configuration.version(),
            release: configuration.release(),
            reply_bytes_max: configuration.limits().reply_bytes_max as usize,
            decree_reply_bytes_max: configuration.limits().decree_reply_bytes_max as usize,
            budget: ReplyBudget::new(configuration.limits().decree_reply_bytes_max as usize),
            replies_bytes_max: Bounds::of(configuration).replies_bytes_max(),
            duplicates: Duplicates::Suppressed,
            executed: Decree::NONE,
            time: Timestamp::NONE,
            results: Digest::ZERO,
            ordered_since: OrderedSince::default(),
            schedule: Schedule::new(configuration),
            keeping: None,
            read_back: ReadBack::Never,
            may_hold_kept: true,
            body_length: BodyLength::new(configuration),
            operations: 0,
            image: None,
            chain: Chain::default(),
            forecast: Forecast::default(),
            kept: None,
            meter: Meter::default(),
            recent,
            charges: Charges::default(),
            settings: AgreedSettings::default(),
            offsets: Offsets::default(),
            decompressed: Vec::new(),
            replies: Replies::default(),
            found: Replies::default(),
            reply: Vec::new(),
            names: Vec::new(),
        };
        executor.enter_records();
        executor
    }

    /// Creates an executor that ignores the session table, so it executes repeated operations
    /// again. Demonstrations and tests of the checkers use it to show what the table prevents.
    pub fn without_sessions(configuration: &Configuration, machine: S) -> Executor<S> {
        Executor {
            duplicates: Duplicates::Executed,
            ..Executor::new(configuration, machine)
        }
    }

    /// Executes the batch of the next decree. Returns an error if the state machine has failed or
    /// panics. The failure is final, and the host must not publish any result of the batch.
    pub fn try_execute(
        &mut self,
        decree: Decree,
        batch: &Batch,
    ) -> Result<Executed<'_>, StateTrouble> {
        if self.trouble().is_none() {
            self.guard(decree, |executor| executor.run(decree, batch));
        }
        match self.trouble() {
            Some(trouble) => Err(trouble),
            None => Ok(self.executed_last()),
        }
    }

    /// Runs `work`, and records a panic of the state machine as a failure. Other panics propagate.
    fn guard(&mut self, decree: Decree, work: impl FnOnce(&mut Executor<S>)) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(self))) {
            let Some(client) = self.caller else {
                resume_unwind(panic)
            };
            self.failed = Some(StateTrouble::panicked(decree, client, &*panic));
        }
    }

    /// Executes the batch of the next decree, for state machines that cannot fail. Panics if
    /// `decree` does not follow [`Executor::executed`]: an executor that skips a decree would
    /// diverge silently.
    pub fn execute(&mut self, decree: Decree, batch: &Batch) -> Executed<'_> {
        self.run(decree, batch);
        self.executed_last()
    }

    fn run(&mut self, decree: Decree, batch: &Batch) {
        let next = self.executed.next();
        assert_eq!(decree, next, "decrees are executed in order, each once");
        self.replies.begin(self.replies_bytes_max);
        self.sessions.begin(decree);
        self.budget.begin();
        self.recent.tally = Tally::default();
        self.charges.clear();
        if Rule::Quotas.holds_in(self.version) {
            self.stream().usage().begin_replicating();
        }
        let time = time_after(self.time, batch);
        if !self.transactions.is_empty() {
            self.transactions.expire(time);
        }
        self.kept = self.keep_tentative(batch);
        if self.kept.is_none() {
            self.machine.begin(time);
        }
        let state = self.execute_requests(decree, time, batch);
        if let Some(kept) = self.kept.take() {
            assert!(
                kept.is_empty() && self.recent.is_note_plain(),
                "the tables admit each call of the forecast"
            );
        }
        let length = self.body_length.of(batch);
        self.executed = decree;
        self.time = time;
        let mut hasher = self.scope.hasher(DigestContext::Results);
        hasher
            .update(&self.results.0)
            .update(&decree.0.to_le_bytes());
        for digest in self.replies.seal(&self.scope) {
            hasher.update(&digest.0);
        }
        if let Some(state) = state {
            hasher.update(&state.0);
        }
        let mut outcome = hasher.finish();
        if Rule::AgreedRetention.holds_in(self.version) {
            let mut weight = self.recent.weight(batch, length);
            if Rule::Records.holds_in(self.version) {
                outcome = Link::outcome_with(outcome, self.offsets.next);
                self.count_operations(weight.operations);
            } else {
                weight.operations = 0;
            }
            if !Rule::Erasure.holds_in(self.version) {
                weight.operations_end = None;
            }
            self.stream().retention().on_decree(decree, time, weight);
            self.count_usage(decree);
            self.meter_decree(decree, batch);
        }
        self.recent.changed.add_those_of(&mut self.machine);
        let is_linked = Rule::LinkedNotes.holds_in(self.version);
        self.results = self.recent.finish(
            (decree, time),
            (batch, length),
            self.registry.shared_clients(),
            (is_linked.then_some(self.results), outcome),
        );
        // Keep the changed keys of tentative decrees, because they are needed when these are
        // decided.
        if self.chain.is_empty() {
            self.recent.changed.clear();
        }
        if self.registry.take_snapshot_request() {
            self.schedule.request(decree);
        }
        let state_bytes = || self.machine.snapshot_bytes();
        if self.schedule.is_due(decree, length as u64, state_bytes) {
            let state = self.checked_snapshot();
            let mut image = self.image_with(state);
            self.ordered_since.restart();
            // Never throttle the image of a database. The file grows while an image pins its pages,
            // and a restart does not recreate that image.
            let may_throttle = self.schedule.may_throttle() && self.machine.keeper().is_none();
            image.ordered_since = may_throttle.then(|| self.ordered_since.clone());
            self.image = Some(image);
        }
        self.ordered_since.set(self.schedule.bytes);
        self.keep_if_due(length as u64);
    }

    fn executed_last(&mut self) -> Executed<'_> {
        Executed {
            epoch: self.registry.take_decision(),
            replies: &self.replies,
            results: self.results,
            imaged: self.schedule.imaged == self.executed,
        }
    }

    /// Keeps about this many bytes of the newest decrees, for clients that follow the order.
    pub fn keep_stream(&mut self, bytes_max: usize) {
        self.stream().lock().keep_bytes(bytes_max);
    }

    pub fn stream(&self) -> &SharedDecrees {
        self.recent.shared()
    }

    /// Takes the replies of the last decree. The executor reuses the memory of `spare` for the next
    /// replies.
    pub fn take_replies(&mut self, spare: Replies) -> Replies {
        std::mem::replace(&mut self.replies, spare)
    }

    pub fn trouble(&self) -> Option<StateTrouble> {
        self.failed.clone().or_else(|| self.machine.trouble())
    }

    /// Executes and answers nothing from now on.
    pub(crate) fn fail(&mut self, trouble: StateTrouble) {
        self.failed = Some(trouble);
    }

    /// Answers a question about the session table, if there is an answer.
    pub fn answer(&mut self, question: &Question) -> Option<Input<'_>> {
        if self.trouble().is_some() {
            // The table may hold replies of a failed execution.
            return None;
        }
        match question {
            Question::Retried(bundle) => {
                self.forecast_usage(bundle);
                self.lookup(bundle).map(Input::Found)
            }
            Question::Settled {
                asker,
                client,
                names,
            } => {
                let names = self.settled(*client, names)?;
                Some(Input::Settled {
                    asker: *asker,
                    names,
                })
            }
            Question::Tentative { decree, batch } => {
                self.guard(*decree, |executor| {
                    executor.execute_tentatively(*decree, batch);
                });
                self.tentative_replies(*decree)
                    .filter(|_| self.trouble().is_none())
            }
            Question::Query {
                client,
                number,
                question,
            } => self.answer_query(*client, *number, question),
            Question::OldestSnapshot(decree) => {
                self.machine.forget_before(*decree);
                None
            }
            // The host's snapshot manager and journal answer these.
            Question::Succeed(_) | Question::Snapshot(_) | Question::Archive(_) => None,
        }
    }

    /// The state machine. Tests damage it to make a replica diverge.
    pub fn machine_mut(&mut self) -> &mut S {
        self.undo_tentative();
        &mut self.machine
    }

    pub fn machine(&self) -> &S {
        &self.machine
    }

    pub fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    /// The clients after the last decree.
    pub fn clients(&self) -> &ClientDirectory {
        self.registry.clients()
    }

    /// Keeps the list of clients of this verifier up to date from now on.
    pub fn inform(&mut self, verifier: Arc<RequestVerifier>) {
        self.registry.inform(verifier);
    }

    /// Shows other threads which next epoch the order names.
    pub(crate) fn planned_successor(&self) -> PlannedSuccessor {
        self.registry.planned.clone()
    }

    /// Whether the state machine can execute decrees before they are decided.
    pub fn can_undo(&mut self) -> bool {
        self.machine.undo().is_some()
    }

    /// Whether the epoch ends. A host tells the replica after a restart and after each snapshot
    /// ([`Input::Epoch`]); otherwise [`Executed`] says it.
    pub fn epoch_decision(&self) -> EpochDecision {
        self.registry.decision()
    }

    /// Enters the next epoch, after the last decree of the present one.
    pub fn enter(&mut self, configuration: &Configuration, verifier: Option<Arc<RequestVerifier>>) {
        self.undo_tentative();
        // No learner of the new epoch would sign an image of the old epoch.
        self.image = None;
        self.version = configuration.version();
        self.machine.enter_version(self.version);
        self.machine.enter_epoch(configuration);
        self.release = configuration.release();
        if let Some(time) = configuration.time_set_back()
            && self.executed == configuration.base()
        {
            self.time = self.time.min(time);
            self.stream().retention().set_time_back(time);
        }
        self.limits = *configuration.limits();
        self.reply_bytes_max = self.limits.reply_bytes_max as usize;
        self.decree_reply_bytes_max = self.limits.decree_reply_bytes_max as usize;
        self.budget = ReplyBudget::new(self.decree_reply_bytes_max);
        self.replies_bytes_max = Bounds::of(configuration).replies_bytes_max();
        self.sessions.set_limits(&self.limits);
        self.scope = configuration.scope();
        self.schedule.enter(configuration);
        self.recent.enter(configuration);
        self.stream().retention().enter(configuration);
        self.keep_soon();
        self.body_length = BodyLength::new(configuration);
        let had_members = !self.registry.members().is_empty();
        self.registry.enter(configuration, verifier);
        if self.machine.makes_blocks() {
            self.registry.admit_learners();
        }
        self.share_members();
        self.enter_records();
        self.drop_revoked(self.time, had_members);
    }

    pub fn executed(&self) -> Decree {
        self.executed
    }

    /// How many operations this executor has run itself. The count is not replicated.
    pub fn operations(&self) -> u64 {
        self.operations
    }

    /// The agreed time of [`Executor::executed`].
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// When the state machine wants its next decree. This is always after the last decree's time.
    pub fn wake_at(&self) -> Option<Timestamp> {
        let next = Timestamp(self.time.0.saturating_add(1));
        let wanted = [
            self.machine.wake_at(),
            self.transactions.next_deadline(),
            self.stream().retention().wake_at(),
        ];
        wanted.into_iter().flatten().min().map(|at| at.max(next))
    }

    /// The running digest of all replies up to [`Executor::executed`].
    pub fn results(&self) -> Digest {
        self.results
    }
}

/// The agreed time of the next decree: it rises, even if clocks were set back.
fn time_after(time: Timestamp, batch: &Batch) -> Timestamp {
    Timestamp(time.0.saturating_add(1)).max(batch.time())
}

#[cfg(test)]
mod tests;
