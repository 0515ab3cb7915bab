//! Directed tests of the keeper and the upkeep. Each stages the files and the peers of one learner,
//! and runs only the jobs that it is about.

mod disk;
mod keeper;
mod machine;
mod network;
mod readers;
mod repair;
mod retention;
mod scene;
mod scrub;
