//! Key agreement: static X25519 between two identities, and the MAC keys derived from it.
//!
//! ```text
//! link key (one per direction) = derive_key("twostep v1 link key", scope key ‖ X25519
//!         ‖ sender ‖ receiver ‖ both public identities ‖ both boot nonces, the sender's first)
//! authenticator key = derive_key("twostep v1 authenticator key", scope key ‖ X25519 ‖ client ‖ node)
//! seal key = derive_key("twostep v1 seal key", scope key ‖ X25519 ‖ leader ‖ acceptor)
//! ```
//!
//! The scope key stands for version, cluster and epoch. Every field has a fixed size, so fields
//! cannot shift. Each boot has a new nonce, so packets of an earlier boot fit no later key. The
//! authenticator key has no nonce, because a node may check a bundle long after it was sent; the
//! session table detects replays. Cost: 40 µs, once per link.
//!
//! The two ends must differ. Otherwise both directions could share a key, and an attacker could pass
//! as the peer by sending our own packets back.

use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

use crate::digest::Context;
use crate::ids::{ClientId, NodeId, Party};
use crate::keys::{Identity, PublicIdentity};
use crate::mac::MacKey;
use crate::scope::Scope;

#[derive(Clone, Debug)]
pub struct LinkKeys {
    pub send: MacKey,
    pub receive: MacKey,
}

/// No secret can be shared with this peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WeakKey {
    #[error("the peer's agreement key has small order, so anybody could compute the shared key")]
    SmallOrder,
    #[error("the peer has the same name or the same keys as this end")]
    OwnIdentity,
}

/// Derives the keys of the link between `my` and `peer`. Both ends derive the same two keys.
///
/// `my_nonce` and `peer_nonce` are the random boot nonces of the two ends.
pub fn link_keys(
    scope: &Scope,
    me: &Identity,
    my: Party,
    peer: Party,
    peer_public: &PublicIdentity,
    my_nonce: [u8; 16],
    peer_nonce: [u8; 16],
) -> Result<LinkKeys, WeakKey> {
    if my == peer {
        return Err(WeakKey::OwnIdentity);
    }
    // A node may be its own client. The parties then tell the directions apart.
    let shared = if my.node().is_some() == peer.node().is_some() {
        shared_secret(me, peer_public)?
    } else {
        exchange(me.agreement(), peer_public.agree)?
    };
    let my_end = (my, me.public(), my_nonce);
    let peer_end = (peer, *peer_public, peer_nonce);
    let direction = |sender: &End, receiver: &End| {
        derive(
            scope,
            Context::LinkKey,
            &shared,
            &[
                &sender.0.encode(),
                &receiver.0.encode(),
                &sender.1.to_bytes(),
                &receiver.1.to_bytes(),
                &sender.2,
                &receiver.2,
            ],
        )
    };
    Ok(LinkKeys {
        send: direction(&my_end, &peer_end),
        receive: direction(&peer_end, &my_end),
    })
}

/// Derives the key of the tags that `client` adds to its bundles for `node`. Both ends derive the
/// same key, which is valid for the whole epoch.
pub fn authenticator_key(
    scope: &Scope,
    me: &Identity,
    peer_public: &PublicIdentity,
    client: ClientId,
    node: NodeId,
) -> Result<MacKey, WeakKey> {
    let context = Context::AuthenticatorKey;
    static_key(scope, context, me, peer_public, client.into(), node.into())
}

/// Derives the key of the tags that `leader` adds to its proposals for `acceptor`. Both ends derive
/// the same key, which is valid for the whole epoch.
pub fn seal_key(
    scope: &Scope,
    me: &Identity,
    peer_public: &PublicIdentity,
    leader: NodeId,
    acceptor: NodeId,
) -> Result<MacKey, WeakKey> {
    let context = Context::SealKey;
    static_key(
        scope,
        context,
        me,
        peer_public,
        leader.into(),
        acceptor.into(),
    )
}

/// A key for tags that the receiver may check long after they were made.
fn static_key(
    scope: &Scope,
    context: Context,
    me: &Identity,
    peer_public: &PublicIdentity,
    sender: Party,
    receiver: Party,
) -> Result<MacKey, WeakKey> {
    let shared = shared_secret(me, peer_public)?;
    let ends = [sender.encode(), receiver.encode()];
    Ok(derive(scope, context, &shared, &[&ends[0], &ends[1]]))
}

/// Party, identity and boot nonce of one end.
type End = (Party, PublicIdentity, [u8; 16]);

