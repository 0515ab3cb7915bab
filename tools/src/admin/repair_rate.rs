//! The bound on the repair of each node.

use std::fmt;
use std::str::FromStr;

use twostep_engine::__private::quotas::REPAIR_BYTES_PER_S_MIN;
use twostep_engine::__private::retention::Retention;
use twostep_engine::node::units;

/// In bytes per second. Its text is a size with an optional `/s`, or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairRate(pub Option<u64>);

impl FromStr for RepairRate {
    type Err = String;

    fn from_str(text: &str) -> Result<RepairRate, String> {
        match units::size(text.strip_suffix("/s").unwrap_or(text)) {
            _ if text == "none" => Ok(RepairRate(None)),
            Ok(bytes @ REPAIR_BYTES_PER_S_MIN..) => Ok(RepairRate(Some(bytes))),
            Ok(_) => Err(format!(
                "the lowest rate is {}; use `none` to remove the bound",
                RepairRate(Some(REPAIR_BYTES_PER_S_MIN))
            )),
            Err(_) => Err(format!(
                "expected bytes per second, such as 50MB, or `none`, found {text:?}"
            )),
        }
    }
}

impl fmt::Display for RepairRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => write!(f, "{}/s", Retention::Bytes(bytes)),
            None => f.write_str("none"),
        }
    }
}
