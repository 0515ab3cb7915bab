//! No digest covers an authenticator, so whoever passes a bundle on could lengthen it (protocol.md section 5.1).
//!
//! A node cuts such padding off, and does not refuse the bundle: earlier releases have voted for padded bodies and
//! stored them, and their values must still be decided and repaired.

use twostep_net::pool::Body;

use super::Batch;
use super::bundle::{Authenticator, BODY_HEADER, BUNDLE_HEADER, Bundle, BundleView, TAG_BYTES};
use crate::configuration::Configuration;
use crate::quorum::FaultModel;

const SIGNATURE_BYTES: usize = 64;
/// The keys and the signature with which an [`Authenticator::Identified`] begins.
const IDENTIFIED_BYTES: usize = 64 + SIGNATURE_BYTES;

/// The longest authenticator that a correct client makes in one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthenticatorBound(usize);

impl AuthenticatorBound {
    pub fn of(configuration: &Configuration) -> AuthenticatorBound {
        let tags = configuration.voting().len() * TAG_BYTES;
        AuthenticatorBound(match configuration.model() {
            FaultModel::Lean => IDENTIFIED_BYTES + tags,
            FaultModel::Fab | FaultModel::Crash => tags.max(SIGNATURE_BYTES),
        })
    }

    /// The batch of the same value, without padding.
    pub fn trim(self, batch: Batch) -> Batch {
        if !batch.bundles().any(|view| self.is_exceeded(&view)) {
            return batch;
        }
        let mut body = batch.body[..BODY_HEADER].to_vec();
        for view in batch.bundles() {
            self.write(&view, &mut body);
        }
        Batch {
            body: Body::from_vec(body),
            value: batch.value,
        }
    }

    /// The bundle of the same digest, without padding.
    pub(crate) fn trim_bundle(self, bundle: Bundle) -> Bundle {
        let view = bundle.view();
        if !self.is_exceeded(&view) {
            return bundle;
        }
        let mut bytes = Vec::new();
        self.write(&view, &mut bytes);
        bundle.with_bytes(Body::from_vec(bytes))
    }

    fn is_exceeded(self, view: &BundleView<'_>) -> bool {
        view.encoded().len() - BUNDLE_HEADER - view.content().len() > self.0
    }

    /// Tags of a wrong length prove nothing, so only a signature is worth keeping.
    fn write(self, view: &BundleView<'_>, out: &mut Vec<u8>) {
        let is_identified = matches!(view.authenticator, Authenticator::Identified { .. });
        if !self.is_exceeded(view) {
            out.extend_from_slice(view.encoded());
        } else if is_identified && IDENTIFIED_BYTES <= self.0 {
            let end = BUNDLE_HEADER + view.content().len() + IDENTIFIED_BYTES;
            let length = u16::try_from(IDENTIFIED_BYTES).expect("a small number");
            out.extend_from_slice(&view.encoded()[..BUNDLE_HEADER - size_of::<u16>()]);
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(&view.encoded()[BUNDLE_HEADER..end]);
        } else {
            view.write_bare(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_crypto::MacKey;

    use super::*;
    use crate::configuration::Admission;
    use crate::message::batch::Malformed;
    use crate::protocol::testing;

    /// The batch with this many more tags in its only bundle.
    fn padded(batch: &Batch, tags: usize, configuration: &Configuration) -> Batch {
        let mut body = batch.body().to_vec();
        let at = BODY_HEADER + BUNDLE_HEADER - size_of::<u16>();
        let length = body[at..].first_chunk_mut().unwrap();
        let more = u16::try_from(tags * TAG_BYTES).unwrap();
        *length = (u16::from_le_bytes(*length) + more).to_le_bytes();
        body.resize(body.len() + usize::from(more), 0);
        parse(body, configuration)
    }

    fn parse(body: Vec<u8>, configuration: &Configuration) -> Batch {
        let scope = configuration.scope();
        let limits = configuration.limits();
        let parsed = Batch::parse(Body::from_vec(body), &scope, limits, |_, _| {
            Ok::<(), Malformed>(())
        });
        parsed.expect("stored padding still opens")
    }

    #[test]
    fn padding_goes_and_the_value_and_a_signature_stay() {
        let client = testing::client();
        let id = client.public().client_id();
        for configuration in [testing::four_lean(), testing::six(Admission::Mac)] {
            let scope = configuration.scope();
            let bound = AuthenticatorBound::of(&configuration);
            let is_lean = configuration.model() == FaultModel::Lean;
            let keys = vec![MacKey::from_bytes([1; 32]); configuration.voting().len()];
            let bundle = testing::bundle(&scope, id, [testing::request(1)], |writer| {
                match is_lean {
                    true => writer.finish_signed_in(FaultModel::Lean, &scope, &client, &keys),
                    false => writer.finish_mac(&scope, &keys),
                };
            });
            let batch = testing::batch(&scope, &[bundle]);
            assert_eq!(bound.trim(batch.clone()).body()[..], batch.body()[..]);
            for tags in [1, 4000] {
                let trimmed = bound.trim(padded(&batch, tags, &configuration));
                let without_tags = batch.body().len() - keys.len() * TAG_BYTES;
                assert_eq!(trimmed.body().len(), without_tags);
                let read = parse(trimmed.body().to_vec(), &configuration);
                assert_eq!(read.value(), batch.value());
            }
        }
    }
}
