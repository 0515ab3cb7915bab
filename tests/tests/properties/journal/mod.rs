//! The journal over a folder in memory: what it gives back after damage, torn writes and power
//! cuts, and its bytes, pinned.

mod archive;
mod damage;
mod filmed_folder;
mod golden;
mod growth;
mod recycling;
mod samples;
mod sectors;
mod torn;
mod trouble;
