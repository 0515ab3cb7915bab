//! Every reachable state of one decree: agreement never breaks, and nothing gets stuck (protocol.md
//! sections 3, 6, 7).
//!
//! The simulator draws histories by chance; this test visits all of them, for one decree and a few
//! regencies. It calls the production functions [`select`] and [`vote_rule`] with the thresholds of
//! [`Quorums`]. Wrong versions of them are in [`twostep_sim::rules`]. The checker is stateright.
//!
//! ```text
//! cargo test --workspace --test model                       the small form: seconds
//! cargo test --workspace --test model -- --ignored full::   the full form: minutes
//! ```
//! `--nocapture` prints figures and traces. The full form adds the third regency of mode `fab`, the
//! fourth of modes `crash` and `lean`, two lying leaders among nine nodes, and S7, which needs
//! three regencies.
//!
//! Mode `lean` has a model of its own in `model/lean/`, described in `model/lean/decree.rs`.
//! Another one, `model/boundary/`, has many decrees and two epochs; `two_epochs.rs` there describes
//! it. `model/clocks.rs` has the clocks of mode `lean`. `model/tentative.rs` searches chains of
//! tentative answers, and `model/followers.rs` tentative notes.
//! `model/late_copies.rs` has appends that outlive their keys, and
//! `model/producers.rs` named producers. `model/usage.rs` has the debts of the gate.
//! `model/keys/` has clients that get new keys, and a member that resists its expulsion.
//! `model/salvage.rs` settles a decree from the votes of a
//! few survivors. The rest of this page is about one decree in modes `fab` and `crash`.
//!
//! # What a state is
//! | who | in the state |
//! |---|---|
//! | correct acceptor | its promise, its newest vote, and for each regency its report and the votes that it sent |
//! | f Byzantine acceptors | nothing: they have always sent everything that they could ever send |
//! | leaders in mode `fab` | nothing: **every** leader lies to everybody, and shows each acceptor any voucher that it can prove |
//! | leaders in mode `crash` | the one value that the leader of each regency proposed |
//! | learners | nothing: a value is chosen when enough correct acceptors voted that the liars can make a learner decide |
//! | network | nothing: each message may arrive at any later time, or never |
//!
//! Steps: an acceptor enters a regency and reports (`Gather`). It gets a voucher and a proposal,
//! and votes if `vote_rule` allows it (`NewRegency`, `Propose`). In mode `crash` a leader proposes.
//!
//! A voucher is any `n − f` reports for the regency by distinct signers. Liars sign any report with
//! a lower psn. `select` runs over every order of every such bag of reports (`model/voucher.rs`).
//!
//! # What is checked, in every state
//! - **Agreement** (CS2): no two values are chosen.
//! - **Anchoring** (I3′): below a correct vote for v, no other value is or can become chosen.
//! - **Never stuck**: all correct acceptors enter the next regency, and its leader is correct. Then
//!   `select` yields a plan, whatever liars report. The leader can get a value that fits, and the
//!   correct acceptors alone decide it.
//! - The checks are not empty: either value can be chosen, and the last regency can choose one
//!   while the other has votes.
//!
//! # Why so few states are enough
//! - *Liars that sent everything*: more reports and votes of liars only allow more vouchers and
//!   more decisions.
//! - *Every proof of leadership exists*: an acceptor may enter any higher regency at any time. That
//!   includes all pacemakers.
//! - *Bags*: correct acceptors run one program, and rules never read their names. So a state is a
//!   sorted list. `symmetry_loses_nothing` compares it with named acceptors.
//! - *Voucher and proposal in one step*: a leader that shows its voucher early could as well show
//!   it with its proposal, and only that proposal needs the plan.
//!   `merging_voucher_and_proposal_loses_nothing` compares it with plans that are kept.
//! - *Crashes*: a crashed acceptor takes no further step. `model/forgetful.rs` adds leaders that restart
//!   without their proposal. The simulator tests lost disks.
//! - *One decree*: a report promises for all decrees alike, and each decree has its own plan. The
//!   simulator and the tests of the wire check checkpoints, the window, bodies and signatures.
//! - *Two values*: a violation is about two. Two regencies are also checked with three.
//!
//! # Cost
//! Mode `fab`, n = 6, three regencies: 703,700 states, 3.4 million transitions, about 10 s on one
//! core. protocol.md counts 352,289, because it takes a state and the same one with A and B
//! exchanged for one; the test checks that number, too. stateright compares 64-bit fingerprints.
//! `model/walk.rs` counts whole states and must agree.
//!
//! [`select`]: twostep_engine::quorum::select
//! [`vote_rule`]: twostep_engine::protocol::ordering::rules::vote_rule
//! [`Quorums`]: twostep_engine::quorum::Quorums

mod acceptor;
mod boundary {
    mod broken;
    mod order;
    mod safe;
    mod two_epochs;
}
mod broken;
mod clocks;
mod counterexample;
mod decree;
mod followers;
mod forgetful;
mod form;
mod groups;
mod ids;
mod keys {
    mod expulsion;
    mod rotation;
    mod rules;
    mod scene;
}
mod late_copies;
mod lean {
    mod acceptor;
    mod broken;
    pub mod decree;
    mod engine;
    pub mod safe;
    mod voucher;
    mod words;
}
mod learners;
mod one_sync;
mod passive;
mod producers;
mod properties;
mod regency_votes;
mod safe;
mod salvage;
mod search;
mod tentative;
mod trusted_learners;
mod usage;
mod voucher;
mod walk;
mod words;
