//! Why the learners have refused a change of protocol version 5, in words.

use anyhow::Error;
use twostep_engine::__private::members::{MEMBERS_MAX, NAME_RULE, REKEY_PERIOD, REKEYS_MAX};
use twostep_engine::__private::quotas::ClusterRefusal;
use twostep_engine::client::{AdminError, Client};
use twostep_engine::message::admin::ChangeRefused;

use crate::exit::{Failure, Status};

/// `signatures`: how many the refused change had.
pub fn refusal_as_error(client: &Client, refusal: ClusterRefusal, signatures: usize) -> Error {
    let needed = client.configuration().admins().needed;
    let as_released = |why| Error::from(AdminError::Refused(why));
    let why = match refusal {
        ClusterRefusal::TooFewSignatures if signatures < needed => {
            return as_released(ChangeRefused::Signatures {
                needed: needed as u64,
            });
        }
        ClusterRefusal::TooFewSignatures => return as_released(ChangeRefused::BadSignature),
        ClusterRefusal::Malformed => return as_released(ChangeRefused::Malformed),
        ClusterRefusal::NotAdmin => return as_released(ChangeRefused::NotAdmin),
        ClusterRefusal::Number { next } => return as_released(ChangeRefused::Number { next }),
        ClusterRefusal::Full { max } => return as_released(ChangeRefused::Full { max }),
        ClusterRefusal::UnknownClient => return as_released(ChangeRefused::UnknownClient),
        ClusterRefusal::TooOften => {
            let seconds = REKEY_PERIOD.as_secs();
            let why = format!(
                "nothing changed: a member alone can try to replace keys {REKEYS_MAX} times in {seconds} seconds; try again"
            );
            return Failure(Status::Busy, why).into();
        }
        ClusterRefusal::Learner => {
            "a learner of an ABCI chain must stay able to order blocks, so it can neither have a quota nor be read-only"
        }
        ClusterRefusal::Expired => {
            "the change has expired; make it again. If it is new, compare this machine's clock \
             with the agreed time"
        }
        ClusterRefusal::BadName => NAME_RULE,
        ClusterRefusal::NameTaken => {
            "another member has this name, or another client of the member has this label; case does not count"
        }
        ClusterRefusal::TooManyMembers => &format!("a cluster can have {MEMBERS_MAX} members"),
        ClusterRefusal::UnknownMember => {
            "the cluster has no such member, or is expelling it; `twostep cluster show` lists all"
        }
        ClusterRefusal::UnknownNode => {
            "the cluster has no such node; `twostep cluster show` lists all"
        }
        ClusterRefusal::NodeOrAdmin => {
            "this client is an admin or a node. Replace its keys with `twostep cluster admins` or `twostep cluster rekey`"
        }
        ClusterRefusal::KeysTaken => {
            "a client, an admin or a node has or had these keys; make new ones with `twostep keygen`"
        }
        ClusterRefusal::KeysUnproved => {
            "the keys were not made for this client of this cluster; make them with `twostep keygen DIR --cluster FILE --for CLIENT`"
        }
        ClusterRefusal::NotOwner => {
            "this admin's member does not own the client, so the change needs the signatures; pass --out"
        }
        ClusterRefusal::HalfFull => {
            "the list of clients is half full, so the change needs the signatures; pass --out"
        }
        ClusterRefusal::StillServes => {
            "the member would keep a node or an admin; make the change again"
        }
        ClusterRefusal::EpochWaits => {
            "another membership change is in progress. Make yours again when that one has begun, \
             or cancel it with `twostep cluster withdraw`"
        }
        ClusterRefusal::BadEpoch => {
            "the next epoch does not fit the current one, or names keys that were replaced; make \
             the change again"
        }
        ClusterRefusal::ExternalMachine => {
            "compression is not available with an external state machine, such as an ABCI application"
        }
        ClusterRefusal::Withheld => "this client may not read the order",
    };
    refused(why).into()
}

pub fn refused(why: &str) -> Failure {
    Failure(Status::Refused, format!("nothing changed: {why}"))
}
