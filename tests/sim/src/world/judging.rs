//! Feeds [`crate::judge`] with the calls of correct clients, and with what followers and mirrors read.
//!
//! Retention may remove a decree before any follower reads it. So a *witness* executes each decree
//! as soon as it is decided, as a mirror without delay would. Its stream covers the whole order.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::quotas;
use twostep_engine::__private::records::{Unpacked, first_offset};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::execution::null::Null;
use twostep_engine::message::Outcome;
use twostep_engine::message::batch::Batch;
use twostep_engine::types::{ClientId, Decree};

use super::World;
use super::external::Application;
use crate::checkers::history::Execution;
use crate::checkers::{Property, Violation};
use crate::client::record_user::attributes_of;
use crate::judge::{
    Attributes, Breach, Entry, Guarantee, History, KeyLifetime, Moment, Offset, Place, Stream,
    Tally, judge,
};
use crate::requests::{client_name, requests_of};

const WITNESS: &str = "the witness";
/// What the witness keeps beside the newest body: enough for its operations in parts. Bytes.
const NOTE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Judging {
    /// What the cluster of this seed promises.
    pub key_lifetime: KeyLifetime,
    /// None before the first decree.
    witness: Option<NodeExecutor>,
    last_decree_before_version_4: u64,
    first_decree_with_offsets: Option<u64>,
    /// A reader begins another stream whenever it jumps.
    streams: BTreeMap<&'static str, Vec<Stream>>,
    /// The result of the last judgement.
    pub tally: Tally,
}

impl Judging {
    /// How often the list of clients has changed. The beginning of an epoch may change it, too.
    pub fn changes(&self) -> u64 {
        self.witness.as_ref().map_or(0, |it| it.clients().changes())
    }

    /// The witness has executed the last decree before this epoch.
    pub fn enter(&mut self, epoch: &Configuration) {
        let witness = self.witness.as_mut().expect("each epoch has decrees");
        assert_eq!(witness.executed(), epoch.base());
        witness.enter(epoch, None);
    }

    /// The places of all operations so far.
    pub fn witnessed_places(&self) -> impl Iterator<Item = Place> {
        self.witnessed().iter().map(|entry| entry.place)
    }

    pub fn witnessed_attributes(&self, decree: u64, index: u32) -> Option<&Attributes> {
        let entries = self.witnessed();
        let at = entries.binary_search_by_key(&Place { decree, index }, |entry| entry.place);
        Some(&entries[at.ok()?].attributes)
    }

    fn witnessed(&self) -> &[Entry] {
        let stream = self.streams.get(WITNESS).and_then(|all| all.last());
        stream.map_or(&[], |stream| &stream.entries)
    }

    pub fn is_quota_full(&self, client: ClientId) -> bool {
        let witness = self.witness.as_ref();
        witness.is_some_and(|witness| quotas::is_full(witness, client))
    }
}

