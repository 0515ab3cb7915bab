//! What a node knows about its application.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use prost::bytes::Bytes;
use tracing::{info, warn};
use twostep_crypto::Identity;
use twostep_engine::__private::{OwnClient, Rule};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::state_machine::{StateTrouble, TroubleKind};
use twostep_engine::node::NodeConfig;
use twostep_engine::node::tunables::Durability;

use super::connection::Address;
use super::error::OptionsError;
use super::genesis::Genesis;
use super::genesis_file;

/// In the node's folder.
const STORE_FILE: &str = "blocks.redb";
const APP_STATE_FILE: &str = "app_state.json";
const GENESIS_FILE: &str = "genesis.json";

/// What a node knows about its application.
#[derive(Debug)]
pub struct AbciOptions {
    pub(super) url: String,
    pub(super) address: Address,
    pub(super) genesis: Genesis,
    pub(super) store: PathBuf,
    pub(super) syncs: bool,
    pub(super) takes_snapshots: bool,
    /// It signs blocks. A mirror has none.
    pub(super) identity: Option<Arc<Identity>>,
    /// It orders blocks. A mirror has none.
    pub(super) client: Option<OwnClient>,
}

impl AbciOptions {
    /// Reads the option `abci`, and `genesis.json` or `app_state.json` if the node's folder has one.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn of(config: &NodeConfig) -> Result<AbciOptions, OptionsError> {
        let first = &config.first_epoch().configuration;
        Ok(AbciOptions {
            takes_snapshots: config.options.abci_snapshots,
            syncs: config.options.durability == Durability::Sync,
            identity: Some(Arc::clone(&config.identity)),
            client: Some(OwnClient::of(config)),
            ..AbciOptions::of_mirror(&config.folder, &config.options.abci, first)?
        })
    }

    /// The same for a mirror with this folder, of the cluster with this `first` epoch.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn of_mirror(
        folder: &Path,
        url: &str,
        first: &Configuration,
    ) -> Result<AbciOptions, OptionsError> {
        Ok(AbciOptions {
            url: url.to_owned(),
            address: url.parse()?,
            genesis: genesis(folder, first)?,
            store: folder.join(STORE_FILE),
            takes_snapshots: true,
            syncs: true,
            identity: None,
            client: None,
        })
    }

    pub(super) fn store_trouble(&self, error: &redb::Error) -> StateTrouble {
        StateTrouble {
            kind: match error {
                redb::Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
                    TroubleKind::Full
                }
                _ => TroubleKind::Failing,
            },
            what: format!(
                "cannot use {} (if it is damaged, delete it and the data of the application)",
                self.store.display()
            ),
            why: error.to_string(),
        }
    }
}

fn genesis(folder: &Path, first: &Configuration) -> Result<Genesis, OptionsError> {
    let (path, app_state) = (
        folder.join(GENESIS_FILE),
        read(folder.join(APP_STATE_FILE))?,
    );
    match read(path.clone())? {
        Some(_) if !Rule::AbciGenesis.holds_in(first.version()) => {
            warn!(
                "{}: ignored, because the cluster began in protocol version 1",
                path.display()
            );
        }
        Some(bytes) => {
            let parsed = match app_state {
                Some(_) => Err(format!("{APP_STATE_FILE} is beside it; remove one of them")),
                None => genesis_file::parse(&bytes),
            };
            let invalid =
                |why| OptionsError::AppState(path, io::Error::new(io::ErrorKind::InvalidData, why));
            let genesis = Genesis::of_file(parsed.map_err(invalid)?);
            let (chain, digest) = (
                &genesis.consensus.chain_id,
                hex::encode(&genesis.consensus.genesis),
            );
            info!("the chain {chain:?} has the genesis {digest}");
            return Ok(genesis);
        }
        None => {}
    }
    Ok(Genesis::of(
        first,
        app_state.map_or(Bytes::from_static(b"{}"), Bytes::from),
    ))
}

/// A link to nowhere is an error, and no absent file.
fn read(path: PathBuf) -> Result<Option<Vec<u8>>, OptionsError> {
    match fs::read(&path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        Err(error) => Err(OptionsError::AppState(path, error)),
    }
}
