//! How clients prove that a request is theirs.

use serde::{Deserialize, Serialize};

use crate::quorum::FaultModel;

/// How clients prove that a request is theirs (protocol.md section 5.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Admission {
    /// One 16-byte tag for each acceptor and proposer. Signatures are accepted, too. The default.
    #[default]
    Mac,
    /// An Ed25519 signature on every bundle.
    Signed,
    /// Nothing: the links authenticate clients. Mode `crash` only.
    Link,
}

impl Admission {
    /// The cheapest one that a fault model allows.
    pub fn cheapest(model: FaultModel) -> Admission {
        match model {
            FaultModel::Fab => Admission::Mac,
            FaultModel::Lean => Admission::Signed,
            FaultModel::Crash => Admission::Link,
        }
    }

    pub(super) fn check(self, model: FaultModel) -> Result<(), &'static str> {
        if self == Admission::Link && model != FaultModel::Crash {
            Err(
                "admission \"link\" lets the leader invent requests of clients: only mode crash allows it",
            )
        } else if self != Admission::Signed && model == FaultModel::Lean {
            Err(
                "mode lean needs admission \"signed\": with four nodes, tags cannot show who made a request",
            )
        } else {
            Ok(())
        }
    }
}
