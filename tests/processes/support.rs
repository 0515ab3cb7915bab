//! Running the command, and clusters of it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;
use tempfile::TempDir;
use twostep_bench::__private::{self as launcher, Process};
use twostep_net::Transport;

/// How long a cluster may take to be ready, and a short command to end. Generous: the machine may
/// be busy.
pub const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

impl Ended {
    /// The last line of standard output as JSON.
    pub fn json(&self) -> Value {
        let line = self.stdout.lines().last().unwrap_or_default();
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }

    /// Checks that it failed with this text among its errors.
    pub fn refused(&self, expected: &str) -> &Ended {
        assert!(!self.status.success(), "it should have failed: {self:?}");
        let named = self.stderr.contains(expected);
        assert!(named, "expected \"{expected}\" in {self:?}");
        self
    }

    pub fn ok(&self) -> &Ended {
        assert!(self.status.success(), "{self:?}");
        self
    }
}

/// Splits at spaces, except at those in the name of the temporary folder.
pub fn words(text: &str) -> Vec<String> {
    let folder = std::env::temp_dir().display().to_string();
    let text = text.replace(&folder, "\0");
    let words = text.split_whitespace();
    words.map(|word| word.replace('\0', &folder)).collect()
}

/// The command with these words as arguments, without `TWOSTEP_*` variables of the environment.
pub fn twostep(arguments: &str) -> Command {
    let mut command = launcher::command(env!("CARGO_BIN_EXE_twostep"));
    command
        .args(words(arguments))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs a command to its end; fails the test if that takes longer than `PATIENCE`.
pub fn run(mut command: Command) -> Ended {
    let child = command.spawn().unwrap();
    end_of(child, PATIENCE)
}

pub fn end_of(mut child: Child, patience: Duration) -> Ended {
    let reader = |pipe: Option<Box<dyn Read + Send>>| {
        thread::spawn(move || {
            let mut text = Vec::new();
            if let Some(mut pipe) = pipe {
                pipe.read_to_end(&mut text).unwrap();
            }
            String::from_utf8_lossy(&text).into_owned()
        })
    };
    let stdout = reader(child.stdout.take().map(|pipe| Box::new(pipe) as _));
    let stderr = reader(child.stderr.take().map(|pipe| Box::new(pipe) as _));
    let until = Instant::now() + patience;
    let status = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break Some(status);
        }
        if Instant::now() > until {
            child.kill().unwrap();
            child.wait().unwrap();
            break None;
        }
        thread::sleep(Duration::from_millis(10));
    };
    let (stdout, stderr) = (stdout.join().unwrap(), stderr.join().unwrap());
    match status {
        Some(status) => Ended {
            status,
            stdout,
            stderr,
        },
        None => panic!("it did not end within {patience:?}; its output:\n{stdout}\n{stderr}"),
    }
}

/// Runs `client` with the identity of a folder. A call may take this long, such as `2s`.
pub fn client(folder: &Path, timeout: &str, arguments: &str) -> Ended {
    let folder = folder.display();
    run(twostep(&format!(
        "client --timeout {timeout} --cluster {folder} {arguments}"
    )))
}

/// A command whose temporary files are in a folder of their own.
pub fn in_folder(arguments: &str) -> (Command, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let mut command = twostep(arguments);
    command.env("TMPDIR", folder.path());
    (command, folder)
}

/// Neither a file nor a process.
pub fn nothing_is_left(folder: &TempDir) {
    let left: Vec<_> = folder.path().read_dir().unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
    assert_eq!(processes_of(folder.path()), [0; 0]);
}

/// Runs `dev`, which must end with a clean verdict and leave nothing behind.
pub fn dev(arguments: &str) -> (Ended, Value) {
    let (command, folder) = in_folder(&format!("dev --json {arguments}"));
    let ended = run(command);
    let verdict = ended.ok().json();
    assert_clean(&verdict);
    assert_eq!(verdict["learners_agree"], true, "{verdict}");
    assert_eq!(verdict["clean"], true, "{verdict}");
    nothing_is_left(&folder);
    (ended, verdict)
}

pub fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Asks until there is an answer; fails the test after `PATIENCE`.
pub fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + PATIENCE;
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(Instant::now() < until, "{what}: not within {PATIENCE:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// The first of `count` free ports that no other test of this run gets.
pub fn base_port(count: u16) -> u16 {
    launcher::free_ports(10_000..17_000, count.into(), Transport::Tcp)
        .unwrap()
        .start
}

/// Processes whose command line names `path`.
pub fn processes_of(path: &Path) -> Vec<u32> {
    let needle = path.to_string_lossy().into_owned();
    let numbers = fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let names_it = |pid: &u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&needle)
    };
    numbers.filter(names_it).collect()
}

/// A cluster made by `testnet` whose nodes the test starts and ends.
pub struct Testnet {
    pub dir: TempDir,
    /// Node K listens on this port plus K.
    pub base_port: u16,
    nodes: Vec<Option<Process>>,
}

