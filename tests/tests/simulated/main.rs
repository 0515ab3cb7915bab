//! Whole clusters in the simulator.

mod agreed_time;
mod alone;
mod authenticators;
mod beyond_the_bound;
mod big_mac;
mod client_mix;
mod epochs;
mod few_learners;
mod frontiers;
mod hand_over;
mod liars;
mod liveness;
mod lost_disks;
mod lying_reporters;
mod many_nodes;
mod mixed;
mod mutants;
mod poisoned_window;
mod scripts;
mod service;
mod signatures;
mod slow_links;
mod swarm;
mod tentative;
mod transfers;
mod two_steps;
