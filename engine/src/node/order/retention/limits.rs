//! The node's own retention options, and the part sizes that follow from a retention.

use std::time::Duration;

use crate::execution::retention::setting::RetentionSetting;
use crate::node::setup::tunables::NodeOptions;

/// The maximum size of a part with its own bodies file.
pub(in crate::node::order) const PART_BYTES_MAX: u64 = 64 << 20;

/// `order_bytes` and `order_age_s`. None is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node::order) struct OwnLimits {
    pub bytes: Option<u64>,
    pub age: Option<Duration>,
    has_default_bytes: bool,
}

/// The size and age at which the keeper begins a new part. Retention deletes whole parts, so each
/// part covers only a fraction of the retention.
#[derive(Clone, Copy)]
pub(in crate::node::order) struct PartLimits {
    pub bytes: u64,
    pub age: Duration,
}

impl OwnLimits {
    pub fn of(options: &NodeOptions) -> OwnLimits {
        OwnLimits {
            bytes: Some(options.order_bytes).filter(|bytes| *bytes > 0),
            age: (options.order_age_s > 0).then(|| Duration::from_secs(options.order_age_s)),
            has_default_bytes: options.order_bytes == NodeOptions::default().order_bytes,
        }
    }

    /// The limits that apply in addition to an agreed retention. That overrides `order_bytes` if the
    /// option has its default value.
    pub fn beside_agreed(self) -> Option<OwnLimits> {
        if !self.has_default_bytes {
            return Some(self);
        }
        self.age.map(|_| OwnLimits {
            bytes: None,
            ..self
        })
    }

    pub fn of_parts(self, setting: Option<RetentionSetting>) -> PartLimits {
        let share = |bytes: Option<u64>, age: Option<Duration>, parts: u32| PartLimits {
            bytes: (bytes.unwrap_or(u64::MAX) / u64::from(parts)).clamp(16 << 10, PART_BYTES_MAX),
            age: age.map_or(Duration::MAX, |age| {
                (age / parts).max(Duration::from_secs(60))
            }),
        };
        let own = setting.map_or(Some(self), |_| self.beside_agreed());
        let own = own.map(|own| share(own.bytes, own.age, 4));
        let agreed = setting.map(|it| share(it.retention.bytes(), it.retention.age(), 8));
        let larger = own
            .into_iter()
            .chain(agreed)
            .reduce(|own, agreed| PartLimits {
                bytes: own.bytes.max(agreed.bytes),
                age: own.age.max(agreed.age),
            });
        larger.expect("without a setting, the options apply")
    }
}
