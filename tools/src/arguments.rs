//! Flags that several subcommands share.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use twostep_engine::configuration::Limits;
use twostep_engine::node::cluster::{check_tentative, is_tentative_by_default};
use twostep_engine::node::units;
use twostep_engine::quorum::FaultModel;
use twostep_net::packet::{DATAGRAM_BYTES, DATAGRAM_BYTES_MAX};
use twostep_net::{Carrier, Transport};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Fast Byzantine Paxos: 5f+1 nodes tolerate f Byzantine (arbitrarily faulty) nodes
    Fab,
    /// 5f−1 nodes tolerate f Byzantine nodes. Clients sign their requests
    Lean,
    /// Paxos: 2f+1 nodes tolerate f crashes but no Byzantine node, like Raft
    Crash,
}

impl From<Mode> for FaultModel {
    fn from(mode: Mode) -> FaultModel {
        match mode {
            Mode::Fab => FaultModel::Fab,
            Mode::Lean => FaultModel::Lean,
            Mode::Crash => FaultModel::Crash,
        }
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct TentativeFlag {
    /// Execute requests speculatively before they are decided, if the state machine can roll back.
    /// Clients then get replies after three message delays instead of four. It does not apply in
    /// mode crash, or while round trips between nodes take less than 0.5 ms [default: on if f = 1]
    #[arg(long, value_name = "on|off", num_args = 0..=1, require_equals = true, default_missing_value = "on", value_parser = BoolishValueParser::new())]
    tentative: Option<bool>,
}

impl TentativeFlag {
    pub fn is_given(self) -> bool {
        self.tentative.is_some()
    }

    /// Whether a new cluster executes tentatively.
    pub fn checked(self, model: FaultModel, f: usize) -> Result<bool> {
        let tentative = self
            .tentative
            .unwrap_or_else(|| is_tentative_by_default(model, f));
        check_tentative(tentative, model).map_err(|what| anyhow!("--{what}"))?;
        Ok(tentative)
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct LearnersFlag {
    /// How many nodes execute requests. Modes fab and lean allow 3f+1 or 2f+1. Use 2f+1 if
    /// execution is expensive, but Byzantine nodes can then delay replies
    /// [default: 3f+1, in mode crash 2f+1]
    #[arg(long, value_name = "N")]
    learners: Option<usize>,
}

impl LearnersFlag {
    /// The checked number for this cluster.
    pub fn number(self, model: FaultModel, f: usize) -> Result<usize> {
        let (default, least) = (model.learners(f), model.learners_min(f));
        match self.learners {
            None => Ok(default),
            Some(learners) if learners == default || learners == least => Ok(learners),
            Some(learners) if default == least => {
                bail!("--learners {learners}: mode {model} with f = {f} needs {default}")
            }
            Some(learners) => {
                bail!("--learners {learners}: mode {model} with f = {f} needs {default} or {least}")
            }
        }
    }

    pub fn is_given(self) -> bool {
        self.learners.is_some()
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct CarrierFlags {
    /// The transport for all nodes and clients. It is stored in the cluster file
    #[arg(long, value_enum, default_value_t = TransportFlag::Tcp)]
    transport: TransportFlag,
    /// With `--transport udp`: maximum datagram size, excluding UDP and IP headers. Use 1472 on
    /// Ethernet, 1200 across the Internet, and up to 65000 on one machine or with jumbo frames
    /// [default: 1472 in testnet, 65000 in dev and bench]
    #[arg(long, value_name = "BYTES")]
    mtu: Option<usize>,
    /// Encrypt all connections to and between nodes. Turn it on unless you trust the network
    #[arg(long, value_enum, default_value_t = Switch::Off)]
    encryption: Switch,
}

impl CarrierFlags {
    /// The checked settings for nodes that may be on several machines.
    pub fn carrier(self) -> Result<Carrier> {
        self.carrier_or(DATAGRAM_BYTES)
    }

    /// The checked settings for nodes on this machine, where datagrams may be large.
    pub fn local_carrier(self) -> Result<Carrier> {
        self.carrier_or(DATAGRAM_BYTES_MAX)
    }

    fn carrier_or(self, mtu: usize) -> Result<Carrier> {
        let carrier = Carrier {
            transport: match self.transport {
                TransportFlag::Tcp => Transport::Tcp,
                TransportFlag::Udp => Transport::Udp,
            },
            mtu: self.mtu.unwrap_or(mtu),
            encryption: self.encryption == Switch::On,
        };
        carrier.check().map_err(|what| anyhow!("--{what}"))?;
        if carrier.transport == Transport::Tcp
            && let Some(mtu) = self.mtu
        {
            bail!("--mtu {mtu}: only with --transport udp");
        }
        Ok(carrier)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TransportFlag {
    /// The best choice on most networks
    Tcp,
    /// For heavy loads on lossy networks: a lost packet does not delay later ones. Linux only
    Udp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    Off,
    On,
}

/// Reads `500ms`, `1.5s`, `1h30m`. A bare number counts seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let time = units::time(text, Duration::from_secs(1))?;
    let fits = time <= Duration::from_hours(366 * 24);
    fits.then_some(time)
        .ok_or_else(|| format!("\"{text}\" is longer than a year"))
}

/// A value of `snapshot_every_bytes`.
pub fn snapshot_bytes(text: &str) -> Result<u64, String> {
    match text {
        "auto" => Ok(Limits::BY_STATE),
        _ => units::size(text).map_err(|why| format!("{why}; or auto")),
    }
}

pub fn token(path: &str) -> Result<twostep_engine::__private::BearerToken, String> {
    twostep_engine::__private::BearerToken::read(path.as_ref()).map_err(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_have_the_default_number_of_learners_or_fewer() {
        let number = |learners, model| {
            let number = LearnersFlag { learners }.number(model, 1);
            number.map_err(|error| error.to_string())
        };
        assert_eq!(number(None, FaultModel::Lean), Ok(4));
        assert_eq!(number(Some(3), FaultModel::Fab), Ok(3));
        let wrong = "--learners 2: mode lean with f = 1 needs 4 or 3".to_owned();
        assert_eq!(number(Some(2), FaultModel::Lean), Err(wrong));
        let wrong = "--learners 4: mode crash with f = 1 needs 3".to_owned();
        assert_eq!(number(Some(4), FaultModel::Crash), Err(wrong));
    }

    #[test]
    fn times_have_units() {
        assert_eq!(duration("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(duration("7"), Ok(Duration::from_secs(7)));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_mins(90)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        for wrong in ["", "s", "1x", "-1s", "99999999999999999999s"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert!(
            duration("99999999999m")
                .unwrap_err()
                .contains("longer than a year")
        );
    }
}
