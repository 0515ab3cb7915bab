//! A replicated log on three disks that can only read and write. Two machines reach the disks, and
//! the one that holds a lease may write. Directories stand in for the disks.
//!
//! ```text
//! cargo run -p twostep-engine --example leased_disks -- NEW_DIRECTORY
//! ```

#![expect(clippy::disallowed_methods, reason = "it runs on real directories")]

use std::cell::Cell;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use twostep_engine::passive::{Clock, FolderMemory, Leader, Leased, Memory};
use twostep_engine::passive::{PlainMemory, SystemClock};
use twostep_engine::types::Time;

const LEASE: Duration = Duration::from_secs(120);
/// A directory does not guarantee this bound. Take it from your device, which must discard a later
/// write.
const WRITE_TIME_MAX: Duration = Duration::from_millis(500);

/// It has no conditional write.
struct Disk(PathBuf);

impl Disk {
    fn path(&self, key: &str) -> PathBuf {
        self.0.join(key.replace('/', "."))
    }
}

impl PlainMemory for Disk {
    async fn read(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.path(key)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    async fn write(&self, key: &str, bytes: Vec<u8>) -> io::Result<()> {
        let new = self.0.join("new");
        let mut file = File::create(&new)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(new, self.path(key))?;
        File::open(&self.0)?.sync_all()
    }

    fn write_time_max(&self) -> Duration {
        WRITE_TIME_MAX
    }
}

/// How one machine uses the disks. It can write until the time in `lease_ends`.
fn machine(
    disks: &[PathBuf],
    lease_ends: &Cell<Time>,
) -> Result<Leader<impl Memory, SystemClock>, Box<dyn Error>> {
    let leased = |path: &PathBuf| Leased::new(Disk(path.clone()), SystemClock, || lease_ends.get());
    Ok(Leader::new(
        disks.iter().map(leased).collect(),
        SystemClock,
    )?)
}

fn create_three(home: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let create = |number| {
        let path = home.join(format!("{name}-{number}"));
        fs::create_dir(&path).map(|()| path)
    };
    (1..=3).map(create).collect()
}

async fn hand_over(home: &Path, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    // The disks cannot grant the lease that guards them. Stores with conditional writes do that.
    let stores = create_three(home, "locks")?.into_iter().map(FolderMemory);
    let locks = Leader::new(stores.collect(), SystemClock)?;
    locks.initialize().await?;
    let disks = create_three(home, "disk")?;
    let (lease_of_a, lease_of_b) = (Cell::new(Time(0)), Cell::new(Time(0)));
    let (a, b) = (machine(&disks, &lease_of_a)?, machine(&disks, &lease_of_b)?);

    let lock = locks.lock("master", LEASE).await?;
    lease_of_a.set(lock.valid_until());
    a.initialize().await?;
    let entry = a.log("orders")?.append(b"tea").await?;
    writeln!(out, "A holds the lease, and appends entry {entry}")?;

    // A's last write must be over before B reads.
    lease_of_a.set(Time(0));
    SystemClock.sleep(WRITE_TIME_MAX).await;
    lock.release().await?;

    let lock = locks.lock("master", LEASE).await?;
    lease_of_b.set(lock.valid_until());
    match a.log("orders")?.append(b"late").await {
        Ok(entry) => writeln!(out, "A appends entry {entry} without the lease")?,
        Err(why) => writeln!(out, "A is refused: {why}")?,
    }
    fs::remove_dir_all(&disks[0])?;
    let mut log = b.log("orders")?;
    let last = log.append(b"milk").await?;
    writeln!(
        out,
        "B holds the lease, and appends entry {last} without disk 1"
    )?;
    for number in 1..=last {
        let entry = log.get(number).await?.ok_or("the log has a gap")?;
        writeln!(out, "{number} {}", entry.escape_ascii())?;
    }
    Ok(())
}

fn run(home: &Path, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_time()
        .build()?
        .block_on(hand_over(home, out))
}

fn main() -> Result<(), Box<dyn Error>> {
    let home = std::env::args_os().nth(1);
    let home = PathBuf::from(home.ok_or("expected the name of a new directory")?);
    fs::create_dir(&home).map_err(|why| format!("cannot create {}: {why}", home.display()))?;
    run(&home, &mut io::stdout())
}

#[test]
fn only_the_holder_of_the_lease_appends() {
    let (home, mut out) = (tempfile::tempdir().unwrap(), Vec::new());
    run(home.path(), &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    let lines = Vec::from_iter(out.lines());
    assert_eq!(lines[0], "A holds the lease, and appends entry 1");
    assert!(lines[1].starts_with("A is refused: "), "{out}");
    assert!(lines[1].contains("the lease ends too soon"), "{out}");
    let by_b = "B holds the lease, and appends entry 2 without disk 1";
    assert_eq!(lines[2..], [by_b, "1 tea", "2 milk"]);
}
