//! Receives the pieces of a certified snapshot, and passes the whole to the executor.

use tracing::info;
use twostep_net::pool::Body;

use super::{KeptSnapshot, SnapshotManager, SnapshotManagerOutcome};
use crate::execution::snapshot::certificate_file::encode;
use crate::execution::snapshot::image::Image;
use crate::execution::snapshot::manifest::{self, Manifest};
use crate::execution::snapshot::receiving::Receiving;
use crate::machine::SnapshotOutcome;
use crate::message::SnapshotCertificate;
use crate::types::{Decree, NodeId};

impl SnapshotManager {
    pub(super) fn receive(&mut self, certificate: SnapshotCertificate) {
        let snapshot = certificate.snapshot;
        let decree = snapshot.decree;
        let same = |receiving: &Receiving| receiving.certificate.snapshot == snapshot;
        self.is_left_over = false;
        self.imaging
            .take_if(|imaging| imaging.image.decree() == decree);
        self.waiting.retain(|image| image.decree() != decree);
        if self.receiving.as_ref().is_some_and(same) {
            return self.report_receiving();
        }
        if let Some(other) = self.receiving.take() {
            self.store.remove(other.decree());
        }
        let own = self.find(decree).filter(|kept| kept.root == snapshot.root);
        let manifest = own.map(|own| own.manifest.clone());
        if manifest.is_none() {
            self.remove(decree);
            if self
                .store
                .begin(decree, &encode(&certificate, self.is_signed))
                .is_err()
            {
                return self.report(SnapshotOutcome::NotInstalled { decree });
            }
        }
        self.receiving = Some(Receiving {
            certificate,
            held: vec![true; manifest.as_ref().map_or(0, Manifest::len)],
            manifest,
        });
        self.report_receiving();
    }

    pub(super) fn on_piece(&mut self, from: NodeId, decree: Decree, place: u32, bytes: &Body) {
        let receiving = self.receiving.as_mut();
        let Some(receiving) = receiving.filter(|receiving| receiving.decree() == decree) else {
            return;
        };
        // A copy of a held piece may be damaged, and must not replace it.
        let held = receiving.holds(place);
        let good = held || receiving.accept(&self.scope, place, bytes);
        if good && !held && place > 0 {
            let chunks = receiving.held.iter().filter(|held| **held).count();
            if let Some(share) = manifest::per_cent(chunks, receiving.held.len()) {
                info!("fetching the snapshot after decree {decree}: {share} %");
            }
        }
        if good && !held && self.put(decree, place, bytes).is_err() {
            self.receiving = None;
            self.store.remove(decree);
            return self.report(SnapshotOutcome::NotInstalled { decree });
        }
        if good && place == 0 {
            return self.report_receiving();
        }
        self.report(SnapshotOutcome::Kept {
            from,
            decree,
            place,
            good,
        });
    }

    /// Seals the received snapshot and passes it to the executor.
    pub(super) fn install(&mut self, decree: Decree) {
        let complete =
            |receiving: &mut Receiving| receiving.decree() == decree && receiving.is_complete();
        let Some(receiving) = self.receiving.take_if(complete) else {
            return self.report(SnapshotOutcome::NotInstalled { decree });
        };
        let certificate = receiving.certificate;
        let was_held = self.newest_decree() == Some(decree);
        let sealed = self
            .store
            .seal(decree, &encode(&certificate, self.is_signed));
        self.kept.retain(|kept| kept.decree != decree);
        self.insert(KeptSnapshot {
            decree,
            root: certificate.snapshot.root,
            manifest: receiving.manifest.expect("the snapshot is complete"),
            certificate: Some(certificate.clone()),
        });
        match sealed.and_then(|()| self.source(decree, "loading")) {
            Ok(source) => {
                self.drop_images_after(decree);
                self.installations += 1;
                self.installed = decree;
                let certificate = Box::new(certificate);
                self.report(SnapshotOutcome::Held(certificate.clone()));
                self.outcomes
                    .push_back(SnapshotManagerOutcome::Install(certificate, source));
                self.forget_uncertified();
            }
            Err(_) => {
                if was_held {
                    self.set_aside(decree);
                } else {
                    self.remove(decree);
                }
                self.report(SnapshotOutcome::NotInstalled { decree });
            }
        }
    }

    /// Takes an image that the executor made after this many installations. If the manager has begun
    /// another one since, it drops the image, as that installation has dropped those above its decree.
    pub(crate) fn image_after(&mut self, installations: u64, image: Image) {
        if installations == self.installations || image.decree() <= self.installed {
            self.image(image);
        }
    }

    /// Drops the images of a state that has diverged. Otherwise the replica would sign their roots when it
    /// executes these decrees again, and a finished one would displace the certificate of its decree.
    fn drop_images_after(&mut self, decree: Decree) {
        self.waiting.retain(|image| image.decree() <= decree);
        if let Some(old) = self.imaging.take_if(|old| old.image.decree() > decree) {
            self.store.remove(old.image.decree());
        }
        let uncertified = self.kept.iter().filter(|kept| !kept.is_certified());
        let finished = uncertified.map(|kept| kept.decree);
        for old in Vec::from_iter(finished.filter(|old| *old > decree)) {
            self.remove(old);
        }
    }

    pub(super) fn report_receiving(&mut self) {
        if let Some(receiving) = &self.receiving {
            self.report(receiving.outcome());
        }
    }
}
