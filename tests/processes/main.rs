//! End to end: the `twostep` command as its users run it, real processes over loopback.
//!
//! Every wait has a bound. Each test has its own ports and folder, and ends the processes that it
//! started.

mod advice;
mod applications;
mod backups;
mod bench;
mod chaos;
mod clients;
mod clocks;
mod command;
mod dev;
mod discovery;
mod drivers;
mod durable;
mod faults;
mod formats;
mod founding;
mod full_disks;
mod greedy;
mod jobs;
mod lanes;
mod lies;
mod limits;
mod links;
mod locks;
mod logs;
mod machines;
mod members;
mod migrations;
mod newcomers;
mod nodes;
mod order;
mod order_http;
mod passive;
mod proofs;
mod recipes;
mod repeats;
mod scripts;
mod snapshots;
mod starts;
mod states;
mod support;
mod udp;
mod upgrades;
mod wrong_starts;
