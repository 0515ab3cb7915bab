//! Tells a cluster that refuses a gateway from one that is down.

use twostep_engine::types::NodeId;
use twostep_net::Refusal;

/// These reasons last until an admin or an operator acts.
const LASTING: [Refusal; 8] = [
    Refusal::UnknownParty,
    Refusal::UnknownKey,
    Refusal::Cluster,
    Refusal::WrongParty,
    Refusal::BadProof,
    Refusal::Version,
    Refusal::Encryption,
    Refusal::Mtu,
];

/// Whether more than `f` of the nodes without a link have such a reason, so that a correct one has.
/// `ConnectError::Unreachable` gives only texts. That of a refusal ends with the name of its reason.
pub fn is_refused(missing: &[(NodeId, String)], f: usize) -> bool {
    let endings = LASTING.map(|reason| format!("({reason})"));
    let lasts = |why: &str| endings.iter().any(|ending| why.ends_with(ending));
    missing.iter().filter(|(_, why)| lasts(why)).count() > f
}
