//! No process of a command outlives its lock. All kinds of locks run their commands alike.

use std::fs;
use std::path::Path;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{PATIENCE, end_of, eventually, processes_of, run, signal, twostep};

/// Three processes leave the command's group: for a group, for a session, and as an orphan. Each
/// ends by itself after a minute, and names the file `$0/job`.
const ESCAPES: &str = r#"
exec >/dev/null 2>&1
job='touch "$0.$1"; for _ in $(seq 600); do sleep 0.1; done'
timeout 60 sh -c "$job" "$0/job" group &
setsid sh -c "$job" "$0/job" session &
(setsid sh -c "$job" "$0/job" orphan &)
echo $PPID >"$0/keeper"
for _ in $(seq 600); do [ -e "$0/done" ] && exit 3; sleep 0.1; done
"#;

fn holder(dir: &Path) -> Child {
    for store in ["a", "b", "c"] {
        fs::create_dir_all(dir.join("store").join(store)).unwrap();
    }
    let passive = |what| {
        let mut command = twostep(&format!(
            "passive --store store/a --store store/b --store store/c {what}"
        ));
        command.current_dir(dir);
        command
    };
    run(passive("init")).ok();
    let mut lock = passive("lock job --ttl 5s -- sh -c");
    let holder = lock.arg(ESCAPES).arg(dir).spawn().unwrap();
    eventually("all processes of the command run", || {
        let files = ["job.group", "job.session", "job.orphan", "keeper"];
        files
            .iter()
            .all(|file| dir.join(file).exists())
            .then_some(())
    });
    holder
}

/// Lets `end` end the lock, and checks that the holder leaves no process behind.
fn ends_with(status: i32, end: impl FnOnce(&Child, &Path)) {
    let dir = tempfile::tempdir().unwrap();
    let holder = holder(dir.path());
    end(&holder, dir.path());
    let ended = end_of(holder, PATIENCE);
    assert_eq!(ended.status.code(), Some(status), "{ended:?}");
    assert_eq!(processes_of(&dir.path().join("job")), [0; 0]);
}

#[test]
fn a_lost_lock_ends_the_whole_tree() {
    ends_with(75, |_, dir| {
        fs::rename(dir.join("store"), dir.join("away")).unwrap();
    });
}

#[test]
fn the_end_of_the_command_ends_the_whole_tree() {
    ends_with(3, |_, dir| fs::write(dir.join("done"), "").unwrap());
}

#[test]
fn sigterm_ends_the_whole_tree() {
    ends_with(143, |holder, _| signal(holder, Signal::TERM));
}

#[test]
fn a_killed_keeper_ends_the_whole_tree() {
    ends_with(137, |_, dir| {
        let keeper = eventually("the command names its parent", || {
            let text = fs::read_to_string(dir.join("keeper")).ok()?;
            Pid::from_raw(text.trim().parse().ok()?)
        });
        kill_process(keeper, Signal::KILL).unwrap();
    });
}

#[test]
fn a_killed_holder_ends_the_whole_tree() {
    let dir = tempfile::tempdir().unwrap();
    let holder = holder(dir.path());
    signal(&holder, Signal::KILL);
    end_of(holder, PATIENCE);
    eventually("nothing is left", || {
        processes_of(dir.path()).is_empty().then_some(())
    });
}
