//! How a bundle names the keys that made it, if its client has got new ones (`engine/docs/members.md`).
//!
//! ```text
//! mark   a request of the kind Admin, with no session and seq 0:   'k' | id of the keys [16]
//! ```
//!
//! It is the first request, so the bundle's digest covers it. Followers of all releases ignore it.

use super::requests::REQUEST_HEADER;
use crate::types::ClientId;

pub(super) const MARK_BYTES: usize = PREFIX.len() + 16;

const PREFIX: [u8; REQUEST_HEADER + 1] = {
    let mut prefix = [0; REQUEST_HEADER + 1];
    prefix[0] = 3;
    prefix[REQUEST_HEADER - 4] = 17;
    prefix[REQUEST_HEADER] = b'k';
    prefix
};

pub(super) fn write(keys: ClientId, out: &mut Vec<u8>) {
    out.extend_from_slice(&PREFIX);
    out.extend_from_slice(&keys.0);
}

/// The id of the keys, if these requests begin with a mark.
pub(super) fn read(requests: &[u8]) -> Option<ClientId> {
    let keys = requests.strip_prefix(&PREFIX)?.first_chunk()?;
    Some(ClientId(*keys))
}
