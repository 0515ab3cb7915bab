//! What shows an acceptor who proposed a value, without a signature (mode `lean` with f = 1).

use twostep_crypto::Tag;

const TAG_BYTES: usize = 16;
/// One tag for each acceptor.
pub const SEAL_BYTES: usize = 4 * TAG_BYTES;

/// A leader's tags of one proposal, by place among the acceptors. Its own is zero.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seal(pub [u8; SEAL_BYTES]);

impl Seal {
    pub fn of(tags: [Tag; 4]) -> Seal {
        let mut seal = Seal([0; SEAL_BYTES]);
        for (place, tag) in seal.0.as_chunks_mut::<TAG_BYTES>().0.iter_mut().zip(tags) {
            *place = tag.0;
        }
        seal
    }

    /// The tag for the acceptor in this place. Panics if there is no such place.
    pub fn tag(&self, place: usize) -> Tag {
        let tag = self.0[place * TAG_BYTES..].first_chunk();
        Tag(*tag.expect("four places"))
    }
}

impl std::fmt::Debug for Seal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries((0..4).map(|place| self.tag(place)))
            .finish()
    }
}
