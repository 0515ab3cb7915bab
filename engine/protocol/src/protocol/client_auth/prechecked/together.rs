//! Checks the signatures of the bundles of one turn in a batch, which halves their cost.

use super::{Content, Horizon, Precheck, Prechecked};

/// From now on `precheck` leaves the authenticators of submitted bundles to [`check_together`].
pub fn collecting(precheck: Precheck) -> Precheck {
    Precheck {
        collects: true,
        ..precheck
    }
}

/// Checks the authenticators of the new bundles among these messages. Their signatures share one batch.
pub fn check_together(precheck: &Precheck, horizon: Horizon, messages: &mut [Prechecked]) {
    if !precheck.leads(horizon) {
        return;
    }
    let unchecked = messages
        .iter_mut()
        .filter_map(|message| match &mut message.0 {
            Content::Submit {
                retry: false,
                bundle,
                authentic: place @ None,
                ..
            } => Some((bundle.clone(), place)),
            _ => None,
        });
    let (bundles, places): (Vec<_>, Vec<_>) = unchecked.unzip();
    if !bundles.is_empty() {
        let results = precheck.verifier.check_each_submitted(&bundles);
        for (place, result) in places.into_iter().zip(results) {
            *place = Some(result);
        }
    }
}
