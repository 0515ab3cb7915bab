//! Requests of admins: about the cluster itself, not about its state machine (protocol.md section 10).
//!
//! ```text
//! request   0 | after [16]                                                     lists clients with a higher id
//!           1 | number u64 | change | count u8 | { admin [16] | signature } …  a signed change
//!           2                                                                  a node of the next epoch is ready
//!           3                                                                  asks for the next epoch
//!           4                                                                  asks for a snapshot
//!           5 | after [16]                                                     lists those that may not read the order
//! change    0 | client entry                                                   adds a client, or gives it other rights
//!           1 | client [16]                                                    revokes a client
//!           2 | len u32 | successor                                            ends the epoch
//!           3                                                                  lets it go on
//!           4 | client entry                                                   as 0, but it may not read the order
//! reply     0 | changes u64                                                    done
//!           1 | changes u64 | all u32 | client entry …                         a page of the list
//!           2 | code u8 | number u64                                           refused
//!           3 | len u32 | successor | absent node [16] …                       the next epoch
//!           4 | decree u64                                                     where the request was ordered
//! ```
//!
//! An admin sends them in a session of its own, so the session table executes each once and answers retries. Of
//! other clients, learners take only 2 and 3: nobody else can make them check signatures.

use thiserror::Error;
use twostep_crypto::{Context, Identity, Scope, Signable, Signature, Signed};

use super::WireError;
use super::reader::{Reader, length};
use crate::clients::{CLIENT_BYTES, ClientEntry};
use crate::types::{ClientId, Decree, Party};

const LIST: u8 = 0;
const CHANGE: u8 = 1;
const READY: u8 = 2;
const SHOW_NEXT: u8 = 3;
const SNAPSHOT: u8 = 4;
const LIST_WITHHELD: u8 = 5;
const SET_CLIENT: u8 = 0;
const REVOKE_CLIENT: u8 = 1;
const NEXT_EPOCH: u8 = 2;
const WITHDRAW: u8 = 3;
const SET_WITHOUT_ORDER: u8 = 4;
const DONE: u8 = 0;
const PAGE: u8 = 1;
const REFUSED: u8 = 2;
const NEXT: u8 = 3;
const ORDERED: u8 = 4;

/// The bytes of a [`AdminReply::Page`] besides its entries.
const PAGE_HEADER: usize = 1 + 8 + 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// The clients above this id, as many as fit into a reply. [`ClientId`] zero begins with the first one.
    ListClients {
        after: ClientId,
    },
    Change(SignedChange),
    /// The sender is a new node of the next epoch, and waits for its beginning.
    Ready,
    /// Which change of the nodes is under way? Any client may ask.
    ShowNext,
    /// Makes the learners certify a snapshot at the first checkpoint from this decree on.
    Snapshot,
    /// As `ListClients`, but only those that may not read the order. From protocol version 2 on.
    ListWithheld {
        after: ClientId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a client, or gives it other rights.
    SetClient(Box<ClientEntry>),
    /// Drops the sessions of a client, and executes nothing of it from now on.
    RevokeClient(ClientId),
    /// Ends the epoch. The cluster goes on as this encoded [`Successor`](crate::configuration::Successor) says.
    NextEpoch(Vec<u8>),
    /// The epoch does not end, if it has not ended yet.
    Withdraw,
    /// As `SetClient`, but the client may not read the order. From protocol version 2 on.
    SetClientWithoutOrder(Box<ClientEntry>),
}

/// What admins sign. A change has one number, and a number at most one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberedChange {
    /// One more than the changes so far.
    pub number: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedChange {
    pub numbered: NumberedChange,
    /// In any order. Each admin counts once.
    pub signatures: Vec<(ClientId, Signature)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminReply {
    Done {
        /// The number of changes so far.
        changes: u64,
    },
    Page {
        changes: u64,
        /// The number of all clients.
        all: u32,
        /// Ascending by id.
        clients: Vec<ClientEntry>,
    },
    /// The change of the nodes that is under way.
    Next {
        /// The encoded [`Successor`](crate::configuration::Successor). Empty if there is none, or if it does not fit.
        successor: Vec<u8>,
        /// The new nodes that are not ready, by the client ids of their keys.
        absent: Vec<ClientId>,
    },
    /// The decree of a request for a snapshot.
    Ordered(Decree),
    Refused(ChangeRefused),
}

/// Why a request of an admin changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ChangeRefused {
    #[error(
        "this client is not an admin of the cluster; use the directory of one, such as admin-0"
    )]
    NotAdmin,
    #[error("the request has no meaning for this version of the cluster")]
    Malformed,
    #[error(
        "{needed} admins must sign a change: write it into a file with `--out change.toml`, and let the others run `twostep cluster sign change.toml`"
    )]
    Signatures { needed: u64 },
    #[error(
        "a signature does not verify; it may be for another cluster or another change, or its \
         signer is not an admin"
    )]
    BadSignature,
    #[error(
        "another change was made in the meantime; look at the cluster, then repeat the command that made this one. It gets the number {next}, and needs new signatures"
    )]
    Number { next: u64 },
    #[error(
        "the cluster has room for {max} clients; revoke some, or put a gateway in front of several"
    )]
    Full { max: u64 },
    #[error("the cluster has no such client")]
    UnknownClient,
    #[error("an admin stays a client, and so does a learner of an ABCI chain")]
    Admin,
    #[error(
        "the next epoch would not be a consistent cluster, or gives a node that stays another number"
    )]
    Successor,
    #[error(
        "{needed} nodes that execute requests must continue to do so, since the new ones do not \
         know the state yet: change fewer nodes at once"
    )]
    Learners { needed: u64 },
    #[error("no membership change is in progress")]
    NothingToWithdraw,
    #[error("the membership is changing; try again when that change has begun")]
    Over,
    #[error("no pending change makes this node a member")]
    NotPlanned,
    #[error(
        "the change lowers a setting that can only grow, or its limits could stop the cluster; make it again with `twostep cluster set`, which names the setting"
    )]
    Unsafe,
}

