//! All keys that a world has made for its clients, and which of them made each bundle.
//!
//! The oracles take the maker of a bundle from here, and never from its mark.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use twostep_crypto::{Identity, Scope};
use twostep_engine::__private::members::NewKeys;
use twostep_engine::clients::ClientDirectory;
use twostep_engine::types::ClientId;
use xxhash_rust::xxh3::xxh3_128;

#[derive(Default)]
pub(in crate::world) struct Keyring {
    /// By the id of the keys: the client for which they were made.
    keys: BTreeMap<ClientId, (ClientId, Arc<Identity>)>,
    proofs: BTreeSet<(ClientId, String)>,
    /// By the hash of the digested bytes.
    makers: BTreeMap<u128, ClientId>,
}

impl Keyring {
    pub fn add_client(&mut self, first: Arc<Identity>) {
        let client = first.public().client_id();
        self.keys.insert(client, (client, first));
    }

    /// Keys that nobody has.
    pub fn fresh(&self) -> Arc<Identity> {
        let mut seed = [2; 32];
        seed[..8].copy_from_slice(&(self.keys.len() as u64).to_le_bytes());
        Arc::new(Identity::from_seed(seed))
    }

    /// Makes keys for a client, with the proof of their possession.
    pub fn make_for(&mut self, client: ClientId, scope: &Scope) -> NewKeys {
        let identity = self.fresh();
        let new = NewKeys::proved(&identity, client, scope);
        self.proofs
            .extend(new.proof.clone().map(|proof| (client, proof)));
        self.keys
            .insert(identity.public().client_id(), (client, identity));
        new
    }

    pub fn are_proved(&self, client: ClientId, new: &NewKeys) -> bool {
        let proof = new.proof.clone();
        proof.is_some_and(|proof| self.proofs.contains(&(client, proof)))
    }

    pub fn identity(&self, keys: ClientId) -> Arc<Identity> {
        Arc::clone(&self.keys[&keys].1)
    }

    pub fn client_of(&self, keys: ClientId) -> ClientId {
        self.keys.get(&keys).map_or(keys, |(client, _)| *client)
    }

    /// Those of a client's keys that a list has.
    pub fn listed(&self, client: ClientId, list: &ClientDirectory) -> Vec<ClientId> {
        let all = list.iter().map(|(keys, _)| keys);
        all.filter(|keys| self.client_of(*keys) == client).collect()
    }

    pub fn on_made(&mut self, content: &[u8], keys: ClientId) {
        self.makers.insert(xxh3_128(content), keys);
    }

    /// None for the bundles of tests and liars that have only first keys.
    pub fn maker_of(&self, content: &[u8]) -> Option<ClientId> {
        let is_used = !self.makers.is_empty();
        is_used.then(|| self.makers.get(&xxh3_128(content)).copied())?
    }
}
