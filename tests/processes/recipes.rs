//! Recipes, caches and large transactions on real nodes.

use std::fs::{self, File};
use std::io::BufWriter;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::timeout;
use twostep_engine::client::call_history::Recorder;
use twostep_engine::client::{CallOutcome, Client};
use twostep_engine::node::ClientFolder;
use twostep_engine::store::key_value::transaction::{self, Action, Expiry, Step, StepReply};
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::store::recipes::{KeyRange, RecipeError, Store};
use twostep_engine::types::{Decree, Seq, SessionId};

use crate::support::{PATIENCE, Testnet, end_of, eventually, processes_of, run, signal, twostep};

const TTL: Duration = Duration::from_secs(20);
const MOMENT: Duration = Duration::from_millis(300);

/// Runs on this thread alone, so a sleeping thread is a suspended program.
pub fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
        .block_on(work)
}

pub fn connect(testnet: &Testnet, client: usize) -> Store {
    let options = ClientFolder::load(&testnet.client(client))
        .unwrap()
        .options()
        .unwrap();
    Store::new(block_on(Client::connect(options)).unwrap(), PATIENCE)
}

#[test]
fn semaphore_election_barrier_watch_and_revocation() -> Result<(), RecipeError> {
    let testnet = Testnet::running(4, "");
    let store = connect(&testnet, 0);
    block_on(async {
        let permit = || store.semaphore("s", 2, TTL);
        let (first, _second, _other) = (
            permit().await?,
            permit().await?,
            store.lock("s/0", TTL).await?,
        );
        let mut third = Box::pin(permit());
        assert!(timeout(MOMENT, &mut third).await.is_err());
        drop(first);
        third.await?;

        let (won, mut watch) = (
            store.elect("e", b"me", TTL).await?,
            store.watch(KeyRange::Prefix(b"w".into())),
        );
        assert_eq!(store.leader("e").await?, Some(b"me".into()));
        won.lease().put(b"w", b"1").await?;
        assert_eq!(watch.next().await?, [(b"w".into(), Some(b"1".into()))]);
        let mut guarded = transaction::begin(false);
        won.guard().encode(&mut guarded);
        Step::new(b"n", Action::Increment(1)).encode(&mut guarded);
        assert_eq!(
            transaction::replies(&store.call(&guarded).await?.reply)?.len(),
            2
        );
        let (other, lease) = (store.clone(), won.lease().id());
        let revocation = tokio::spawn(async move { other.revoke(lease).await });
        won.lease().lost().await;
        assert!(!revocation.is_finished());
        won.release().await?;
        revocation.await.unwrap()?;
        assert_eq!(
            (store.leader("e").await?, watch.next().await?),
            (None, vec![(b"w".into(), None)])
        );
        assert_eq!(
            transaction::replies(&store.call(&guarded).await?.reply)?,
            [StepReply::Skipped]
        );

        let other = store.clone();
        let mut early = tokio::spawn(async move { other.barrier("b", 2, TTL).await });
        assert!(timeout(MOMENT, &mut early).await.is_err());
        store.barrier("b", 2, TTL).await?;
        early.await.unwrap()
    })
}

#[test]
#[ignore = "slow"]
fn a_command_and_its_children_end_with_the_lock() {
    let testnet = Testnet::running(4, "");
    let file = testnet.dir.path().join("fence");
    let lock = |script: &str| {
        let mut command = twostep(&format!(
            "lock job --ttl 5s --cluster {} -- sh -c",
            testnet.client(0).display()
        ));
        command.arg(script).arg(&file);
        command
    };
    for fault in [Signal::STOP, Signal::KILL] {
        let holder = lock("echo $FENCING_NUMBER >$0; tail -f $0 & wait")
            .spawn()
            .unwrap();
        let fence: u64 = eventually("it runs", || {
            fs::read_to_string(&file).ok()?.trim().parse().ok()
        });
        signal(&holder, fault);
        let next = run(lock("echo $FENCING_NUMBER; rm $0; exit 3"));
        assert_eq!(next.status.code(), Some(3), "{next:?}");
        assert!(next.stdout.trim().parse::<u64>().unwrap() > fence);
        signal(&holder, Signal::CONT);
        assert_eq!(
            end_of(holder, PATIENCE).status.code(),
            (fault == Signal::STOP).then_some(75)
        );
        eventually("nothing is left", || {
            processes_of(&file).is_empty().then_some(())
        });
    }
}

#[test]
fn commands_elect_share_permits_meet_and_watch() {
    let testnet = Testnet::running(4, "");
    let command = |what: &str, rest: &str| {
        twostep(&format!(
            "{what} --cluster {} {rest}",
            testnet.client(0).display()
        ))
    };
    let changes = testnet.dir.path().join("changes");
    let mut watch = command("watch locks/", "");
    let mut waiting = vec![
        watch
            .stdout(File::create(&changes).unwrap())
            .spawn()
            .unwrap(),
    ];
    for what in ["elect e --value me", "lock s --permits 2"] {
        waiting.push(command(what, "-- sleep 600").spawn().unwrap());
    }
    eventually("the watch shows both tickets", || {
        let changes = fs::read_to_string(&changes).unwrap();
        (changes.contains("locks/e/") && changes.contains("locks/s/")).then_some(())
    });
    assert_eq!(run(command("elect e --show", "")).ok().stdout.trim(), "me");
    run(command("lock s --permits 2", "-- true")).ok();

    let mut first = command("barrier b 2", "").spawn().unwrap();
    thread::sleep(MOMENT);
    assert!(first.try_wait().unwrap().is_none(), "one party is too few");
    run(command("barrier b 2", "")).ok();
    end_of(first, PATIENCE).ok();
    for child in waiting {
        signal(&child, Signal::TERM);
        end_of(child, PATIENCE);
    }
}

