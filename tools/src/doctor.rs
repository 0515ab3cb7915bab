//! `twostep doctor`: checks the machine of a node, and says what each finding costs.

mod addresses;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit};
use twostep_engine::client::Cluster;
use twostep_engine::configuration::Limits;
use twostep_engine::discovery::News;
use twostep_engine::node::cluster::IDENTITY_FILE;
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::control::{self, ControlError};
use twostep_engine::node::{ClusterFile, NodeConfig};
use twostep_engine::types::NodeId;
use twostep_net::__private::{LargePackets, probe_large_packets};
use twostep_net::packet::PACKET_BYTES_MIN;
use twostep_net::{Address, Carrier, DriverChoice, Transport, choice};

use self::Outcome::{Fine, Warning};
use crate::admin::Survey;
use crate::exit_code;
use crate::status::printable;

/// Room for 4,096 links of clients, and as many other files.
const OPEN_FILES_MIN: u64 = 8192;
/// The usual limit since Linux 5.16. Bytes.
const MEMORY_LOCK_MIN: u64 = 8 << 20;
const SYNC_TIME_MAX: Duration = Duration::from_millis(10);
const SYNCS: usize = 21;

#[derive(Args)]
pub struct DoctorArgs {
    /// The directory of a node on this machine. Run the command as the same user as the node
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The node's config.toml. Set it if the file is outside --dir
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print one line of JSON per check
    #[arg(long)]
    json: bool,
}

/// What a check found, if the node can work. Otherwise the check returns an error.
enum Outcome {
    Fine(String),
    /// With what it costs, and what to do.
    Warning(String),
}

/// Ends with status 0 unless a check fails.
pub fn run(DoctorArgs { dir, config, json }: &DoctorArgs) -> Result<ExitCode> {
    let mut is_sound = true;
    let mut print = |name: &str, outcome: Result<Outcome>| {
        is_sound &= outcome.is_ok();
        let (mark, words) = match outcome {
            Ok(Fine(words)) => ("ok", words),
            Ok(Warning(words)) => ("WARN", words),
            Err(error) => ("FAIL", twostep_engine::node::program::explained(&error)),
        };
        if *json {
            print_line!(
                "{}",
                serde_json::json!({"check": name, "outcome": mark.to_lowercase(), "text": words})
            );
        } else {
            print_line!("{mark:<5} {name:<12} {}", printable(&words));
        }
    };
    print("io_uring", io_uring());
    print("open files", Ok(open_files()));
    print("memory lock", Ok(memory_lock()));
    // A node that keeps its keys elsewhere checks them when its configuration loads.
    if let Ok(file) = fs::metadata(dir.join(IDENTITY_FILE)) {
        print("key file", key_file(dir, file.permissions().mode()));
    }
    let config = NodeConfig::load(config.as_ref().unwrap_or(&dir.join(CONFIG_FILE)), &[])?;
    let dir = &config.folder;
    print("fsync", sync_time(dir));
    print("space", space(&config));
    print("clock", clock(dir));
    if let Some(warning) = addresses::own_name(&config) {
        print("own name", Ok(Warning(warning)));
    }
    let cluster = &config.cluster;
    // Nodes may have moved since the cluster file was written.
    let listed = Cluster::new(&cluster.configuration, &cluster.nodes());
    let mut peers = Survey::take(listed, cluster.carrier.transport)
        .cluster
        .nodes;
    peers.retain(|(node, _)| *node != config.node);
    thread::scope(|scope| {
        let asked = peers
            .iter()
            .map(|(node, address)| (node, scope.spawn(|| peer(*node, address, cluster))));
        for (node, asked) in Vec::from_iter(asked) {
            print(
                &format!("node {node}"),
                asked.join().expect("a check does not panic"),
            );
        }
    });
    Ok(exit_code(is_sound))
}

fn io_uring() -> Result<Outcome> {
    let opened = choice::open(DriverChoice::Auto, Transport::Tcp)?;
    Ok(match opened.driver.name() {
        "mio" => Warning(format!(
            "{}. A lone call takes about 12 % longer; throughput stays. Allow io_uring if that matters",
            opened.why
        )),
        _ => Fine("available".to_owned()),
    })
}