impl Signable for NumberedChange {
    const CONTEXT: Context = Context::Change;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_le_bytes());
        match &self.change {
            Change::SetClient(entry) => {
                out.push(SET_CLIENT);
                entry.write(out);
            }
            Change::RevokeClient(client) => {
                out.push(REVOKE_CLIENT);
                out.extend_from_slice(&client.0);
            }
            Change::NextEpoch(successor) => {
                out.push(NEXT_EPOCH);
                out.extend_from_slice(&length(successor.len()).to_le_bytes());
                out.extend_from_slice(successor);
            }
            Change::Withdraw => out.push(WITHDRAW),
            Change::SetClientWithoutOrder(entry) => {
                out.push(SET_WITHOUT_ORDER);
                entry.write(out);
            }
        }
    }
}

impl NumberedChange {
    /// Adds the signature of an admin.
    pub fn sign(&self, scope: &Scope, admin: &Identity) -> (ClientId, Signature) {
        let client = admin.public().client_id();
        let signed = admin.signing();
        let signed = signed.sign(scope, Party::Client(client), self.clone());
        (client, signed.signed().signature)
    }

    pub fn signed_by(&self, admin: ClientId, signature: Signature) -> Signed<NumberedChange> {
        Signed {
            signer: Party::Client(admin),
            content: self.clone(),
            signature,
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<NumberedChange, WireError> {
        const WHAT: &str = "a change";
        Ok(NumberedChange {
            number: reader.u64(WHAT)?,
            change: match reader.u8(WHAT)? {
                SET_CLIENT => Change::SetClient(Box::new(read_entry(reader)?)),
                REVOKE_CLIENT => Change::RevokeClient(reader.client(WHAT)?),
                NEXT_EPOCH => Change::NextEpoch(reader.sized(WHAT, u32::MAX as usize)?.to_vec()),
                WITHDRAW => Change::Withdraw,
                SET_WITHOUT_ORDER => Change::SetClientWithoutOrder(Box::new(read_entry(reader)?)),
                found => return Err(WireError::Case { what: WHAT, found }),
            },
        })
    }
}

fn read_entry(reader: &mut Reader<'_>) -> Result<ClientEntry, WireError> {
    const WHAT: &str = "a client";
    let bytes = reader.array::<CLIENT_BYTES>(WHAT)?;
    let found = bytes[64];
    ClientEntry::read(&bytes).ok_or(WireError::Case { what: WHAT, found })
}

impl AdminRequest {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            AdminRequest::ListClients { after } => {
                out.push(LIST);
                out.extend_from_slice(&after.0);
            }
            AdminRequest::ListWithheld { after } => {
                out.push(LIST_WITHHELD);
                out.extend_from_slice(&after.0);
            }
            AdminRequest::Ready => out.push(READY),
            AdminRequest::ShowNext => out.push(SHOW_NEXT),
            AdminRequest::Snapshot => out.push(SNAPSHOT),
            AdminRequest::Change(signed) => {
                out.push(CHANGE);
                signed.numbered.write_signable(&mut out);
                let count = u8::try_from(signed.signatures.len()).unwrap_or(u8::MAX);
                out.push(count);
                for (admin, signature) in signed.signatures.iter().take(usize::from(count)) {
                    out.extend_from_slice(&admin.0);
                    out.extend_from_slice(&signature.0);
                }
            }
        }
        out
    }

