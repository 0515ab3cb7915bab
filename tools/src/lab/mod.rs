//! The lab: commands that start clusters on this machine or in the simulator, load them, break them and judge them.

mod agreement;
pub mod baseline;
pub mod bench;
pub mod chaos;
pub mod check;
mod cluster;
mod cluster_flags;
mod compare;
pub mod dev;
mod drivers;
mod faults;
mod followed;
mod growth;
mod identities;
mod key_flags;
mod laggard;
pub mod lies;
mod load;
mod measure;
mod old_copy;
mod pages;
mod process;
mod process_fault;
mod second_client;
pub mod sim;
mod stages;
mod sweep;