fn open_files() -> Outcome {
    match getrlimit(Resource::Nofile).maximum {
        Some(most @ ..OPEN_FILES_MIN) => Warning(format!(
            "at most {most}. The node takes fewer than 4,096 links of clients. Raise `ulimit -Hn` or LimitNOFILE to {OPEN_FILES_MIN}"
        )),
        _ => Fine("enough for 4,096 links of clients".to_owned()),
    }
}

fn memory_lock() -> Outcome {
    match getrlimit(Resource::Memlock).current {
        Some(most @ ..MEMORY_LOCK_MIN) => Warning(format!(
            "at most {} KiB. The kernel may refuse io_uring to further lanes or nodes of this user. Raise `ulimit -l` or LimitMEMLOCK to 8 MiB",
            most >> 10
        )),
        _ => Fine("at least 8 MiB, for io_uring".to_owned()),
    }
}

fn key_file(dir: &Path, mode: u32) -> Result<Outcome> {
    let folder = crate::output::quoted(dir);
    ensure!(
        mode & 0o077 == 0 || twostep_crypto::Identity::load(&dir.join(IDENTITY_FILE)).is_ok(),
        "mode {:o}. Other users can act as this node, so it refuses to start. Run `chmod 600 {}`",
        mode & 0o777,
        crate::output::quoted(&dir.join(IDENTITY_FILE))
    );
    Ok(match fs::metadata(dir)?.permissions().mode() & 0o022 {
        0 => Fine("only its owner can read it".to_owned()),
        _ => Warning(format!(
            "other users can replace the keys and the cluster file. Run `chmod go-w {folder}`"
        )),
    })
}

/// Overwrites and syncs one block, as the journal does.
fn sync_time(dir: &Path) -> Result<Outcome> {
    let measure = || -> io::Result<Vec<Duration>> {
        let file = tempfile::tempfile_in(dir)?;
        let sync = |_| {
            let begun = Instant::now();
            file.write_all_at(&[1; 4096], 0)?;
            file.sync_data().map(|()| begun.elapsed())
        };
        (0..SYNCS).map(sync).collect()
    };
    let mut times = measure().map_err(|error| {
        anyhow!(
            "{error}. A node that cannot write does not vote. Check the disk, and who owns the \
         directory"
        )
    })?;
    times.sort();
    let (median, longest) = (times[SYNCS / 2], times[SYNCS - 1]);
    let words = format!("median {median:.1?}, longest {longest:.1?}. Each vote waits for one");
    Ok(if median > SYNC_TIME_MAX {
        Warning(format!("{words}. Move the directory to a local SSD"))
    } else {
        Fine(words)
    })
}

fn space(config: &NodeConfig) -> Result<Outcome> {
    let disk = rustix::fs::statvfs(&config.folder)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
    let needed = config
        .options
        .journal_bytes_max(config.cluster.configuration.limits())
        >> 20;
    let or = match config.cluster.configuration.limits().snapshot_every_bytes {
        Limits::BY_STATE.. => " or three times a larger state",
        _ => "",
    };
    let words = format!(
        "{free} MiB free. The journal grows to {needed} MiB{or}, and snapshots need three times the state"
    );
    Ok(if free < needed {
        Warning(format!(
            "{words}. With a full disk the node does not vote. Make room"
        ))
    } else {
        Fine(words)
    })
}

fn clock(dir: &Path) -> Result<Outcome> {
    let status = match control::health(dir, Duration::from_secs(5)) {
        Ok((status, _)) => Some(status),
        Err(ControlError::NotRunning(..)) => None,
        Err(error) => return Ok(Warning(format!("not compared: {error}"))),
    };
    let Some((ms, most)) =
        status.and_then(|status| Some((status.clock_offset_ms?, status.clock_error_max_ms)))
    else {
        return Ok(Warning("not compared: only running nodes exchange their clocks. Start the nodes, and check again".to_owned()));
    };
    let words = format!("{ms:+} ms from the other nodes, {most} ms allowed");
    ensure!(
        ms.unsigned_abs() <= most,
        "{words}. The node may refuse to vote, and counts among the faulty ones. Repair the time \
         service. If this clock is right, run `twostep status --dir NODE-DIR` for all nodes"
    );
    Ok(Fine(words))
}