impl Testnet {
    /// Six nodes are a cluster in mode fab.
    pub fn new(count: u16, arguments: &str) -> Testnet {
        let (dir, base_port) = (tempfile::tempdir().unwrap(), base_port(count));
        let path = dir.path().display();
        let mode = if count == 6 { "--mode fab" } else { "" };
        let command =
            format!("testnet --dir {path} --base-port {base_port} --t0-ms 200 {mode} {arguments}");
        run(twostep(&command)).ok();
        let nodes = (0..count).map(|_| None).collect();
        Testnet {
            dir,
            base_port,
            nodes,
        }
    }

    /// The folders of a cluster that was made before.
    pub fn open(dir: TempDir, count: usize) -> Testnet {
        Testnet {
            dir,
            base_port: 0,
            nodes: (0..count).map(|_| None).collect(),
        }
    }

    /// Makes a cluster and starts it; every node is ready.
    pub fn running(count: u16, arguments: &str) -> Testnet {
        let mut testnet = Testnet::new(count, arguments);
        for node in 0..usize::from(count) {
            testnet.start(node, "--first-start");
        }
        testnet.wait_ready();
        testnet
    }

    pub fn node(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    pub fn client(&self, client: usize) -> PathBuf {
        self.dir.path().join(format!("client-{client}"))
    }

    pub fn node_command(&self, node: usize, arguments: &str) -> Command {
        let mut command = twostep("");
        launcher::run_node(&mut command, &self.node(node)).args(words(arguments));
        command
    }

    /// Starts a node; what it logs goes to the file `log` in its folder.
    pub fn start(&mut self, node: usize, arguments: &str) {
        self.start_command(node, self.node_command(node, arguments));
    }

    /// The same after a line of the shell, such as `ulimit` or `export`.
    pub fn start_under(&mut self, line: &str, node: usize, arguments: &str) {
        let (inner, mut shell) = (self.node_command(node, arguments), launcher::command("sh"));
        shell.args(["-c", &format!("{line} && exec \"$0\" \"$@\"")]);
        shell.arg(inner.get_program()).args(inner.get_args());
        self.start_command(node, shell);
    }

    fn start_command(&mut self, node: usize, mut command: Command) {
        launcher::log_to(&mut command, &self.node(node).join("log")).unwrap();
        self.nodes[node] = Some(Process::spawn(&mut command).unwrap());
    }

    /// Starts a node that is no member yet. Returns its number here, and what an admin must know of it.
    pub fn newcomer(&mut self) -> (usize, String) {
        let (node, port) = (self.nodes.len(), base_port(1));
        let (folder, cluster) = (self.node(node), self.client(0).join("cluster.toml"));
        let (folder, cluster) = (folder.display(), cluster.display());
        let command = format!("keygen {folder} --node --cluster {cluster} --t0-ms 200");
        let keys = run(twostep(&command)).ok().stdout.trim().to_owned();
        self.nodes.push(None);
        self.start(node, "");
        (node, format!("127.0.0.1:{port},{keys}"))
    }

    /// Makes a process of the test the next node. Returns its number here.
    pub fn adopt(&mut self, process: Child) -> usize {
        self.nodes.push(Some(process.into()));
        self.nodes.len() - 1
    }

    /// Starts a new node that logs to `log`.
    pub fn start_with_log(&mut self, node: usize, log: impl Into<Stdio>) {
        let mut command = self.node_command(node, "--first-start");
        command.stdout(Stdio::null()).stderr(log);
        self.nodes[node] = Some(Process::spawn(&mut command).unwrap());
    }

    pub fn kill(&mut self, node: usize) {
        drop(self.nodes[node].take().expect("it runs"));
    }

    /// It waits until `STOP` has taken effect. Until then, other threads of the process still take requests.
    pub fn signal(&self, node: usize, by: Signal) {
        let process = self.nodes[node].as_ref().expect("it runs");
        process.signal(by);
        if by == Signal::STOP {
            let id = Pid::from_raw(process.id().cast_signed()).unwrap();
            let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(id), until).unwrap();
        }
    }

    /// Starts these nodes again and waits until all are ready.
    pub fn restart(&mut self, nodes: Range<usize>) {
        nodes.for_each(|node| self.start(node, ""));
        self.wait_ready();
    }

    /// Gives a node's process to the test, which must end it.
    pub fn take(&mut self, node: usize) -> Child {
        self.nodes[node].take().expect("it runs").into_child()
    }

    /// The status of a node; none while it does not answer.
    pub fn status(&self, node: usize) -> Option<Value> {
        let dir = self.node(node);
        let ended = run(twostep(&format!("status --json --dir {}", dir.display())));
        // The command fails as well if the cluster does not order.
        let status = ended.json()[0].clone();
        status["error"].is_null().then_some(status)
    }

    pub fn wait_status(&self, node: usize) -> Value {
        eventually(&format!("node {node} answers"), || self.status(node))
    }

