//! Four learners with f = 1 and one order, without the protocol.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::pending;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use tempfile::TempDir;
use twostep_net::pool::{Body, Pool};
use twostep_net::{Address, Carrier, WakeUp};

use super::disk::Disk;
use super::machine::Machine;
use super::network::Network;
use crate::configuration::testing::{CLIENT, cluster, identity};
use crate::configuration::{Admission, Configuration, Limits};
use crate::disk::file_system;
use crate::disk::mounted::{Mounted, mount};
use crate::execution::link::Link;
use crate::execution::notes::Note;
use crate::execution::recent::RecentDecrees;
use crate::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use crate::message::record::Record;
use crate::node::lifecycle::durable::{Durable, create_journal};
use crate::node::order::census::Recipients;
use crate::node::order::part::{Place, Stored};
use crate::node::order::part_writer::{Flush, PartWriter, paths};
use crate::node::order::scrub_state::ScrubState;
use crate::node::order::upkeep::Upkeep;
use crate::node::order::{History, ORDER_FOLDER, OrderThreads};
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::config::NodeConfig;
use crate::node::setup::tunables::NodeOptions;
use crate::platform::{Entered, enter};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, Regency, Seq, SessionId, Timestamp};

/// The time of one turn, and so of a round trip.
pub(super) const TURN: Duration = Duration::from_millis(10);
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The keeper copies bodies of this size.
pub(super) const SMALL: usize = 100;
/// The keeper links the journal's segment for bodies of this size.
pub(super) const LARGE: usize = 48 << 10;

pub(super) struct Scene {
    pub disk: Arc<Disk>,
    pub configuration: Arc<Configuration>,
    /// These two apply to the learners that start later.
    pub options: NodeOptions,
    pub is_state_kept: bool,
    machine: Rc<Machine>,
    /// From decree 1 on.
    order: Vec<Executed>,
    root: TempDir,
    _guards: (Entered, Mounted),
}

struct Executed {
    batch: Batch,
    note: Note,
    link: Link,
}

pub(super) struct Learner {
    pub upkeep: Upkeep,
    executor: RefCell<RecentDecrees>,
    _threads: OrderThreads,
}

impl Scene {
    /// Each decree has one operation of this size.
    pub fn new(decrees: u64, operation_bytes: usize) -> Scene {
        let machine = Rc::new(Machine::new());
        let disk = Arc::new(Disk::default());
        let configuration = cluster(FaultModel::Fab, 1, Admission::Signed, Limits::default());
        Scene {
            _guards: (enter(machine.clone()), mount(disk.clone())),
            disk,
            order: new_order(&configuration, decrees, operation_bytes),
            configuration: Arc::new(configuration),
            options: NodeOptions::default(),
            is_state_kept: false,
            machine,
            root: tempfile::tempdir().unwrap(),
        }
    }

    pub fn folder(&self, node: u8) -> PathBuf {
        self.root.path().join(format!("node-{node}"))
    }

    fn decree(&self, decree: u64) -> &Executed {
        &self.order[usize::try_from(decree - 1).unwrap()]
    }

    pub fn note(&self, decree: u64) -> &Note {
        &self.decree(decree).note
    }

    /// Writes a part, as an earlier run of the node did. Returns the paths of its two files.
    pub fn store(&self, node: u8, decrees: Range<u64>) -> [PathBuf; 2] {
        let files = paths(&self.folder(node).join(ORDER_FOLDER), decrees.start);
        let mut part = PartWriter::create(files.clone(), decrees.start, None).unwrap();
        for one in decrees.map(|decree| self.decree(decree)) {
            let stored = Stored {
                note: &one.note.to_bytes(),
                length: one.note.length,
                body: Place::Here(one.batch.body()),
                link: Some(one.link),
            };
            part.add(stored).unwrap();
        }
        part.write(Flush::NoSync).unwrap();
        files
    }

