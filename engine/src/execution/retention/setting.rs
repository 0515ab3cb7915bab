//! What admins decide about the stored order, and how they sign that.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Scope, Signable, Signature, Signed};
use twostep_protocol::__private::Rule;

use crate::configuration::Configuration;
use crate::types::{ClientId, Party};

/// Begins the nonce of a cluster that only orders. The cluster's id must cover this choice, and clients
/// of earlier releases refuse a cluster file with a new key.
const ORDER_MARK: [u8; 8] = *b"order:7d";
const SECONDS: [(&str, u64); 4] = [("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)];
const BYTES: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

/// How long an operation stays readable. Its text is `forever`, a time such as `7d`, a size such as `500GiB`,
/// or both, as in `7d,500GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    Forever,
    Seconds(u64),
    /// Until later operations count this much.
    Bytes(u64),
    /// Until either limit is passed. Programs of release 0.4.0 cannot read this variant, so answers and
    /// snapshots split it.
    Both {
        seconds: u64,
        bytes: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSetting {
    pub retention: Retention,
    /// How much the cluster keeps beyond its retention for a named consumer. Bytes.
    pub consumer_hold: u64,
}

impl RetentionSetting {
    /// That of a cluster that was made with `--order`.
    pub const USUAL: RetentionSetting = RetentionSetting {
        retention: Retention::Seconds(7 * 86_400),
        consumer_hold: 4 << 30,
    };

    pub fn is_valid(self) -> bool {
        self.retention.seconds() != Some(0) && self.retention.bytes() != Some(0)
    }

    /// Whether some operation could go earlier than under the setting `before`.
    pub fn may_shorten(self, before: Option<RetentionSetting>) -> bool {
        let Some(before) = before else {
            return self.retention != Retention::Forever;
        };
        let is_less = |limit: fn(Retention) -> Option<u64>| {
            let before = limit(before.retention);
            limit(self.retention).is_some_and(|new| before.is_none_or(|before| new < before))
        };
        is_less(Retention::seconds)
            || is_less(Retention::bytes)
            || self.retention != Retention::Forever && self.consumer_hold < before.consumer_hold
    }
}

/// Turns a random nonce into that of a cluster which only orders, and begins with the usual setting.
pub fn nonce_for_order(mut nonce: [u8; 16]) -> [u8; 16] {
    nonce[..ORDER_MARK.len()].copy_from_slice(&ORDER_MARK);
    nonce
}

pub fn only_orders(cluster: &Configuration) -> bool {
    cluster.nonce().starts_with(&ORDER_MARK) && Rule::AgreedRetention.holds_in(cluster.version())
}

impl Retention {
    pub fn of(seconds: Option<u64>, bytes: Option<u64>) -> Retention {
        match (seconds, bytes) {
            (None, None) => Retention::Forever,
            (Some(seconds), None) => Retention::Seconds(seconds),
            (None, Some(bytes)) => Retention::Bytes(bytes),
            (Some(seconds), Some(bytes)) => Retention::Both { seconds, bytes },
        }
    }

    pub fn seconds(self) -> Option<u64> {
        match self {
            Retention::Seconds(seconds) | Retention::Both { seconds, .. } => Some(seconds),
            Retention::Forever | Retention::Bytes(_) => None,
        }
    }

    pub fn bytes(self) -> Option<u64> {
        match self {
            Retention::Bytes(bytes) | Retention::Both { bytes, .. } => Some(bytes),
            Retention::Forever | Retention::Seconds(_) => None,
        }
    }

    pub fn age(self) -> Option<Duration> {
        self.seconds().map(Duration::from_secs)
    }

    /// For people, who might take `6m` for months: `6 minutes`, or `7 days or 500GiB`.
    pub fn in_words(self) -> String {
        let age = self.seconds().map(|seconds| {
            let mut units = SECONDS.iter().zip(["day", "hour", "minute", "second"]);
            let exact = units.find(|((_, unit), _)| seconds.is_multiple_of(*unit));
            let ((_, unit), name) = exact.expect("the last unit is 1");
            let plural = if seconds == *unit { "" } else { "s" };
            format!("{} {name}{plural}", seconds / unit)
        });
        match (age, self.bytes().map(Retention::Bytes)) {
            (Some(age), Some(size)) => format!("{age} or {size}, whichever is reached first"),
            (Some(age), None) => age,
            (None, _) => self.to_string(),
        }
    }

    /// Whether a cluster of this protocol version can have it.
    pub fn is_known_in(self, version: u32) -> bool {
        !matches!(self, Retention::Both { .. }) || Rule::AgeAndSize.holds_in(version)
    }

    /// If it has both limits, leaves only the age, and returns the size.
    pub(super) fn take_size(&mut self) -> Option<u64> {
        let Retention::Both { seconds, bytes } = *self else {
            return None;
        };
        *self = Retention::Seconds(seconds);
        Some(bytes)
    }

    /// Undoes [`take_size`](Self::take_size).
    pub(super) fn add_size(&mut self, taken: Option<u64>) {
        *self = Retention::of(self.seconds(), taken.or(self.bytes()));
    }

    fn parse_limit(text: &str) -> Result<Retention, String> {
        let wrong = |cause: &str| {
            format!(
                "{text:?} {cause}; expected a time such as 7d, a size such as 500GiB, or forever"
            )
        };
        let unknown = || wrong("is not a number with a known unit");
        let retention = if text == "forever" {
            Retention::Forever
        } else if text.ends_with(['B', 'b']) {
            Retention::Bytes(parse_size::parse_size(text).map_err(|_| unknown())?)
        } else if text.contains('M') {
            return Err(wrong("could mean minutes, months or megabytes"));
        } else {
            let time = humantime::parse_duration(text).map_err(|_| unknown())?;
            if time.subsec_nanos() > 0 {
                return Err(wrong("is not a whole number of seconds"));
            }
            Retention::Seconds(time.as_secs())
        };
        match retention {
            Retention::Seconds(0) | Retention::Bytes(0) => Err(wrong("would keep nothing")),
            retention => Ok(retention),
        }
    }
}

impl FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Retention, String> {
        // `1,000MB` and `1,5GB` are single numbers.
        let is_pair = |(first, _): &(&str, &str)| first.trim_end().ends_with(char::is_alphabetic);
        let Some((first, second)) = text.split_once(',').filter(is_pair) else {
            return Retention::parse_limit(text);
        };
        let first = Retention::parse_limit(first.trim())?;
        match (first, Retention::parse_limit(second.trim())?) {
            (Retention::Seconds(seconds), Retention::Bytes(bytes))
            | (Retention::Bytes(bytes), Retention::Seconds(seconds)) => {
                Ok(Retention::Both { seconds, bytes })
            }
            _ => Err(format!(
                "{text:?} is not one time and one size, such as 7d,500GiB"
            )),
        }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, units) = match *self {
            Retention::Forever => return f.write_str("forever"),
            Retention::Both { seconds, bytes } => {
                let age = Retention::Seconds(seconds);
                return write!(f, "{age},{}", Retention::Bytes(bytes));
            }
            Retention::Seconds(seconds) => (seconds, &SECONDS[..]),
            Retention::Bytes(bytes) => (bytes, &BYTES[..]),
        };
        let exact = units.iter().find(|(_, unit)| number.is_multiple_of(*unit));
        let (name, unit) = exact.expect("the last unit is 1");
        write!(f, "{}{name}", number / unit)
    }
}

/// What admins sign. A number counts once, so a late or concurrent change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionChange {
    /// One more than the changes of the setting so far.
    pub number: u64,
    pub setting: RetentionSetting,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminSignature {
    pub admin: [u8; 16],
    pub signature: Vec<u8>,
}

impl Signable for RetentionChange {
    const CONTEXT: Context = Context::Change;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // No change of the clients has the number 0, and a skipped block has another tag.
        out.extend_from_slice(&0_u64.to_le_bytes());
        out.push(b'r');
        postcard::to_extend(self, out).expect("memory takes any change");
    }
}

