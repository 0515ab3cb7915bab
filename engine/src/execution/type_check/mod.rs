//! Finds types that postcard writes but cannot read, before any data depends on them.
//!
//! The first state of an application is empty, and shows none of the types inside it. So `samples` makes
//! values through a type's own `Deserialize`, and `omissions` looks at what its `Serialize` does with them.
//! A type that accepts no sample passes: for such types, each snapshot is read back.

mod omissions;
mod samples;
#[cfg(test)]
mod tests;

use std::any::type_name;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::omissions::Omissions;
use self::samples::Samples;

/// How many values of a type are tried.
const SAMPLES: u64 = 2000;

/// Why a sample was not made, or not written.
#[derive(Debug, thiserror::Error)]
enum Stop {
    /// The type has its own demands, which says nothing about the encoding.
    #[error("the type refuses this sample")]
    Refused,
    #[error("{0}")]
    Unreadable(String),
}

impl serde::de::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Stop {
        Stop::Refused
    }
}

impl serde::ser::Error for Stop {
    fn custom<T: fmt::Display>(_: T) -> Stop {
        Stop::Refused
    }
}

/// The result is the same at each node.
pub(super) fn check<T: Serialize + DeserializeOwned>() -> Result<(), String> {
    let try_all = || {
        (0..SAMPLES).find_map(|seed| match try_sample::<T>(seed) {
            Err(Stop::Unreadable(why)) => Some(why),
            _ => None,
        })
    };
    // A sample may break what the type takes for granted.
    match catch_unwind(AssertUnwindSafe(try_all)) {
        Ok(Some(why)) => Err(format!(
            "`{}` could not be read back: {why}. The encoding, postcard, has no names and no optional fields; \
             remove that from the type",
            type_name::<T>()
        )),
        _ => Ok(()),
    }
}

fn try_sample<T: Serialize + DeserializeOwned>(seed: u64) -> Result<(), Stop> {
    let sample = T::deserialize(&mut Samples::new(seed, type_name::<T>()))?;
    sample.serialize(Omissions::default())?;
    let bytes = postcard::to_vec(&sample).map_err(|_| Stop::Refused)?;
    match postcard::take_from_bytes::<T>(&bytes) {
        Ok((_, [])) | Err(postcard::DeserializerError::Custom(_)) => Ok(()),
        _ => Err(Stop::Unreadable(
            "it writes other fields than it reads, as Serde's `skip_serializing` does".to_owned(),
        )),
    }
}