    /// Waits until this holds for the status of a node.
    pub fn wait_until(&self, node: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("node {node} {what}"), || {
            self.status(node).filter(&holds)
        })
    }

    /// Waits until a node has the order, the replies and the state of node 0.
    pub fn wait_equal(&self, node: usize) -> Value {
        eventually(&format!("node {node} has the state of node 0"), || {
            // Under load, the order would move on while a command starts.
            let ask =
                |node| twostep_engine::node::control::status(&self.node(node), true, PATIENCE).ok();
            let [mine, theirs] = [ask(node)?, ask(0)?].map(|status| serde_json::json!(status));
            let equal = mine["digests"].is_object() && mine["digests"] == theirs["digests"];
            equal.then_some(mine)
        })
    }

    /// Waits until all learners of a cluster with f = 1 have one state.
    pub fn wait_learners_equal(&self) -> Value {
        eventually("all learners have the same state", || {
            let first = self.status(0)?;
            let equal = |node| Some(self.status(node)?["digests"] == first["digests"]);
            let equal = first["digests"].is_object() && equal(1)? && equal(2)? && equal(3)?;
            equal.then_some(first)
        })
    }

    pub fn wait_ready(&self) {
        for node in (0..self.nodes.len()).filter(|node| self.nodes[*node].is_some()) {
            self.wait_until(node, "is ready", |status| status["ready"] == true);
        }
    }

    pub fn wait_journal(&self, node: usize, state: &str) {
        let is_so = |status: &Value| status["journal"]["state"] == state;
        self.wait_until(node, &format!("has a journal that is {state}"), is_so);
    }

    /// Waits until a node has counted refusals under this name.
    pub fn wait_refused(&self, node: usize, name: &str) {
        let counts = |status: &Value| status["refusals"][name].as_u64() > Some(0);
        self.wait_until(node, &format!("counts {name}"), counts);
    }

    /// Runs `client` with the identity of a client's folder.
    pub fn call(&self, folder: &Path, arguments: &str) -> Ended {
        client(folder, "20s", arguments)
    }

    /// The answer to a call of client 0, which must succeed.
    pub fn answer(&self, arguments: &str) -> String {
        self.call(&self.client(0), arguments).ok().stdout.clone()
    }

    pub fn bench(&self, arguments: &str) -> Ended {
        let client = self.client(0);
        let command = format!("bench --json --cluster {} {arguments}", client.display());
        run(twostep(&command))
    }

    /// Sends a request to the control socket of each node; all must carry it out.
    pub fn control(&self, nodes: impl IntoIterator<Item = usize>, request: &str) {
        for node in nodes {
            assert_eq!(control(self, node, request), "\"done\"\n", "{request}");
        }
    }

    /// Waits until a node has logged this. Its log may lag behind its status.
    pub fn wait_log(&self, node: usize, text: &str) {
        eventually(&format!("node {node} logs \"{text}\""), || {
            self.log(node).contains(text).then_some(())
        });
    }

    /// Waits until `status` for all nodes ends and prints as expected. A disk that stalls can change
    /// both for a moment.
    pub fn wait_shown(&self, arguments: &str, holds: impl Fn(&Ended) -> bool) {
        let command = format!("status {arguments} --dir {}", self.dir.path().display());
        eventually("status shows what is expected", || {
            let shown = run(twostep(&command));
            println!("{shown:?}");
            holds(&shown).then_some(())
        });
    }

    pub fn log(&self, node: usize) -> String {
        fs::read_to_string(self.node(node).join("log")).unwrap_or_default()
    }
}

impl Drop for Testnet {
    fn drop(&mut self) {
        self.nodes.fill_with(|| None);
        if thread::panicking() {
            for node in 0..self.nodes.len() {
                eprintln!("---- log of node {node}\n{}", self.log(node));
            }
        }
    }
}

/// A report of a load that did something, and nothing wrongly.
pub fn assert_clean(report: &Value) {
    assert!(report["operations"].as_u64() > Some(0), "{report}");
    for name in ["gaps", "duplicates", "errors", "unverified"] {
        assert_eq!(report[name], 0, "{name} in {report}");
    }
}

/// The number at a path such as `/floor/p50_us`, which must be above 0.
pub fn positive(report: &Value, path: &str) -> f64 {
    let value = report.pointer(path).and_then(Value::as_f64);
    let value = value.unwrap_or_else(|| panic!("no number at {path} in {report}"));
    assert!(value > 0.0, "{path} is {value} in {report}");
    value
}

/// Flags for snapshots every 16 decrees, and logs that hold no more than the window.
pub const SMALL: &str = "--window 32 --checkpoint-every 8 --snapshot-every 16 --log-decrees 32";

/// Sends one line to a node's control socket and reads the answer.
pub fn control(testnet: &Testnet, node: usize, request: &str) -> String {
    let mut stream = UnixStream::connect(testnet.node(node).join("control.sock")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("{request}\n").as_bytes()).unwrap();
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).unwrap();
    answer
}

/// Replaces the first `old` in a file.
pub fn edit(path: &Path, old: &str, new: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(old), "\"{old}\" is in {}", path.display());
    fs::write(path, text.replacen(old, new, 1)).unwrap();
}
