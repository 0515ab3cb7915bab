//! What a trusted client of mode `lean` can make: a bundle that only some correct nodes take for
//! authentic.

use twostep_crypto::{Identity, authenticator_key};
use twostep_engine::configuration::Configuration;
use twostep_engine::message::batch::{Authenticator, Bundle, TAG_BYTES};
use twostep_engine::types::{NodeId, NodeSet};

/// Where the length of the authenticator stands in a bundle.
const LENGTH_AT: usize = 5;

/// The client's bundle with a bad signature, and good tags for the `good` nodes only. None in other modes.
pub fn with_bad_signature(
    configuration: &Configuration,
    client: &Identity,
    bundle: &Bundle,
    good: NodeSet,
) -> Option<Vec<u8>> {
    let (view, scope, voting) = (bundle.view(), configuration.scope(), configuration.voting());
    let Authenticator::Identified {
        identity,
        mut signature,
        tags,
    } = view.authenticator
    else {
        return None;
    };
    signature.0[0] ^= 1;
    let mut bytes = bundle.bytes()[..bundle.len() - tags.len() - signature.0.len()].to_vec();
    let length =
        u16::try_from(identity.len() + signature.0.len() + voting.len() * TAG_BYTES).ok()?;
    *bytes[LENGTH_AT..].first_chunk_mut()? = length.to_le_bytes();
    bytes.extend(signature.0);
    for node in voting {
        let public = &configuration.member(*node)?.public;
        let key = authenticator_key(&scope, client, public, view.client, *node).ok()?;
        let tag = key.tag(&[&bundle.digest().0, &signature.0]).0;
        bytes.extend(if good.contains(*node) {
            tag
        } else {
            [0; TAG_BYTES]
        });
    }
    Some(bytes)
}

/// The leader and about half of the other nodes. The bundle's digest chooses them.
pub(super) fn good_tags(configuration: &Configuration, bundle: &Bundle, leader: NodeId) -> NodeSet {
    let nodes = configuration
        .voting()
        .iter()
        .zip(bundle.digest().0.into_iter().cycle());
    let chosen = nodes.filter(|(node, byte)| **node == leader || byte % 2 == 0);
    chosen.map(|(node, _)| *node).collect()
}
