//! The files and options of nodes and clients.

pub(crate) mod backup_manifest;
pub(crate) mod backup_progress;
pub(crate) mod bearer_token;
mod cgroup;
pub mod client_folder;
pub mod cluster;
pub mod config;
pub mod epochs;
pub mod file;
pub mod fitted_options;
pub mod folder;
pub mod format;
pub mod journal_room;
pub(crate) mod later_options;
pub mod machine_record;
pub(crate) mod memory_budget;
pub(crate) mod migrated_file;
pub(crate) mod order_only;
pub(crate) mod own_client;
pub mod remote_cluster;
pub(crate) mod secret_file;
pub(crate) mod secrets;
pub mod settings;
pub(crate) mod shared_machine;
pub mod tunables;
pub mod units;