    /// A learner that has opened its order. Its start has not succeeded yet.
    pub fn starting(&self, node: u8) -> Learner {
        let nodes = self.configuration.members().len();
        let first = ClusterFile {
            path: PathBuf::new(),
            configuration: Arc::clone(&self.configuration),
            addresses: vec![Address::Socket(([127, 0, 0, 1], 1).into()); nodes],
            carrier: Carrier::default(),
            tentative: false,
            read_lease: false,
            misbehaviour: false,
            backup: None,
        };
        let folder = self.folder(node);
        file_system::create_folder_all(&folder).unwrap();
        let keys = Arc::new(identity(node));
        let config = NodeConfig::of(&folder, first, &keys, self.options.clone()).unwrap();
        let mut executor = RecentDecrees::default();
        executor.enter(&self.configuration);
        let threads = OrderThreads::start(
            &config,
            &self.options,
            executor.shared(),
            None,
            self.is_state_kept,
            WakeUp::new(|| {}),
        )
        .unwrap();
        let shelf = threads.order.shelf.clone().unwrap();
        let scrub = ScrubState::new(&config, shelf.lock().end());
        Learner {
            upkeep: Upkeep::new(Arc::clone(&threads.order), shelf, scrub),
            executor: RefCell::new(executor),
            _threads: threads,
        }
    }

    /// A learner that has started from a snapshot of the last decree, with the parts that it found.
    pub fn resumed(&self, node: u8) -> Learner {
        let learner = self.starting(node);
        let last = Decree(self.order.len() as u64);
        let clients = self.configuration.clients();
        learner.executor.borrow_mut().resume(last, clients);
        learner.upkeep.order.on_started();
        self.machine.run_tasks();
        learner
    }

    /// The same with one part, from `first` to the last decree.
    pub fn holding_from(&self, node: u8, first: u64) -> Learner {
        self.store(node, first..self.order.len() as u64 + 1);
        self.resumed(node)
    }

    /// Gives the learner a durable journal with all decrees.
    pub fn add_journal(&self, learner: &Learner) {
        self.add_journal_with_votes(learner, &[]);
    }

    /// The same. The journal begins with segments that have the votes for these decrees.
    pub fn add_journal_with_votes(&self, learner: &Learner, segments: &[&[u64]]) {
        let folder = &learner.upkeep.scrub.folder;
        let node = learner.upkeep.order.me;
        create_journal(folder, &self.configuration, node, &self.options, true).unwrap();
        let open = || Durable::open(folder, &self.configuration, node, &self.options).unwrap();
        let (mut appender, mut spare) = open().journal.into_appender();
        for votes in segments {
            for &decree in *votes {
                let record = Record::Vote {
                    regency: Regency(0),
                    decree: Decree(decree),
                    seal: None,
                    batch: self.decree(decree).batch.clone(),
                };
                assert!(appender.append(&record).is_ok());
            }
            appender.sync().unwrap();
            let next = spare
                .take()
                .unwrap_or_else(|| appender.make_next().unwrap());
            appender.begin_segment(next);
        }
        for one in &self.order {
            let record = Record::Learned {
                decree: Decree(one.note.decree),
                batch: one.batch.clone(),
            };
            assert!(appender.append(&record).is_ok(), "one segment is enough");
        }
        appender.sync().unwrap();
        drop(appender);
        open().attach(&learner.upkeep.order, &self.configuration);
    }

    /// Queues the notes of these decrees for the learner's keeper.
    pub fn execute(&self, learner: &Learner, decrees: Range<u64>) {
        for one in decrees.map(|decree| self.decree(decree)) {
            let executor = &mut learner.executor.borrow_mut();
            let decree = Decree(one.note.decree);
            finish(executor, &self.configuration, decree, &one.batch, one.link);
        }
    }

    /// A learner whose only part is closed, and shares its bodies with the journal's segment.
    pub fn sharing_a_segment(&self, node: u8) -> Learner {
        let learner = self.starting(node);
        self.add_journal(&learner);
        learner.upkeep.order.on_started();
        self.execute(&learner, 1..self.order.len() as u64 + 1);
        self.machine.run_tasks();
        learner.upkeep.shelf.lock().request_close(1);
        self.machine.run_tasks();
        let [_, bodies] = paths(&learner.upkeep.shelf.folder, 1);
        assert_eq!(file_system::metadata(&bodies).unwrap().links, 2);
        learner
    }