fn peer(node: NodeId, address: &Address, cluster: &ClusterFile) -> Result<Outcome> {
    let (carrier, begun) = (cluster.carrier, Instant::now());
    let news = News::ask(address, carrier.transport, &cluster.configuration)
        .map_err(|error| anyhow!("{address}: {error}. Without it the cluster tolerates one fault fewer. If it does not run, start it. If it does, it may hang, or a firewall may be in the way"))?;
    if !news.births.is_empty() {
        return Ok(Warning(format!(
            "{address} is in a later epoch than this directory. If this node was replaced or \
             removed, put its directory aside"
        )));
    }
    let (found, took) = (news.renewal.node, begun.elapsed());
    ensure!(
        found == node,
        "{address} leads to node {found}, so there is no link. Correct the cluster file"
    );
    let answering = addresses::answering(address, carrier.transport)?;
    let words = format!("{address} answers in {took:.1?}");
    let mut fine = None;
    for at in &answering {
        let place = if answering.len() > 1 {
            format!(" at {at}")
        } else {
            String::new()
        };
        match packet_sizes(*at, carrier, took, &format!("{words}{place}"))? {
            outcome @ Fine(_) => fine = fine.or(Some(outcome)),
            other => return Ok(other),
        }
    }
    Ok(fine.expect("an address has answered"))
}

/// Sends the largest packets of a link to a node that has answered in `took`, and awaits their echo.
/// The finding continues `words`.
fn packet_sizes(to: SocketAddr, carrier: Carrier, took: Duration, words: &str) -> Result<Outcome> {
    let found = match probe_large_packets(to, carrier) {
        Ok(found) => found,
        Err(error) => {
            return Ok(Warning(format!(
                "{words}, but not to a probe: {error}. The node may be overloaded, or the path may lose many packets. Check again"
            )));
        }
    };
    let (mtu, payload) = path_mtu(to, carrier.mtu, took)?;
    let is_udp = carrier.transport == Transport::Udp;
    Ok(match found {
        LargePackets::AreDropped => {
            let advice = if is_udp {
                format!("Set mtu = {PACKET_BYTES_MIN} in all cluster files")
            } else {
                "Lower the MTU of the interfaces to that of the path, or to 1280".to_owned()
            };
            Warning(format!(
                "{words}, but the path drops large packets. Each new link pauses for some seconds until it sends smaller ones. {advice}"
            ))
        }
        _ if is_udp && payload < carrier.mtu => Warning(format!(
            "{words}, path MTU {mtu}. Datagrams get split or lost. Set mtu = {payload} in all cluster files"
        )),
        LargePackets::Arrive => Fine(format!("{words}, path MTU {mtu}")),
        LargePackets::Unknown => Fine(format!(
            "{words}, path MTU {mtu} as far as the kernel knows. Its release echoes no probe"
        )),
    })
}

/// The MTU that the kernel assumes, and the largest datagram that it carries without a split. A
/// router that cannot pass a datagram tells the kernel, unless a firewall drops that message.
fn path_mtu(to: SocketAddr, probe_bytes: usize, wait: Duration) -> io::Result<(usize, usize)> {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    drop(socket.send(&vec![0; probe_bytes]));
    thread::sleep(wait);
    // This looks the route up again.
    socket.connect(to)?;
    let (mtu, headers) = if to.is_ipv4() {
        (sockopt::ip_mtu(&socket)?, 28)
    } else {
        (sockopt::ipv6_mtu(&socket)?, 48)
    };
    Ok((mtu as usize, (mtu as usize).saturating_sub(headers)))
}
