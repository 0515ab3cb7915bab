//! The settings that the learners keep from protocol version 5 on. A change of them ends no epoch.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, bail};
use serde_json::Value;
use twostep_engine::__private::quotas::{
    AgreedSettings, ClusterAnswer, ClusterRequest, Edit, call_cluster,
};
use twostep_engine::__private::retention::Retention;
use twostep_engine::client::Session;
use twostep_engine::node::units;

use super::repair_rate::RepairRate;
use crate::founding::COMPRESSION_WARNING;

pub const REPAIR_RATE: &str = "repair_rate";
pub const COMPRESSION: &str = "compression";
pub const OPERATION_LIMIT: &str = "operation_bytes_max";

/// One setting with its value. Its text is `KEY = VALUE`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Agreed {
    RepairRate(RepairRate),
    Compression(bool),
    OperationLimit(OperationLimit),
}

impl Agreed {
    /// The cluster must have protocol version 5 or later.
    pub async fn ask(session: &Session) -> Result<[Agreed; 3]> {
        match call_cluster(session, &ClusterRequest::ShowSettings).await? {
            ClusterAnswer::Settings(settings) => Ok(Agreed::all_of(settings)),
            other => bail!("the cluster answered {other:?} in place of its settings"),
        }
    }

    pub fn defaults() -> [Agreed; 3] {
        Agreed::all_of(AgreedSettings::default())
    }

    fn all_of(settings: AgreedSettings) -> [Agreed; 3] {
        [
            Agreed::RepairRate(RepairRate(settings.repair_bytes_per_s)),
            Agreed::Compression(settings.has_compression),
            Agreed::OperationLimit(OperationLimit(settings.operation_bytes_max)),
        ]
    }

    pub fn set_by(edit: &Edit) -> Option<Agreed> {
        match *edit {
            Edit::SetRepairRate { bytes_per_s } => {
                Some(Agreed::RepairRate(RepairRate(bytes_per_s)))
            }
            Edit::SetCompression { is_on } => Some(Agreed::Compression(is_on)),
            Edit::SetOperationLimit { bytes } => {
                Some(Agreed::OperationLimit(OperationLimit(bytes)))
            }
            _ => None,
        }
    }

    pub fn edit(self) -> Edit {
        match self {
            Agreed::RepairRate(RepairRate(bytes_per_s)) => Edit::SetRepairRate { bytes_per_s },
            Agreed::Compression(is_on) => Edit::SetCompression { is_on },
            Agreed::OperationLimit(OperationLimit(bytes)) => Edit::SetOperationLimit { bytes },
        }
    }

    pub fn key(self) -> &'static str {
        match self {
            Agreed::RepairRate(_) => REPAIR_RATE,
            Agreed::Compression(_) => COMPRESSION,
            Agreed::OperationLimit(_) => OPERATION_LIMIT,
        }
    }

    pub fn json_value(self) -> Value {
        match self {
            Agreed::RepairRate(RepairRate(bytes))
            | Agreed::OperationLimit(OperationLimit(bytes)) => bytes.into(),
            Agreed::Compression(is_on) => is_on.into(),
        }
    }

    /// Tells an admin what the setting does, before the admin signs it.
    pub fn explain(self) {
        print_notice!("  {self}");
        match self {
            Agreed::Compression(true) => {
                print_notice!("  WARNING: {COMPRESSION_WARNING}. Upgrade them first");
            }
            Agreed::Compression(false) => {
                print_notice!("  batches that are compressed already stay compressed");
            }
            Agreed::OperationLimit(OperationLimit(Some(_))) => print_notice!(
                "  the cluster refuses each longer operation, with its key and headers counted"
            ),
            Agreed::OperationLimit(_) | Agreed::RepairRate(_) => {}
        }
    }
}

impl fmt::Display for Agreed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = ", self.key())?;
        match self {
            Agreed::RepairRate(rate) => rate.fmt(f),
            Agreed::Compression(is_on) => f.write_str(if *is_on { "on" } else { "off" }),
            Agreed::OperationLimit(OperationLimit(Some(bytes))) => Retention::Bytes(*bytes).fmt(f),
            Agreed::OperationLimit(OperationLimit(None)) => f.write_str("none"),
        }
    }
}

/// In bytes. Its text is a size, or `none`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct OperationLimit(Option<u64>);

impl FromStr for OperationLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<OperationLimit, String> {
        match units::size(text) {
            _ if text == "none" => Ok(OperationLimit(None)),
            Ok(0) => Err("this limit would allow nothing; use `none` to remove the limit".into()),
            Ok(bytes) => Ok(OperationLimit(Some(bytes))),
            Err(_) => Err(format!(
                "expected a size such as 64KiB or 1MB, or `none`, found {text:?}"
            )),
        }
    }
}