#[test]
#[ignore = "slow"]
fn a_cache_without_a_place_asks_the_cluster() -> Result<(), RecipeError> {
    let testnet = Testnet::running(4, "");
    let store = connect(&testnet, 0);
    let cache = |ttl| store.cache(KeyRange::Prefix(b"k".into()), ttl);
    block_on(async {
        store.put(b"k", b"v").await?;
        let mut caches = Vec::from_iter((0..257).map(|_| cache(3 * TTL)));
        for cache in &mut caches {
            assert_eq!(cache.get(b"k").await?.as_deref(), Some(&b"v"[..]));
        }
        assert!(
            cache(4 * TTL).get(b"k").await.is_err(),
            "no store grants that"
        );
        Ok(())
    })
}

/// A history of reads and increments of the key `n`.
struct History {
    recorder: Mutex<Recorder<BufWriter<File>>>,
    began: Instant,
    /// A cached read has no decree of its own, so it gets that of the newest write that has ended.
    decree: AtomicU64,
}

impl History {
    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos().try_into().unwrap()
    }

    async fn write(&self, store: &Store, writer: u32) {
        let mut operation = Vec::new();
        Operation::Increment {
            key: b"n",
            by: 1,
            padding: &[],
        }
        .encode(&mut operation);
        for seq in 1..=12 {
            tokio::time::sleep(Duration::from_millis(230) * writer).await;
            let (invoked, done) = (self.now(), store.call(&operation).await.unwrap());
            self.decree.fetch_max(done.decree.0, SeqCst);
            let outcome = CallOutcome::Committed {
                decree: done.decree,
                reply: Some(&done.reply),
            };
            let times = (invoked, self.now());
            self.recorder.lock().unwrap().record(
                times,
                SessionId::new(1, writer),
                Seq(seq),
                &operation,
                &outcome,
            );
        }
    }

    /// Records the first and the last read of each run of equal values: the others cannot be wrong
    /// alone. Once, it is suspended until its lease has run out.
    async fn read(&self, store: &Store, ends: &AtomicBool, mut suspension: Duration) {
        let mut cache = store.cache(KeyRange::Key(b"n".into()), Duration::from_secs(3));
        let (mut reads, mut before) = (0_u64, None);
        while !ends.load(SeqCst) {
            let (invoked, value) = (self.now(), cache.get(b"n").await.unwrap());
            let read = (
                value,
                Decree(self.decree.load(SeqCst)),
                (invoked, self.now()),
            );
            if let Some(before) = before
                .replace(read.clone())
                .filter(|before| (&before.0, before.1) != (&read.0, read.1))
            {
                for (value, decree, times) in [before, read] {
                    let (mut question, mut reply) = (Vec::new(), Vec::new());
                    Operation::Get { key: b"n" }.encode(&mut question);
                    value
                        .as_deref()
                        .map_or(KeyValueReply::Absent, KeyValueReply::Value)
                        .encode(&mut reply);
                    self.recorder.lock().unwrap().record_read(
                        times,
                        SessionId::new(1, 0),
                        &question,
                        true,
                        (decree, Some(&reply)),
                    );
                }
            }
            reads += 1;
            if reads == 10_000 {
                thread::sleep(std::mem::take(&mut suspension));
            }
        }
        println!("{reads} reads in {:?}", self.began.elapsed());
    }
}

#[test]
#[ignore = "slow"]
fn cached_reads_are_linearizable_under_concurrent_writers() {
    let testnet = Testnet::running(4, "");
    let (store, path) = (&connect(&testnet, 0), testnet.dir.path().join("history"));
    let recorder = Recorder::begin(BufWriter::new(File::create(&path).unwrap()))
        .unwrap()
        .into();
    let (history, ends) = (
        History {
            recorder,
            began: Instant::now(),
            decree: 1.into(),
        },
        &AtomicBool::new(false),
    );
    thread::scope(|scope| {
        let history = &history;
        for suspension_s in [0, 4] {
            scope.spawn(move || {
                block_on(history.read(store, ends, Duration::from_secs(suspension_s)));
            });
        }
        let writers =
            [1, 2].map(|writer| scope.spawn(move || block_on(history.write(store, writer))));
        let ended = writers.map(|writer| writer.join().is_ok());
        ends.store(true, SeqCst);
        assert_eq!(ended, [true; 2]);
    });
    history.recorder.into_inner().unwrap().finish().unwrap();
    let verdict = run(twostep(&format!("check --json {}", path.display())))
        .ok()
        .json();
    assert!(verdict["reads"].as_u64() > Some(20), "{verdict}");
}

#[test]
fn a_large_transaction_survives_snapshots_and_a_restart_of_all_nodes() {
    let mut testnet = Testnet::running(4, crate::support::SMALL);
    let (store, mut operation) = (connect(&testnet, 0), transaction::begin(false));
    for key in 0..200 {
        Step::new(&[key], Action::Put(&[key; 16_000], Expiry::Never)).encode(&mut operation);
    }
    block_on(async {
        let (most, rest) = operation.split_at(3_000_000);
        let mut large = store.0.client().transaction().await.unwrap();
        large.write(most).await.unwrap();
        for _ in 0..40 {
            store.put(b"until a snapshot", b"").await.unwrap();
        }
        (0..4).for_each(|node| testnet.kill(node));
        testnet.restart(0..4);
        large.write(rest).await.unwrap();
        assert_eq!(store.get(&[0]).await, Ok(None));
        assert_eq!(
            transaction::replies(&large.commit().await.unwrap().reply),
            Ok(vec![StepReply::Done; 200])
        );
        assert_eq!(store.get(&[7]).await, Ok(Some(vec![7; 16_000])));
    });
    testnet.wait_learners_equal();
}
