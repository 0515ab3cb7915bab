//! The values of tunables: how each type is read from text and shown.

use std::fmt::{self, Display};
use std::net::SocketAddr;

use rustix::thread::{CpuSet, sched_getaffinity};
use twostep_net::{Address, DriverChoice};

use crate::disk::faults::DiskFaults;

/// Numbers of cores are below this, so that a short flag cannot make a long list.
const CORES_MAX: usize = 1024;

/// The state machines of the `twostep` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateMachineKind {
    /// The key-value store.
    KeyValue,
    /// An application in another process, which speaks ABCI 2.0.
    Abci,
    /// Does nothing, and answers with an empty reply.
    Null,
}

/// Where the key-value store keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateForm {
    /// In memory.
    Memory,
    /// In a database in the node's folder.
    Disk,
}

/// What a node still knows after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Everything that it has sent.
    Sync,
    /// Nothing.
    Memory,
}

/// The cores that loops are pinned to, in the order of the loops. Further loops start again with
/// the first core.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cores {
    cores: Vec<usize>,
    is_auto: bool,
}

impl Cores {
    /// The cores that this thread may use. A CPU quota for fewer cores shows that others use them,
    /// too, and would choose the same ones. Then it has none.
    fn auto() -> Cores {
        let allowed = sched_getaffinity(None).unwrap_or_else(|_| CpuSet::new());
        let mut cores: Vec<usize> = (0..CpuSet::MAX_CPU)
            .filter(|core| allowed.is_set(*core))
            .collect();
        if std::thread::available_parallelism().map_or(0, usize::from) < cores.len() {
            cores.clear();
        }
        Cores {
            cores,
            is_auto: true,
        }
    }

    /// The core of the loop with this number. `None` if loops are not pinned.
    pub fn of(&self, number: usize) -> Option<usize> {
        self.cores
            .get(number.checked_rem(self.cores.len())?)
            .copied()
    }

    pub(super) fn is_auto(&self) -> bool {
        self.is_auto
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [usize] {
        &mut self.cores
    }
}

/// Faults that the journal's disk has when the node starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartFaults(pub DiskFaults);

/// A value that can be read from text and shown as text.
pub(crate) trait Setting: Sized {
    fn read(text: &str) -> Result<Self, String>;
    fn show(&self) -> String;
}

macro_rules! plain_settings {
    ($($type:ty: $expected:literal;)*) => {
        $(impl Setting for $type {
            fn read(text: &str) -> Result<Self, String> {
                text.parse().map_err(|_| format!("expected {}, found \"{text}\"", $expected))
            }
            fn show(&self) -> String {
                self.to_string()
            }
        })*
    };
}

plain_settings! {
    u64: "a whole number";
    i64: "a whole number";
    usize: "a whole number";
    bool: "true or false";
    String: "text";
    SocketAddr: "an address such as 127.0.0.1:27100";
    Address: "an address such as 10.0.0.7:27100 or node-2.example:27100";
    DriverChoice: "auto, mio or uring";
}

/// Gives each variant of an enum its word.
/// A number of lanes, or `auto`.
pub(crate) struct Lanes(pub usize);

impl Lanes {
    pub const AUTO: usize = usize::MAX;
}

impl Setting for Lanes {
    fn read(text: &str) -> Result<Self, String> {
        let number = if text == "auto" {
            Ok(Lanes::AUTO)
        } else {
            text.parse()
        };
        number
            .map(Lanes)
            .map_err(|_| format!("expected a whole number or `auto`, found \"{text}\""))
    }

    fn show(&self) -> String {
        match self.0 {
            Lanes::AUTO => "auto".to_owned(),
            number => number.to_string(),
        }
    }
}

macro_rules! word_settings {
    ($($type:ident: $($word:literal = $variant:ident),*;)*) => {
        $(impl Setting for $type {
            fn read(text: &str) -> Result<Self, String> {
                match text {
                    $($word => Ok($type::$variant),)*
                    _ => Err(format!("expected {}, found \"{text}\"", [$($word),*].join(" or "))),
                }
            }
            fn show(&self) -> String {
                self.to_string()
            }
        }

        impl Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $($type::$variant => $word,)*
                })
            }
        })*
    };
}

word_settings! {
    StateMachineKind: "key-value" = KeyValue, "abci" = Abci, "null" = Null;
    StateForm: "memory" = Memory, "disk" = Disk;
    Durability: "sync" = Sync, "memory" = Memory;
}

impl<T: Setting> Setting for Option<T> {
    fn read(text: &str) -> Result<Self, String> {
        T::read(text).map(Some)
    }
    fn show(&self) -> String {
        self.as_ref().map_or(String::new(), Setting::show)
    }
}

impl Setting for Cores {
    fn read(text: &str) -> Result<Self, String> {
        if text.trim() == "auto" {
            return Ok(Cores::auto());
        }
        let number = |text: &str| {
            let core = text.trim().parse().ok()?;
            (core < CORES_MAX).then_some(core)
        };
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then_some(first..=last)
        };
        let ranges: Option<Vec<_>> = text.split(',').map(range).collect();
        let ranges = ranges.ok_or_else(|| {
            format!("expected cores such as 2 or 0,4-7, or `auto`, found \"{text}\"")
        })?;
        Ok(Cores {
            cores: ranges.into_iter().flatten().collect(),
            is_auto: false,
        })
    }
    fn show(&self) -> String {
        if self.is_auto {
            return "auto".to_owned();
        }
        let cores: Vec<String> = self.cores.iter().map(usize::to_string).collect();
        cores.join(",")
    }
}

impl Setting for StartFaults {
    fn read(text: &str) -> Result<Self, String> {
        let mut faults = DiskFaults::default();
        let names = text.split(',').map(str::trim);
        for name in names.filter(|name| !name.is_empty()) {
            let mut switches = DiskFaults::SWITCHES.iter();
            let Some((_, switch)) = switches.find(|(known, _)| *known == name) else {
                let known = DiskFaults::SWITCHES.map(|(known, _)| known).join(", ");
                return Err(format!("expected some of {known}, found \"{name}\""));
            };
            *switch(&mut faults) = true;
        }
        Ok(StartFaults(faults))
    }
    fn show(&self) -> String {
        let mut faults = self.0;
        let set = DiskFaults::SWITCHES
            .iter()
            .filter(|(_, switch)| *switch(&mut faults));
        let names: Vec<&str> = set.map(|(name, _)| *name).collect();
        names.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_takes_the_allowed_cores_and_is_saved_as_auto() {
        let core = rustix::thread::sched_getcpu();
        let confined = std::thread::spawn(move || {
            twostep_net::pin(core).unwrap();
            Cores::read("auto").unwrap()
        });
        let cores = confined.join().unwrap();
        assert_eq!([cores.of(0), cores.of(1)], [Some(core); 2]);
        assert_eq!(cores.show(), "auto");
    }

    #[test]
    fn cores_are_numbers_and_ranges() {
        let cores = Cores::read("2, 4-6").unwrap();
        assert_eq!(cores.show(), "2,4,5,6");
        assert_eq!(Cores::read(&cores.show()), Ok(cores.clone()));
        let of = |number| cores.of(number);
        assert_eq!([of(0), of(3), of(4)], [Some(2), Some(6), Some(2)]);
        assert_eq!(Cores::default().of(0), None);
        for bad in ["", "x", "3-2", "1,", "0-4000000000", "-1"] {
            let why = Cores::read(bad).unwrap_err();
            assert!(why.starts_with("expected cores such as"), "{bad}: {why}");
        }
    }
}
