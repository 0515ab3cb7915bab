//! The protocol version and the application's release of an epoch (protocol.md section 9).

use thiserror::Error;

/// The newest protocol version that this program speaks. It speaks all earlier ones, too.
pub const PROTOCOL_VERSION: u32 = 2;
/// The version of a cluster whose definition names none.
pub const FIRST_VERSION: u32 = 1;
/// From this version on, a bundle may name the least time at which it runs, and admins may set the
/// agreed time back.
pub const DATED_VERSION: u32 = 2;

/// An epoch needs a newer program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the cluster needs {what} {needed}, and this program speaks at most {what} {spoken}; \
     start this node with a newer program"
)]
pub struct Outdated {
    what: &'static str,
    needed: u32,
    spoken: u32,
}

impl Outdated {
    /// Checks that this program speaks `version` and `release`. Its state machine has `own_release`.
    pub fn check(version: u32, release: u32, own_release: u32) -> Result<(), Outdated> {
        for (what, needed, spoken) in [
            ("protocol version", version, PROTOCOL_VERSION),
            ("release", release, own_release),
        ] {
            if needed > spoken {
                return Err(Outdated {
                    what,
                    needed,
                    spoken,
                });
            }
        }
        Ok(())
    }
}
