//! Finds the snapshots of an earlier run, and tells damaged ones from those that it cannot use.

use std::io;

use twostep_net::pool::Body;

use super::{KeptSnapshot, SnapshotManager, place};
use crate::disk::aside::is_damage;
use crate::execution::snapshot::certificate_file;
use crate::execution::snapshot::manifest::Manifest;
use crate::execution::snapshot::receiving::Receiving;
use crate::execution::snapshot::store::StoredSnapshot;
use crate::execution::state_machine::ChunkSource;
use crate::machine::SnapshotOutcome;
use crate::message::{SignedSnapshot, SnapshotCertificate};
use crate::types::{Decree, Digest};

type Chunks = Box<dyn ChunkSource + Send>;

impl SnapshotManager {
    /// The newest certified snapshot. Reads all its chunks first, and sets damaged snapshots aside, so
    /// that an executor never ends up with half a state. None also if the store cannot be read.
    pub fn newest(&mut self) -> Option<(SnapshotCertificate, Chunks)> {
        self.try_newest().ok().flatten()
    }

    /// The same, or why the newest snapshot cannot be read. It stays then.
    pub(crate) fn try_newest(&mut self) -> io::Result<Option<(SnapshotCertificate, Chunks)>> {
        loop {
            let mut kept = self.kept.iter().rev();
            let Some(certificate) = kept.find_map(|kept| kept.certificate.clone()) else {
                return Ok(None);
            };
            let decree = certificate.snapshot.decree;
            let sound = self.source(decree, "checking").and_then(|mut source| {
                let mut chunk = Vec::new();
                while source.next(&mut chunk)? {}
                self.source(decree, "loading")
            });
            match sound {
                Ok(source) => return Ok(Some((certificate, source))),
                Err(error) if is_damage(&error) => self.set_aside(decree),
                Err(error) => return Err(error),
            }
        }
    }

    /// After an error, each sealed snapshot is still in its place.
    pub(super) fn load_all(&mut self) -> io::Result<()> {
        let mut damaged = Vec::new();
        for stored in self.store.try_stored()? {
            if !self.load(&stored)? {
                damaged.push(stored.decree);
            }
        }
        damaged
            .into_iter()
            .for_each(|decree| self.store.set_aside(decree));
        Ok(())
    }

    /// Returns false if the snapshot is sealed and damaged.
    fn load(&mut self, stored: &StoredSnapshot) -> io::Result<bool> {
        let decree = stored.decree;
        let certificate =
            certificate_file::parse(&stored.certificate, &self.bounds, self.is_signed);
        let certificate = certificate.filter(|certificate| {
            let claims: Vec<SignedSnapshot> = certificate.claims().collect();
            certificate.snapshot.decree == decree && self.verifier.prove(&claims).is_ok()
        });
        let listed = self.piece(decree, 0)?;
        let manifest = certificate.as_ref().zip(listed.as_ref());
        let manifest = manifest
            .and_then(|(proved, bytes)| Manifest::parse(&self.scope, proved.snapshot.root, bytes));
        match (certificate, manifest) {
            (Some(certificate), Some(manifest)) if stored.sealed => {
                self.insert(KeptSnapshot {
                    decree,
                    root: certificate.snapshot.root,
                    manifest,
                    certificate: Some(certificate.clone()),
                });
                self.report(SnapshotOutcome::Held(Box::new(certificate)));
            }
            // In mode crash nobody signs, so there a certificate says nothing of whose it is.
            (Some(_), None) if stored.sealed && self.is_signed => return Ok(false),
            // A power cut may undo a part of a removal.
            _ if stored.sealed && stored.certificate.is_empty() => return Ok(false),
            (certificate, _) if stored.sealed => {
                let root = certificate.map(|certificate| certificate.snapshot.root);
                self.check_own(decree, listed.as_deref(), root)?;
                return Ok(false);
            }
            (Some(certificate), manifest) if self.receiving.is_none() => {
                let mut held = Vec::new();
                if let Some(manifest) = &manifest {
                    for chunk in 0..manifest.len() {
                        let bytes = self.piece(decree, place(chunk + 1))?;
                        held.push(bytes.is_some_and(|it| manifest.proves(&self.scope, chunk, &it)));
                    }
                }
                self.receiving = Some(Receiving {
                    held,
                    certificate,
                    manifest,
                });
            }
            // A transfer that a power cut ended. Other learners have this snapshot.
            _ => self.store.remove(decree),
        }
        Ok(true)
    }

    /// Fails if a snapshot that does not verify is whole, and so of another cluster or format: its
    /// manifest has the right length, but neither its digests nor its `root` are of this cluster.
    fn check_own(
        &mut self,
        decree: Decree,
        manifest: Option<&[u8]>,
        root: Option<Digest>,
    ) -> io::Result<()> {
        let Some(manifest) = manifest.and_then(Manifest::parse_unproved) else {
            return Ok(());
        };
        let mut rebuilt = Manifest::default();
        for chunk in 0..manifest.len() {
            match self.piece(decree, place(chunk + 1))? {
                Some(bytes) if !manifest.proves(&self.scope, chunk, &bytes) => {
                    rebuilt.push(&self.scope, &bytes);
                }
                _ => return Ok(()),
            }
        }
        let is_root = |root| Manifest::parse(&self.scope, root, &rebuilt.to_bytes()).is_some();
        if manifest.is_empty() || root.is_some_and(is_root) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the snapshot after decree {decree} belongs to another cluster, epoch or release"
        )))
    }

    /// None if it is missing or cut short.
    fn piece(&mut self, decree: Decree, place: u32) -> io::Result<Option<Body>> {
        match self.store.get(decree, place) {
            Err(error) if is_damage(&error) => Ok(None),
            read => read.map(Some),
        }
    }
}
