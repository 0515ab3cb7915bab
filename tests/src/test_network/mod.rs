//! A network with delays, rates and loss on one machine, for real processes.
//!
//! ```text
//! host 0 (a network namespace) ── tap ──┐
//! host 1                       ── tap ──┤ switch: a thread that holds each frame for its delay,
//! host 2                       ── tap ──┘ and queues it at the rate of its uplink
//! ```
//!
//! Host `k` has the address `10.77.0.(k+1)`. It needs root, `/dev/net/tun`, and the programs `ip`,
//! `unshare` and `nsenter`. Nothing is left behind, however the process ends: each host lives as long
//! as a `cat` that reads from a pipe of this process.

mod links;
mod switch;

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tappers::Interface;
use tappers::linux::Tap;

pub use self::links::{Detour, Links, Route};
use self::switch::Switch;

#[derive(Debug)]
pub struct TestNetwork {
    hosts: Vec<Host>,
    /// None if all hosts share one namespace and its loopback device.
    switch: Option<Switch>,
}

/// A namespace, which exists as long as this process runs.
#[derive(Debug)]
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl TestNetwork {
    /// Starts all hosts. Fails where this process may not make namespaces or taps.
    pub fn start(links: Links) -> io::Result<TestNetwork> {
        let hosts = (0..links.hosts()).map(|_| Host::start());
        let hosts = hosts.collect::<io::Result<Vec<_>>>()?;
        let taps = hosts.iter().enumerate().map(|(place, host)| {
            let name = format!("tap{}", host.0.id());
            let tap = Tap::create_named(Interface::new(&name)?)?;
            tap.set_nonblocking(true)?;
            host.connect(&name, place, hosts.len())?;
            Ok(tap)
        });
        let taps = taps.collect::<io::Result<Vec<_>>>()?;
        let switch = Some(Switch::start(taps, links)?);
        Ok(TestNetwork { hosts, switch })
    }

    /// Starts one namespace that has the addresses of all hosts. No switch delays or counts packets.
    pub fn loopback() -> io::Result<TestNetwork> {
        let host = Host::start()?;
        let script = format!(
            "ip link set lo up && ip addr add {}/24 dev lo",
            Self::address(0)
        );
        let done = host
            .command(Path::new("sh"))
            .args(["-c", &script])
            .status()?;
        if !done.success() {
            return Err(io::Error::other("`ip` cannot set up the loopback device"));
        }
        let (hosts, switch) = (vec![host], None);
        Ok(TestNetwork { hosts, switch })
    }

    fn host(&self, host: usize) -> &Host {
        &self.hosts[if self.switch.is_some() { host } else { 0 }]
    }

    pub fn address(host: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, u8::try_from(host + 1).expect("few hosts"))
    }

    /// A command that runs on this host.
    pub fn command(&self, host: usize, program: &Path) -> Command {
        self.host(host).command(program)
    }

    /// Moves the calling thread to this host, for good. Its sockets belong to the host from now on.
    pub fn enter(&self, host: usize) -> io::Result<()> {
        let namespace = File::open(self.host(host).namespace())?;
        let network = Some(LinkNameSpaceType::Network);
        Ok(move_into_link_name_space(namespace.as_fd(), network)?)
    }

    /// How much this host has sent, with the headers of Ethernet, IP and TCP. Bytes.
    pub fn sent_bytes(&self, host: usize) -> u64 {
        self.switch
            .as_ref()
            .map_or(0, |switch| switch.sent_bytes(host))
    }

    /// How many TCP segments all hosts have sent, and how many of these were sent before.
    pub fn tcp_segments(&self) -> io::Result<(u64, u64)> {
        let (mut all, mut again) = (0, 0);
        for host in &self.hosts {
            let table = fs::read_to_string(format!("/proc/{}/net/snmp", host.0.id()))?;
            let repeated = tcp_counter(&table, "RetransSegs")?;
            all += tcp_counter(&table, "OutSegs")? + repeated;
            again += repeated;
        }
        Ok((all, again))
    }
}

impl Host {
    fn start() -> io::Result<Host> {
        let cat = Command::new("unshare")
            .args(["--net", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        let mut host = Host(cat);
        let own = Path::new("/proc/self/ns/net").read_link()?;
        for _ in 0..500 {
            if host.0.try_wait()?.is_some() {
                break;
            }
            if host.namespace().read_link().is_ok_and(|its| its != own) {
                return Ok(host);
            }
            thread::sleep(Duration::from_millis(10));
        }
        let what = "this process may make no network namespaces; run it as root";
        Err(io::Error::new(io::ErrorKind::PermissionDenied, what))
    }

    fn namespace(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.0.id()).into()
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        let namespace = format!("--net={}", self.namespace().display());
        command.arg(namespace).arg("--").arg(program);
        command
    }

    /// Moves the tap to this host, and tells it the addresses of all others.
    fn connect(&self, tap: &str, place: usize, hosts: usize) -> io::Result<()> {
        let pid = self.0.id().to_string();
        let moved = Command::new("ip")
            .args(["link", "set", tap, "netns", &pid])
            .status()?;
        let others = (0..hosts).filter(|other| *other != place).map(|other| {
            let (address, mac) = (TestNetwork::address(other), mac(other));
            format!("ip neigh replace {address} lladdr {mac} dev eth0 nud permanent\n")
        });
        let (address, mac) = (TestNetwork::address(place), mac(place));
        let script = format!(
            "set -e\nip link set lo up\n\
             ip link set {tap} name eth0 address {mac} txqueuelen 10000\n\
             ip link set eth0 up\nip addr add {address}/24 dev eth0\n{}",
            others.collect::<String>()
        );
        let done = self
            .command(Path::new("sh"))
            .args(["-c", &script])
            .status()?;
        if moved.success() && done.success() {
            return Ok(());
        }
        Err(io::Error::other("`ip` cannot set up the tap of a host"))
    }
}

/// The kernel's table has a line of names for TCP, and then a line of counts.
fn tcp_counter(table: &str, name: &str) -> io::Result<u64> {
    let mut lines = table.lines().filter(|line| line.starts_with("Tcp:"));
    let mut words = || lines.next().unwrap_or_default().split_whitespace();
    let found = words().zip(words()).find(|(column, _)| *column == name);
    let count = found.and_then(|(_, count)| count.parse().ok());
    count.ok_or_else(|| io::Error::other(format!("the kernel does not count {name}")))
}

/// The last byte names the host, so the switch knows where a frame goes.
fn mac(host: usize) -> String {
    format!("02:77:00:00:00:{host:02x}")
}