    /// Lets the keepers and servers work for this long.
    pub fn wait(&self, time: Duration) {
        self.run(time, &[], pin!(pending::<()>()));
    }

    /// The same beside `jobs` of the upkeep. Only the `connected` learners exchange messages.
    /// Returns the number of these messages.
    pub fn run(
        &self,
        time: Duration,
        connected: &[&Learner],
        jobs: Pin<&mut impl Future>,
    ) -> usize {
        self.run_over(&mut Network::instant(), time, connected, jobs)
    }

    /// The same over a network that may change and delay the messages.
    pub fn run_over(
        &self,
        network: &mut Network,
        time: Duration,
        connected: &[&Learner],
        mut jobs: Pin<&mut impl Future>,
    ) -> usize {
        let mut messages = 0;
        for _ in 0..time.as_millis() / TURN.as_millis() {
            connected.iter().for_each(|one| one.upkeep.begin_turn());
            let polled = jobs.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_pending(), "the jobs of the upkeep never end");
            messages += network.carry(connected);
            self.machine.run_tasks();
            messages += network.carry(connected);
            self.machine.advance(TURN);
        }
        messages
    }

    /// The decrees that the learner cannot read from its files.
    pub fn missing_at(&self, learner: &Learner) -> Vec<u64> {
        let mut history = History::new(&learner.upkeep.order);
        let limits = self.configuration.limits();
        let notes = self.order.iter().map(|one| &one.note);
        let missing = notes.filter(|note| {
            let read = history.decree(note.decree, limits);
            read.is_none_or(|read| read.note != **note)
        });
        missing.map(|note| note.decree).collect()
    }
}

impl Learner {
    /// Gets a bulletin from each of these peers.
    pub fn hear(&self, peers: &[&Learner]) {
        for peer in peers {
            peer.upkeep.send_bulletin(Recipients::All);
            Network::instant().carry(&[self, peer]);
        }
    }

    /// The first decrees of its parts.
    pub fn parts(&self) -> Vec<u64> {
        self.upkeep.shelf.lock().parts().keys().copied().collect()
    }

    /// The decrees that it knows to lack.
    pub fn gaps(&self) -> Vec<u64> {
        let holdings = self.upkeep.order.holdings();
        holdings.gaps.into_iter().flatten().collect()
    }
}

fn new_order(configuration: &Configuration, decrees: u64, operation_bytes: usize) -> Vec<Executed> {
    let mut executor = RecentDecrees::default();
    executor.enter(configuration);
    executor.shared().lock().begin_saving();
    let batch = new_batch(configuration, operation_bytes);
    let mut before = Digest::ZERO;
    let execute = |decree| {
        let outcome = Digest([1; 32]);
        let link = Link { before, outcome };
        before = finish(&mut executor, configuration, Decree(decree), &batch, link);
        Executed {
            batch: batch.clone(),
            note: executor.shared().lock().take_unsaved(|_| true).unwrap(),
            link,
        }
    };
    (1..=decrees).map(execute).collect()
}

/// Returns the results of the decree.
fn finish(
    executor: &mut RecentDecrees,
    configuration: &Configuration,
    decree: Decree,
    batch: &Batch,
    link: Link,
) -> Digest {
    executor.finish(
        (decree, Timestamp::NONE),
        (batch, batch.body().len()),
        configuration.clients(),
        (Some(link.before), link.outcome),
    )
}

fn new_batch(configuration: &Configuration, operation_bytes: usize) -> Batch {
    let scope = configuration.scope();
    let client = identity(CLIENT);
    let mut writer = BundleWriter::new(client.public().client_id());
    assert!(writer.push(&Request {
        kind: RequestKind::Operation,
        session: SessionId {
            decree: Decree(1),
            index: 0,
        },
        seq: Seq(1),
        operation: &vec![7; operation_bytes],
    }));
    let bytes = Body::from_vec(writer.finish_signed(&scope, client.signing()).to_vec());
    let bundle = Bundle::parse(bytes, &scope, configuration.limits()).unwrap();
    let mut bundles = VecDeque::from([bundle]);
    let pool = Pool::default();
    Batch::assemble(Timestamp::NONE, &pool, &scope, &mut bundles, usize::MAX)
}