impl World<'_> {
    /// Judges all that users have seen so far.
    pub(crate) fn judge_guarantees(&mut self) -> Result<(), Violation> {
        let mut history = History {
            streams: self.judging.streams.values().flatten().cloned().collect(),
            key_lifetime: self.judging.key_lifetime,
            last_decree_before_version_4: self.judging.last_decree_before_version_4,
            first_decree_with_offsets: self.judging.first_decree_with_offsets,
            has_external_state: self.is_external,
            lookups: self.records.lookups.clone(),
            ..History::default()
        };
        self.judge_restored_offsets(&history)
            .map_err(|breach| self.violation_of(&breach))?;
        // Tentative replies can prove a decree to a client before any learner delivers it.
        let is_current = self.answered <= self.decrees();
        for stream in history.streams.iter_mut().filter(|one| one.name == WITNESS) {
            stream.current_at = is_current.then_some(Moment(self.now.0));
        }
        for client in &self.clients {
            if client.is_byzantine() {
                history.unrecorded_clients.insert(client_name(client.id()));
            } else {
                history.calls.extend(client.recorded_calls().cloned());
            }
        }
        self.add_producers_to(&mut history);
        self.judging.tally = judge(&history).map_err(|breach| self.violation_of(&breach))?;
        let mut witnessed = history.streams.iter().filter(|one| one.name == WITNESS);
        witnessed
            .try_for_each(|stream| self.check_producer_replies(&stream.entries))
            .and_then(|()| self.check_retention_replies())
            .and_then(|()| self.judge_members())
            .map_err(|finding| self.violation(finding))
    }

    /// Lets the witness execute the next decree.
    pub(super) fn witness(&mut self, decree: Decree, batch: &Batch) -> Execution {
        let mut witness = self
            .judging
            .witness
            .take()
            .unwrap_or_else(|| self.new_witness());
        if decree > Decree(1)
            && decree == self.configuration.base().next()
            && let Some(time) = self.configuration.time_set_back()
        {
            self.retaining.ledger.set_time_back(time.0);
            self.reached.note("agreed time set back");
        }
        if self.configuration.version() < 4 {
            self.judging.last_decree_before_version_4 = decree.0;
        }
        if self.configuration.version() >= 5 {
            self.judging
                .first_decree_with_offsets
                .get_or_insert(decree.0);
        }
        witness.keep_stream(batch.body().len() + NOTE_BYTES);
        let sessions_before = witness.sessions().len();
        let replies = witness.execute(decree, batch).replies.groups();
        let replies = replies.flat_map(|(_, entries)| entries.iter().flatten());
        let mut opened = BTreeSet::new();
        let committed = replies.filter(|reply| {
            if let Outcome::Opened(session) = reply.outcome {
                opened.insert(session);
            }
            use Outcome::{Executed, ExecutedDigest, ExecutedReplyGone};
            reply.decree == decree
                && matches!(
                    reply.outcome,
                    Executed(_) | ExecutedDigest(_) | ExecutedReplyGone
                )
        });
        let mut replies = BTreeMap::new();
        let committed = committed.map(|reply| {
            let name = (reply.session, reply.seq);
            if let Outcome::Executed(bytes) = reply.outcome {
                replies.insert(name, bytes.to_vec());
            }
            name
        });
        let committed = committed.collect();
        let executed = witness
            .stream()
            .lock()
            .since(decree.0)
            .and_then(|mut all| all.next().cloned());
        let executed = executed.expect("the witness keeps its newest decree");
        let first_offset = first_offset(&witness.stream().lock(), decree.0);
        self.judging.witness = Some(witness);
        self.record_decree(WITNESS, decree, &executed, first_offset.into());
        Execution {
            opened,
            openers: self.openers_in(&executed),
            decree: executed,
            committed,
            replies,
            sessions_before,
        }
    }

    /// A reader has asked for the decree `wanted`, and got this one.
    pub(super) fn record_read(
        &mut self,
        reader: &'static str,
        wanted: Decree,
        got: &ExecutedDecree,
    ) {
        self.record_decree(reader, wanted, got, Offset::Untold);
    }

    /// `first` is what the reader knows of the offset of the decree's first operation.
    fn record_decree(
        &mut self,
        reader: &'static str,
        wanted: Decree,
        got: &ExecutedDecree,
        first: Offset,
    ) {
        let (from, decree) = (Some(Place::start_of(wanted.0)), got.note.decree);
        let streams = self.judging.streams.entry(reader).or_default();
        let continued = streams.pop_if(|last| last.through.map(Place::next) == from);
        let mut stream = continued.unwrap_or_else(|| Stream {
            name: reader.to_owned(),
            from,
            ..Stream::default()
        });
        let mut unpacked = Unpacked::whole(got.clone()).expect("learners have checked its batches");
        if let Offset::At(offset) = first {
            unpacked.first_offset = Some(offset);
        }
        let mut entries = unpacked.entries();
        for one in requests_of(got) {
            let Some(operation) = one.label() else {
                continue;
            };
            let entry = entries.next().filter(|entry| {
                (entry.index, entry.client) == (one.index, one.client)
                    && Some(entry.operation) == one.streamed.as_deref()
            });
            let entry = entry.expect("followers get what state machines get");
            let attributes = attributes_of(&entry.attributes.to_record(entry.operation));
            if reader != WITNESS {
                let has_more = attributes != Attributes::default();
                self.reached
                    .note_times("record at a follower", has_more.into());
                self.reached
                    .note_times("null value at a follower", attributes.is_null.into());
            }
            stream.entries.push(Entry {
                place: Place {
                    decree,
                    index: one.index,
                },
                client: client_name(one.client),
                time_ns: Some(got.note.time),
                operation,
                attributes,
                offset: entry.offset.map_or(first, Offset::At),
                seen: Moment(self.now.0),
            });
        }
        assert!(entries.next().is_none(), "followers get nothing else");
        stream.through = Some(Place::end_of(decree));
        streams.push(stream);
    }

    fn violation_of(&self, breach: &Breach) -> Violation {
        let property = match breach.guarantee {
            Guarantee::OneOrder
            | Guarantee::WholeBatches
            | Guarantee::Prefix
            | Guarantee::Offsets => Property::Order,
            Guarantee::Kept => Property::Durability,
            Guarantee::NoInvention | Guarantee::Attributes => Property::Validity,
            Guarantee::RealTime | Guarantee::Acknowledged | Guarantee::TrueVerdict => {
                Property::Linearizability
            }
            Guarantee::Never | Guarantee::Once | Guarantee::Fenced => Property::ExactlyOnce,
        };
        self.violation((property, breach.to_string()))
    }

    /// The witness needs no state. Only an external one changes which sessions learners drop.
    fn new_witness(&self) -> NodeExecutor {
        if self.is_external {
            return self.new_executor(&Application::default());
        }
        self.with_key_limits(Executor::new(&self.epochs.clusters[0], Box::new(Null)))
    }
}
