//! The reasons for which a machine refuses messages.

use thiserror::Error;

use crate::message::batch::Malformed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("malformed: {0}")]
    Malformed(#[from] Malformed),
    #[error("the sender does not hold the role for this message")]
    Role,
    #[error("the sender does not lead this regency")]
    NotLeader,
    #[error("the node has promised a higher regency")]
    OldRegency,
    #[error("the node does not hold the plan of this regency")]
    NoPlan,
    #[error("the decree is outside the window")]
    OutsideWindow,
    #[error("the acceptor voted for another value in this regency")]
    SecondValue,
    #[error("the plan binds this decree to another value")]
    AgainstPlan,
    #[error("the time of the batch is too far ahead of this node's clock")]
    EarlyTime,
    #[error("the body does not hash to the value")]
    WrongBody,
    #[error("the node does not know the client")]
    UnknownClient,
    #[error("the client's authenticator does not verify")]
    Unauthentic,
    #[error("the client must sign: some nodes cannot verify its tags")]
    MustSign,
    #[error("the bundle belongs to another client than the link")]
    ForeignBundle,
    #[error("this is not the end of the epoch with what follows it")]
    BadBirth,
    #[error("the checkpoint does not verify")]
    BadCheckpoint,
    #[error("the snapshot does not verify")]
    BadSnapshot,
    #[error("the chunk does not match the signed root")]
    WrongChunk,
    #[error("the shard does not match its digest, or its body has none")]
    WrongShard,
    #[error("the node did not ask for this")]
    Unasked,
    #[error("the node abstains since it lost its disk")]
    Abstaining,
    #[error("too many bundles wait")]
    Full,
    /// The peer asks for more data, or sends more signatures, than one peer may.
    #[error("the peer takes more than its share")]
    Share,
    #[error("the signature does not verify")]
    BadSignature,
    #[error("the leader's tag for this node does not verify")]
    BadSeal,
    #[error("the votes do not prove this regency")]
    BadProof,
    #[error("the leader cannot hand over to that regency")]
    BadHandOver,
    #[error("the report is not valid for this regency")]
    BadReport,
    #[error("the voucher does not hold exactly n − f reports of distinct acceptors")]
    BadVoucher,
}

impl Refusal {
    /// The name of its counter.
    pub fn name(&self) -> &'static str {
        match self {
            Refusal::Malformed(_) => "malformed",
            Refusal::Role => "role",
            Refusal::NotLeader => "not_leader",
            Refusal::OldRegency => "old_regency",
            Refusal::NoPlan => "no_plan",
            Refusal::OutsideWindow => "outside_window",
            Refusal::SecondValue => "second_value",
            Refusal::AgainstPlan => "against_plan",
            Refusal::EarlyTime => "early_time",
            Refusal::WrongBody => "wrong_body",
            Refusal::UnknownClient => "unknown_client",
            Refusal::Unauthentic => "unauthentic",
            Refusal::MustSign => "must_sign",
            Refusal::ForeignBundle => "foreign_bundle",
            Refusal::BadBirth => "bad_birth",
            Refusal::BadCheckpoint => "bad_checkpoint",
            Refusal::BadSnapshot => "bad_snapshot",
            Refusal::WrongChunk => "wrong_chunk",
            Refusal::WrongShard => "wrong_shard",
            Refusal::Unasked => "unasked",
            Refusal::Abstaining => "abstaining",
            Refusal::Full => "full",
            Refusal::Share => "share",
            Refusal::BadSignature => "bad_signature",
            Refusal::BadSeal => "bad_seal",
            Refusal::BadProof => "bad_proof",
            Refusal::BadHandOver => "bad_hand_over",
            Refusal::BadReport => "bad_report",
            Refusal::BadVoucher => "bad_voucher",
        }
    }
}
