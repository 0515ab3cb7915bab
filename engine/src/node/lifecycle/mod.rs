//! How a node begins and continues: new clusters, journals, joining, backups.

pub mod backup;
pub mod durable;
pub(crate) mod earlier_process;
pub mod epoch_journals;
pub(crate) mod epoch_removal;
mod first_state;
mod folders;
mod format2_requests;
pub(crate) mod heritage;
pub(crate) mod inheritance;
pub(crate) mod kept_state;
pub(crate) mod machine_check;
pub mod migration;
pub(crate) mod moved_client;
pub mod newcomer;
pub mod newcomer_port;
mod patient_folder;
pub(crate) mod replica_setup;
pub(crate) mod restoration;
pub(crate) mod role_layout;
pub(crate) mod salvage;
mod state_place;
pub mod testnet;
