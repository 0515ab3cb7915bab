//! The flags that a cluster file records. They shape a new cluster, and must match an existing one.

use anyhow::{Result, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use twostep_engine::configuration::Admission;
use twostep_engine::node::ClusterFile;
use twostep_net::Transport;

use crate::lab::drivers::Drivers;

type Recorded = fn(&ClusterFile) -> String;

/// Each flag, and its value for an existing cluster.
const FLAGS: [(&str, Recorded); 7] = [
    ("mode", |file| file.configuration.model().to_string()),
    ("f", |file| file.configuration.f().to_string()),
    ("learners", |file| {
        file.configuration.learners().len().to_string()
    }),
    ("tentative", |file| on_or_off(file.tentative)),
    ("transport", transport),
    ("mtu", |file| match file.carrier.transport {
        Transport::Tcp => "none".to_owned(),
        Transport::Udp => file.carrier.mtu.to_string(),
    }),
    ("encryption", |file| on_or_off(file.carrier.encryption)),
];

/// The values that the user has given, in the order of [`FLAGS`]. It defines no flag: it reads those
/// of `LocalClusterFlags`, which cannot tell a default from a choice.
pub struct Shape([Option<String>; FLAGS.len()]);

impl Shape {
    /// The flags for `testnet`.
    pub fn flags(&self) -> impl Iterator<Item = String> {
        let all = FLAGS.iter().zip(&self.0);
        all.filter_map(|((flag, _), given)| Some(format!("--{flag}={}", given.as_ref()?)))
    }

    /// Fails if a flag contradicts the cluster.
    pub fn check(&self, cluster: &ClusterFile) -> Result<()> {
        for ((flag, recorded), given) in FLAGS.iter().zip(&self.0) {
            let (Some(given), recorded) = (given, recorded(cluster)) else {
                continue;
            };
            ensure!(
                *given == recorded,
                "--{flag} {given}: the cluster in this directory has {flag} = {recorded}; leave the flag out to continue with it, or choose another --dir"
            );
        }
        Ok(())
    }
}

impl Args for Shape {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl FromArgMatches for Shape {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Shape, clap::Error> {
        Ok(Shape(FLAGS.map(|(flag, _)| given(matches, flag))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// What runs, for the server's first lines.
pub fn in_words(cluster: &ClusterFile, drivers: &Drivers) -> String {
    let configuration = &cluster.configuration;
    let requests = match configuration.admission() {
        Admission::Mac => "requests carry MACs",
        Admission::Signed => "requests are signed",
        Admission::Link => "only links carry MACs",
    };
    format!(
        "nodes:  {} in mode {}, f = {}; {requests}\nlinks:  transport {}, driver {}",
        configuration.nodes().len(),
        configuration.model(),
        configuration.f(),
        transport(cluster),
        drivers.in_words()
    )
}

/// Numbers and switches have several spellings, so this returns the one that [`FLAGS`] uses.
fn given(matches: &ArgMatches, flag: &str) -> Option<String> {
    if matches.value_source(flag) != Some(ValueSource::CommandLine) {
        return None;
    }
    if let Ok(number) = matches.try_get_one::<usize>(flag) {
        return number.map(usize::to_string);
    }
    if let Ok(switch) = matches.try_get_one::<bool>(flag) {
        return switch.copied().map(on_or_off);
    }
    Some(matches.get_raw(flag)?.next()?.display().to_string())
}

fn transport(cluster: &ClusterFile) -> String {
    match cluster.carrier.transport {
        Transport::Tcp => "tcp".to_owned(),
        Transport::Udp => "udp".to_owned(),
    }
}

fn on_or_off(switch: bool) -> String {
    if switch { "on" } else { "off" }.to_owned()
}