    pub fn parse(bytes: &[u8]) -> Result<AdminRequest, WireError> {
        const WHAT: &str = "an admin's request";
        let mut reader = Reader::new(bytes);
        let request = match reader.u8(WHAT)? {
            LIST => AdminRequest::ListClients {
                after: reader.client(WHAT)?,
            },
            CHANGE => {
                let numbered = NumberedChange::read(&mut reader)?;
                let count = reader.u8(WHAT)?;
                let signatures =
                    (0..count).map(|_| Ok((reader.client(WHAT)?, reader.signature(WHAT)?)));
                let signatures = signatures.collect::<Result<_, WireError>>()?;
                AdminRequest::Change(SignedChange {
                    numbered,
                    signatures,
                })
            }
            LIST_WITHHELD => AdminRequest::ListWithheld {
                after: reader.client(WHAT)?,
            },
            READY => AdminRequest::Ready,
            SHOW_NEXT => AdminRequest::ShowNext,
            SNAPSHOT => AdminRequest::Snapshot,
            found => return Err(WireError::Case { what: WHAT, found }),
        };
        reader.end()?;
        Ok(request)
    }
}

impl AdminReply {
    /// How many entries fit into a page of this length. Bytes.
    pub fn page_len(bytes_max: usize) -> usize {
        bytes_max.saturating_sub(PAGE_HEADER) / CLIENT_BYTES
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            AdminReply::Done { changes } => {
                out.push(DONE);
                out.extend_from_slice(&changes.to_le_bytes());
            }
            AdminReply::Page {
                changes,
                all,
                clients,
            } => {
                out.push(PAGE);
                out.extend_from_slice(&changes.to_le_bytes());
                out.extend_from_slice(&all.to_le_bytes());
                clients.iter().for_each(|entry| entry.write(out));
            }
            AdminReply::Next { successor, absent } => {
                out.push(NEXT);
                out.extend_from_slice(&length(successor.len()).to_le_bytes());
                out.extend_from_slice(successor);
                absent
                    .iter()
                    .for_each(|node| out.extend_from_slice(&node.0));
            }
            AdminReply::Ordered(decree) => {
                out.push(ORDERED);
                out.extend_from_slice(&decree.0.to_le_bytes());
            }
            AdminReply::Refused(why) => {
                let (code, number) = why.code();
                out.extend([REFUSED, code]);
                out.extend_from_slice(&number.to_le_bytes());
            }
        }
    }

    pub fn parse(bytes: &[u8]) -> Result<AdminReply, WireError> {
        const WHAT: &str = "the reply to an admin";
        let mut reader = Reader::new(bytes);
        let reply = match reader.u8(WHAT)? {
            DONE => AdminReply::Done {
                changes: reader.u64(WHAT)?,
            },
            PAGE => {
                let (changes, all) = (reader.u64(WHAT)?, reader.u32(WHAT)?);
                let mut clients = Vec::new();
                while reader.remaining() > 0 {
                    clients.push(read_entry(&mut reader)?);
                }
                AdminReply::Page {
                    changes,
                    all,
                    clients,
                }
            }
            NEXT => {
                let successor = reader.sized(WHAT, u32::MAX as usize)?.to_vec();
                let mut absent = Vec::new();
                while reader.remaining() > 0 {
                    absent.push(reader.client(WHAT)?);
                }
                AdminReply::Next { successor, absent }
            }
            ORDERED => AdminReply::Ordered(Decree(reader.u64(WHAT)?)),
            REFUSED => {
                let (found, number) = (reader.u8(WHAT)?, reader.u64(WHAT)?);
                let why = ChangeRefused::of(found, number);
                AdminReply::Refused(why.ok_or(WireError::Case { what: WHAT, found })?)
            }
            found => return Err(WireError::Case { what: WHAT, found }),
        };
        reader.end()?;
        Ok(reply)
    }
}

impl ChangeRefused {
    fn code(self) -> (u8, u64) {
        match self {
            ChangeRefused::NotAdmin => (0, 0),
            ChangeRefused::Malformed => (1, 0),
            ChangeRefused::Signatures { needed } => (2, needed),
            ChangeRefused::BadSignature => (3, 0),
            ChangeRefused::Number { next } => (4, next),
            ChangeRefused::Full { max } => (5, max),
            ChangeRefused::UnknownClient => (6, 0),
            ChangeRefused::Admin => (7, 0),
            ChangeRefused::Successor => (8, 0),
            ChangeRefused::NothingToWithdraw => (9, 0),
            ChangeRefused::Over => (10, 0),
            ChangeRefused::NotPlanned => (11, 0),
            ChangeRefused::Learners { needed } => (12, needed),
            ChangeRefused::Unsafe => (13, 0),
        }
    }

    fn of(code: u8, number: u64) -> Option<ChangeRefused> {
        Some(match code {
            0 => ChangeRefused::NotAdmin,
            1 => ChangeRefused::Malformed,
            2 => ChangeRefused::Signatures { needed: number },
            3 => ChangeRefused::BadSignature,
            4 => ChangeRefused::Number { next: number },
            5 => ChangeRefused::Full { max: number },
            6 => ChangeRefused::UnknownClient,
            7 => ChangeRefused::Admin,
            8 => ChangeRefused::Successor,
            9 => ChangeRefused::NothingToWithdraw,
            10 => ChangeRefused::Over,
            11 => ChangeRefused::NotPlanned,
            12 => ChangeRefused::Learners { needed: number },
            13 => ChangeRefused::Unsafe,
            _ => return None,
        })
    }
}