impl RetentionChange {
    /// `scope` is the one that all epochs share.
    pub fn sign(self, scope: &Scope, admin: &Identity) -> AdminSignature {
        AdminSignature::new(self, scope, admin)
    }

    /// Whether enough admins of this epoch have signed it.
    pub fn is_signed(self, signatures: &[AdminSignature], now: &Configuration) -> bool {
        AdminSignature::enough_signers(signatures, &self, now).is_some()
    }
}

impl AdminSignature {
    /// `scope` is the one that all epochs share.
    pub fn new(change: impl Signable, scope: &Scope, admin: &Identity) -> AdminSignature {
        let client = admin.public().client_id();
        let signed = admin.signing().sign(scope, Party::Client(client), change);
        AdminSignature {
            admin: client.0,
            signature: signed.signed().signature.0.to_vec(),
        }
    }

    /// The admins of this epoch that have signed the change. None if they are too few.
    pub(crate) fn enough_signers(
        signatures: &[AdminSignature],
        change: &(impl Signable + Clone),
        now: &Configuration,
    ) -> Option<Vec<ClientId>> {
        let scope = now.shared_scope();
        let verified = |one: &AdminSignature| {
            let admin = ClientId(one.admin);
            let signed = Signed {
                signer: Party::Client(admin),
                content: change.clone(),
                signature: Signature(one.signature[..].try_into().ok()?),
            };
            let is_valid = signed.check(&scope, &now.admins().get(admin)?.sign).is_ok();
            is_valid.then_some(admin)
        };
        let checked = signatures.iter().take(usize::from(u8::MAX));
        let signers = std::collections::BTreeSet::from_iter(checked.filter_map(verified));
        (signers.len() >= now.admins().needed.max(1)).then(|| Vec::from_iter(signers))
    }
}
