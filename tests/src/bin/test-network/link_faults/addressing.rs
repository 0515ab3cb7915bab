//! Where the names of the nodes lead, and where the nodes listen.

use std::fs;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use twostep_tests::test_network::TestNetwork;

use crate::system::Result;

/// One of the addresses that belong to the number of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostAddress {
    V4,
    V6,
    /// No route prefers these two as the source of a packet.
    SecondV4,
    SecondV6,
    /// Packets to it vanish. It has IPv6, so the resolver puts it before those of IPv4.
    Dead(u16),
}

use HostAddress::{Dead, SecondV4, SecondV6, V4, V6};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listen {
    At(HostAddress),
    Wildcard(IpAddr),
    /// Without the option `listen`.
    ByName,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addressing {
    pub listen: Listen,
    /// The addresses of each name.
    pub names: &'static [HostAddress],
    /// For each of these, a further load runs that knows only this address of each name.
    pub lone: &'static [HostAddress],
}

impl Addressing {
    pub const PLAIN: Addressing = Addressing {
        listen: Listen::At(V4),
        names: &[V4],
        lone: &[],
    };
    /// A node must also skip the address that its host lacks.
    pub const TWO_FAMILIES: Addressing = Addressing {
        listen: Listen::ByName,
        names: &[V4, V6, Dead(0)],
        lone: &[V4, V6],
    };
    pub const SECOND_ADDRESS: Addressing = Addressing {
        listen: Listen::Wildcard(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        names: &[SecondV4],
        lone: &[],
    };
    pub const DUAL_STACK: Addressing = Addressing {
        listen: Listen::Wildcard(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
        names: &[SecondV4, SecondV6],
        lone: &[SecondV4, SecondV6],
    };
    /// Whoever waits 5 s for each dead address misses the deadline of the trial.
    pub const DEAD_ADDRESSES: Addressing = Addressing {
        listen: Listen::At(V4),
        names: &[Dead(0), Dead(1), Dead(2), Dead(3), Dead(4), V4],
        lone: &[],
    };

    /// Gives the hosts their further addresses. A plain network needs no IPv6.
    pub fn apply(self, network: &TestNetwork, hosts: usize) -> Result<()> {
        if self == Addressing::PLAIN {
            return Ok(());
        }
        let macs = (0..hosts).map(|host| mac(network, host));
        let macs = macs.collect::<Result<Vec<_>>>()?;
        for host in 0..hosts {
            let [second_v4, v6, second_v6] = [SecondV4, V6, SecondV6].map(|one| one.of(host));
            let mut script = vec![
                "echo 1 > /proc/sys/net/ipv6/bindv6only".to_owned(),
                format!("ip addr add {second_v4}/24 dev eth0"),
                format!("ip addr add {v6}/64 dev eth0 nodad"),
                format!("ip addr add {second_v6}/64 dev eth0 nodad preferred_lft 0"),
            ];
            // The switch passes no broadcast, so each host must be told its neighbours.
            for (other, mac) in macs.iter().enumerate() {
                for address in [V6, SecondV4, SecondV6].iter().chain(self.names) {
                    let is_dead = matches!(address, Dead(_));
                    let (ip, mac) = (address.of(other), if is_dead { NO_HOST } else { mac });
                    script.push(format!("ip neigh replace {ip} lladdr {mac} dev eth0"));
                }
            }
            shell(network, host, &script.join("\n"))?;
        }
        Ok(())
    }
}

impl HostAddress {
    fn of(self, host: usize) -> IpAddr {
        let first = TestNetwork::address(host);
        let [a, b, c, number] = first.octets();
        let v6 = |group| Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0, 0, group, number.into()).into();
        match self {
            V4 => first.into(),
            SecondV4 => Ipv4Addr::new(a, b, c, number + 128).into(),
            V6 => v6(0),
            SecondV6 => v6(1),
            Dead(place) => v6(0xdead + place),
        }
    }
}

impl Listen {
    pub fn ip(self, node: usize) -> Option<IpAddr> {
        match self {
            Listen::At(address) => Some(address.of(node)),
            Listen::Wildcard(ip) => Some(ip),
            Listen::ByName => None,
        }
    }
}

/// Replaces the addresses in all cluster files.
pub fn use_names(folder: &Path, nodes: usize) -> Result<()> {
    for member in fs::read_dir(folder)? {
        let file = member?.path().join("cluster.toml");
        let text = (0..nodes).fold(fs::read_to_string(&file)?, |text, node| {
            text.replace(
                &format!("{}:", TestNetwork::address(node)),
                &format!("{}:", name(node)),
            )
        });
        fs::write(file, text)?;
    }
    Ok(())
}

/// The name of the node that has `moved` leads to an address behind that of the last host.
pub fn write_hosts(
    folder: &Path,
    nodes: usize,
    addresses: &[HostAddress],
    moved: Option<usize>,
) -> Result<()> {
    let mut file = fs::File::create(folder.join("hosts"))?;
    for node in 0..nodes {
        let host = if moved == Some(node) { nodes + 1 } else { node };
        for address in addresses {
            writeln!(file, "{} {}", address.of(host), name(node))?;
        }
    }
    Ok(())
}

fn name(node: usize) -> String {
    format!("node-{node}.test")
}

fn mac(network: &TestNetwork, host: usize) -> Result<String> {
    let line = shell(network, host, "ip -brief link show eth0")?;
    let mac = line.split_whitespace().nth(2);
    Ok(mac.ok_or("`ip` shows no Ethernet address")?.to_owned())
}

fn shell(network: &TestNetwork, host: usize, script: &str) -> Result<String> {
    let mut command = network.command(host, Path::new("sh"));
    let output = command.args(["-ec", script]).output()?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cannot give host {host} its addresses: {why}").into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The switch drops the frames for this Ethernet address.
const NO_HOST: &str = "02:00:00:00:00:00";
