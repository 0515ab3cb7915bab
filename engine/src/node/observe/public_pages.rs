//! What a node shows to anybody, and the notes that readers leave. All its loops share them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most notes that wait. Each may cost the check of a signature. Their senders repeat them.
const NOTES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct PublicPages {
    pages: Mutex<BTreeMap<u32, Arc<[u8]>>>,
    notes: Mutex<Vec<Vec<u8>>>,
}

impl PublicPages {
    pub fn get(&self, number: u32) -> Option<Arc<[u8]>> {
        lock(&self.pages).get(&number).cloned()
    }

    pub fn set(&self, number: u32, content: Vec<u8>) {
        lock(&self.pages).insert(number, content.into());
    }

    pub fn on_note(&self, note: &[u8]) {
        let mut notes = lock(&self.notes);
        if notes.len() < NOTES_MAX {
            notes.push(note.to_vec());
        }
    }

    pub fn take_notes(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut lock(&self.notes))
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
