//! How a node begins and continues: new clusters, journals, joining, backups.

pub mod backup;
pub mod durable;
pub mod epoch_journals;
pub mod newcomer;
pub mod newcomer_port;
pub mod testnet;