fn shared_secret(me: &Identity, peer: &PublicIdentity) -> Result<Zeroizing<[u8; 32]>, WeakKey> {
    // A peer that copies only our agreement key cannot compute the secret. It must not stop us.
    if me.public() == *peer {
        return Err(WeakKey::OwnIdentity);
    }
    exchange(me.agreement(), peer.agree)
}

pub(crate) fn exchange(
    secret: &StaticSecret,
    peer: [u8; 32],
) -> Result<Zeroizing<[u8; 32]>, WeakKey> {
    let shared = secret.diffie_hellman(&peer.into());
    if shared.was_contributory() {
        Ok(Zeroizing::new(shared.to_bytes()))
    } else {
        Err(WeakKey::SmallOrder)
    }
}

fn derive(scope: &Scope, context: Context, shared: &[u8; 32], fields: &[&[u8]]) -> MacKey {
    let mut hasher = blake3::Hasher::new_derive_key(context.name());
    hasher.update(scope.key(context)).update(shared);
    for field in fields {
        hasher.update(field);
    }
    MacKey::from_bytes(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, Epoch};
    use crate::mac::Tag;

    const A: Party = Party::Node(NodeId(1));
    const B: Party = Party::Node(NodeId(2));

    fn scope() -> Scope {
        Scope::new(ClusterId([3; 32]), Epoch(0))
    }

    fn identity(n: u8) -> Identity {
        Identity::from_seed([n; 32])
    }

    /// Distinguishes keys without access to their bytes.
    fn print(key: &MacKey) -> Tag {
        key.tag(&[b"fingerprint"])
    }

    fn assert_all_differ(prints: &[Tag]) {
        for (i, a) in prints.iter().enumerate() {
            for (j, b) in prints.iter().enumerate().skip(i + 1) {
                assert_ne!(a, b, "{i} and {j}");
            }
        }
    }

    #[test]
    fn agrees_with_rfc_7748() {
        // Section 6.1.
        let bytes = |text| -> [u8; 32] { crate::hex_text::read("vector", text).unwrap() };
        let alice = bytes("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a");
        let alice_public = "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a";
        let bob = bytes("5dab087e624a8a4b79e17f8b83800ee66f3bb1292618b6fd1c2f8b27ff88e0eb");
        let bob_public = "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f";
        let shared = "4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742";
        for (secret, public) in [(alice, bob_public), (bob, alice_public)] {
            let secret = StaticSecret::from(secret);
            assert_eq!(*exchange(&secret, bytes(public)).unwrap(), bytes(shared));
        }
    }

    #[test]
    fn both_ends_agree_and_directions_differ() {
        let (a, b) = (identity(1), identity(2));
        // With equal nonces only the parties distinguish the directions.
        for (na, nb) in [([1; 16], [2; 16]), ([1; 16], [1; 16])] {
            let at_a = link_keys(&scope(), &a, A, B, &b.public(), na, nb).unwrap();
            let at_b = link_keys(&scope(), &b, B, A, &a.public(), nb, na).unwrap();
            assert_eq!(print(&at_a.send), print(&at_b.receive));
            assert_eq!(print(&at_a.receive), print(&at_b.send));
            assert_ne!(print(&at_a.send), print(&at_a.receive));
        }
    }

    #[test]
    fn a_node_and_its_own_client_have_a_key_for_each_direction() {
        let own = identity(1);
        let client = Party::Client(own.public().client_id());
        let keys = |my, peer| link_keys(&scope(), &own, my, peer, &own.public(), [1; 16], [1; 16]);
        let (at_node, at_client) = (keys(A, client).unwrap(), keys(client, A).unwrap());
        assert_eq!(print(&at_node.send), print(&at_client.receive));
        assert_ne!(print(&at_node.send), print(&at_node.receive));
    }

    #[test]
    fn a_link_key_depends_on_every_field() {
        let (a, b) = (identity(1), identity(2).public());
        let n = |byte| [byte; 16];
        let other_cluster = Scope::new(ClusterId([4; 32]), Epoch(0));
        let other_epoch = Scope::new(ClusterId([3; 32]), Epoch(1));
        let client = Party::Client(ClientId([2; 16]));
        // The same agreement key in another identity.
        let mixed = PublicIdentity {
            sign: identity(3).public().sign,
            agree: b.agree,
        };
        let keys = [
            link_keys(&scope(), &a, A, B, &b, n(1), n(2)),
            link_keys(&scope(), &a, A, B, &b, n(1), n(3)),
            link_keys(&scope(), &a, A, B, &b, n(3), n(2)),
            link_keys(&scope(), &a, A, B, &b, n(2), n(1)),
            link_keys(&scope(), &a, A, client, &b, n(1), n(2)),
            link_keys(&scope(), &a, client, B, &b, n(1), n(2)),
            link_keys(&scope(), &a, A, B, &mixed, n(1), n(2)),
            link_keys(&scope(), &a, A, B, &identity(3).public(), n(1), n(2)),
            link_keys(&scope(), &identity(3), A, B, &b, n(1), n(2)),
            link_keys(&other_cluster, &a, A, B, &b, n(1), n(2)),
            link_keys(&other_epoch, &a, A, B, &b, n(1), n(2)),
        ];
        let prints: Vec<Tag> = keys
            .into_iter()
            .map(Result::unwrap)
            .flat_map(|keys| [print(&keys.send), print(&keys.receive)])
            .collect();
        assert_all_differ(&prints);
    }

    #[test]
    fn authenticator_keys_agree_and_every_field_counts() {
        let (client, node) = (identity(1), identity(2));
        let id = client.public().client_id();
        let key = |scope: &Scope, me: &Identity, peer: &Identity, id, node| {
            print(&authenticator_key(scope, me, &peer.public(), id, node).unwrap())
        };
        let at_client = key(&scope(), &client, &node, id, NodeId(2));
        assert_eq!(at_client, key(&scope(), &node, &client, id, NodeId(2)));
        let other_epoch = Scope::new(ClusterId([3; 32]), Epoch(1));
        let link = link_keys(
            &scope(),
            &client,
            id.into(),
            B,
            &node.public(),
            [0; 16],
            [0; 16],
        );
        assert_all_differ(&[
            at_client,
            key(&scope(), &client, &node, id, NodeId(3)),
            key(&scope(), &client, &node, ClientId([0; 16]), NodeId(2)),
            key(&scope(), &identity(3), &node, id, NodeId(2)),
            key(&other_epoch, &client, &node, id, NodeId(2)),
            print(&link.unwrap().send),
        ]);
    }

    #[test]
    fn seal_keys_agree_and_every_field_counts() {
        let (one, other) = (identity(1), identity(2));
        let key = |me: &Identity, peer: &Identity, leader, acceptor| {
            let key = seal_key(
                &scope(),
                me,
                &peer.public(),
                NodeId(leader),
                NodeId(acceptor),
            );
            print(&key.unwrap())
        };
        let at_leader = key(&one, &other, 1, 2);
        assert_eq!(at_leader, key(&other, &one, 1, 2));
        assert_all_differ(&[
            at_leader,
            key(&one, &other, 2, 1),
            key(&one, &other, 1, 3),
            key(&one, &identity(3), 1, 2),
        ]);
    }

    #[test]
    fn peers_without_a_secret_are_refused() {
        let (a, b) = (identity(1), identity(2).public());
        let link = |peer, public: &PublicIdentity| {
            link_keys(&scope(), &a, A, peer, public, [1; 16], [1; 16]).map(|_| ())
        };
        assert_eq!(link(B, &b), Ok(()));
        assert_eq!(link(A, &b), Err(WeakKey::OwnIdentity));
        assert_eq!(link(B, &a.public()), Err(WeakKey::OwnIdentity));
        let mut one = [0; 32];
        one[0] = 1;
        for agree in [[0; 32], one] {
            let weak = PublicIdentity { agree, ..b };
            assert_eq!(link(B, &weak), Err(WeakKey::SmallOrder));
            let key = authenticator_key(&scope(), &a, &weak, ClientId([0; 16]), NodeId(1));
            assert_eq!(key.map(|_| ()), Err(WeakKey::SmallOrder));
        }
    }

    #[test]
    fn the_derivation_is_pinned() {
        // Changing the derivation requires a new protocol version.
        let (a, b) = (identity(1), identity(2).public());
        let link = link_keys(&scope(), &a, A, B, &b, [1; 16], [2; 16]).unwrap();
        let static_key = authenticator_key(&scope(), &a, &b, ClientId([5; 16]), NodeId(2)).unwrap();
        let text = |key| hex::encode(print(key).0);
        assert_eq!(text(&link.send), "90230c01fb54ae8bb919eab12a93723c");
        assert_eq!(text(&static_key), "6184deb7ffa00dd0f0ed301461e4d2da");
    }
}
