//! The buffers of a client's last long bundles. Its links send from them, which saves a copy.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use twostep_net::pool::__private::{lend, reclaim};
use twostep_net::pool::Body;

use crate::disk::lock;

/// From this length on, a bundle keeps its own buffer.
pub(super) const LENT_BYTES_MIN: usize = 16 << 10;
/// The most buffers that wait for their reuse.
const LENT_MAX: usize = 4;

/// Oldest first. The sender and the host share it on one thread, so nobody waits for the lock.
#[derive(Clone, Debug, Default)]
pub(super) struct LentBundles(Arc<Mutex<VecDeque<Body>>>);

impl LentBundles {
    /// `swap` gets a free buffer, and returns the bundle.
    pub fn add(&self, swap: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Body {
        let mut all = lock(&self.0);
        let spare = all.front_mut().and_then(reclaim);
        if spare.is_some() || all.len() == LENT_MAX {
            all.pop_front();
        }
        let bundle = lend(swap(spare.unwrap_or_default()));
        all.push_back(bundle.clone());
        bundle
    }

    /// The buffer of these bytes, if they are the newest long bundle.
    pub fn buffer_of(&self, bundle: &[u8]) -> Option<Body> {
        let all = (bundle.len() >= LENT_BYTES_MIN).then(|| lock(&self.0))?;
        all.back()
            .filter(|it| std::ptr::eq(it.as_slice(), bundle))
            .cloned()
    }
}
