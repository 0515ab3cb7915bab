//! For the other crates of twostep only. It may change in any release.

use std::path::Path;
use std::time::Duration;

pub use twostep_net::__private::{Delivery, first_to_answer};
use twostep_net::Transport;

pub use twostep_protocol::__private::{Notice, Rule, Space, mark, mark_if, record_marks};

pub use crate::body_coding::{ENCODED_BODY, encodes_body};
pub use crate::client::revocation::Revocation;
use crate::client::{Client, Cluster};
use crate::configuration::Configuration;
use crate::discovery::profile::Profile;
pub use crate::disk::file_system::{metadata, open as open_file, remove_file, rename};
pub use crate::disk::mounted::{Access, FileSystem, Metadata, Mounted, mount};
pub use crate::disk::newer::NEWER_FILE;
pub use crate::equal_answers::EqualAnswers;
pub use crate::execution::append_batch::BatchHead;
pub use crate::execution::kind::MachineKind;
pub use crate::hindrance::Hindrance;
pub use crate::mirror::saving::Saving;
use crate::node::backup::{Backup, BackupError};
pub use crate::node::lifecycle::heritage::Heritage;
pub use crate::node::lifecycle::role_layout::{RoleLayout, assign_roles};
pub use crate::node::links::own_name::loopback_warning;
pub use crate::node::observe::appends::{hindrance, status_json};
pub use crate::node::observe::chain_progress::ChainProgress;
pub use crate::node::observe::safe_to_stop::{needs_earlier_status, why_unsafe_to_stop};
pub use crate::node::observe::space::SpaceStatus;
pub use crate::node::observe::storage::StorageStatus;
pub use crate::node::observe::verdict::{are_all_sound, is_quorum_sound};
pub use crate::node::observe::vote_ahead::VoteAhead;
pub use crate::node::order::backed_up::BackedUpOrder;
pub use crate::node::setup::bearer_token::{BearerToken, BearerTokens};
pub use crate::node::setup::format::parse_generated;
pub use crate::node::setup::own_client::OwnClient;
pub use crate::node::setup::secret_file::{SecretFile, SecretKind};
pub use crate::node::setup::secrets::{Admission, Secrets};
pub use crate::node::setup::shared_machine::options_of_node;
use crate::node::testnet::{self, TestnetError, TestnetPlan};
pub use crate::order::holdings::{Holdings, common_floor, copies, even_ranges};
use crate::order::inquiry::Inquiry;
pub use crate::order::inquiry::SnapshotReport;
use crate::order::messages::Content;
pub use crate::platform::{Entered, Next, Platform, Task, enter, wall_clock};
pub use crate::proof::write::{ProofForm, write_proof};
#[cfg(feature = "store")]
pub use crate::store::key_value::pages::on_large_store;
#[cfg(feature = "store")]
pub use crate::store::recipes::watch::Watched;
use crate::types::NodeId;
use crate::{Mirror, StateMachine};

/// What f+1 learners say that they run. It blocks for at most `patience`.
pub fn ask_machine(
    cluster: &Cluster,
    transport: Transport,
    patience: Duration,
) -> Option<MachineKind> {
    let told = Profile::ask(&cluster.configuration, &cluster.nodes, transport, patience);
    told.map(|profile| profile.state_machine)
}

/// `stands_for`: how long the next block has been due, if that is too long.
pub fn report_chain(
    stall: &crate::node::Stall,
    progress: ChainProgress,
    stands_for: Option<Duration>,
) {
    *crate::disk::lock(&stall.chain) = Some((progress, stands_for));
}

/// Whether the node has read its files, and does not end yet.
pub fn is_running(stall: &crate::node::Stall) -> bool {
    stall.is_running()
}

/// The store on disk of a node. Its scrub obeys the options of that node.
///
/// # Errors
/// Those of [`DiskKeyValue::open`](crate::store::key_value::DiskKeyValue::open).
#[cfg(feature = "store")]
pub fn open_store(
    place: &crate::StatePlace,
) -> Result<crate::store::key_value::DiskKeyValue, crate::execution::state_machine::StateTrouble> {
    crate::store::key_value::DiskKeyValue::open_with(
        &place.folder()?,
        place.cache_bytes,
        &place.scrub,
    )
}

/// How many calls of a client were executed, and the sum of their times from sending to the answer.
pub fn flights(core: &crate::client::ClientCore) -> (u64, Duration) {
    core.flights
}

/// The learners for which a change has to wait, if only `ready` are up and have the state.
pub fn awaited_learners(
    now: &Configuration,
    next: &crate::configuration::Successor,
    ready: crate::types::NodeSet,
) -> crate::types::NodeSet {
    crate::execution::safe_change::awaited_learners(now, next, ready)
}

/// [`testnet::create`] for a cluster with this heritage.
///
/// # Errors
/// The same.
pub fn create_at(
    folder: &Path,
    plan: &TestnetPlan,
    heritage: &Heritage,
) -> Result<Configuration, TestnetError> {
    create_in_layout(folder, plan, RoleLayout::Shared, heritage)
}

/// [`create_at`] with this layout. The plan has an address for each of its nodes.
///
/// # Errors
/// The same.
pub fn create_in_layout(
    folder: &Path,
    plan: &TestnetPlan,
    layout: RoleLayout,
    heritage: &Heritage,
) -> Result<Configuration, TestnetError> {
    testnet::create_at(folder, plan, layout, heritage)
}

/// [`Backup::verify`], which also tells what the backup has of the order.
///
/// # Errors
/// The same.
pub fn verify_backup(backup: Backup) -> Result<(u64, Option<BackedUpOrder>), BackupError> {
    backup.verify_all()
}

/// Lets a copy of `backup` share the files of the order with the backup in `previous`.
///
/// # Errors
/// If that is no backup of the same cluster.
pub fn backup_after(backup: Backup, previous: &Path) -> Result<Backup, BackupError> {
    backup.after(previous)
}

/// Lets a copy of `backup` tell the progress of both the state and the order.
pub fn backup_telling(backup: Backup, progress: salvage::Progress) -> Backup {
    backup.telling(progress)
}

/// # Errors
/// If the folder holds a cluster, so that [`create_at`] would refuse it.
pub fn check_unused(folder: &Path) -> Result<(), TestnetError> {
    testnet::check_unused(folder)
}

/// Backups with a tail, and restores from several of them.
pub mod salvage {
    pub use crate::node::lifecycle::moved_client::move_client;
    pub use crate::node::lifecycle::salvage::capture::{capture, capture_without_snapshot};
    pub use crate::node::lifecycle::salvage::hearing::names;
    pub use crate::node::lifecycle::salvage::merged::{OldClients, Salvage};
    pub use crate::node::lifecycle::salvage::settlement::{
        Choices, Dispute, Settlement, Unconfirmed,
    };
    pub use crate::node::lifecycle::salvage::source::Source;
    pub use crate::node::order::salvaged::StoredOrder;
    pub use crate::node::setup::backup_manifest::share_backup;
    pub use crate::node::setup::backup_progress::{Portion, Progress};
    pub use twostep_protocol::__private::{Claim, Testimony, salvageable};
}

/// What a learner says of its order. None if it is silent, or runs a release before 0.3.0.
pub async fn ask_holdings(client: &Client, learner: NodeId) -> Option<Holdings> {
    let Content::Bytes(bytes) = client.inquire(learner, Inquiry::Holdings).await?.content else {
        return None;
    };
    postcard::from_bytes(&bytes)
        .ok()
        .filter(Holdings::is_bounded)
}

/// What a learner says of its snapshots. None if it is silent, or runs a release before 0.4.0.
pub async fn ask_snapshots(client: &Client, learner: NodeId) -> Option<SnapshotReport> {
    let Content::Bytes(bytes) = client.inquire(learner, Inquiry::Snapshots).await?.content else {
        return None;
    };
    postcard::from_bytes(&bytes).ok()
}

/// Why the cluster cannot append, if more nodes than may lie have lately told this client.
pub fn told_hindrance(client: &Client) -> Option<Hindrance> {
    client.hindrance()
}

/// Some while more nodes than may lie say that this client is revoked.
pub fn revocation(client: &Client) -> Option<Revocation> {
    client.revocation()
}

/// Waits for a [`revocation`].
pub async fn until_revoked(client: &Client) -> Revocation {
    client.until_revoked().await
}

/// The proposers and learners to which the client has no link, with the reasons.
pub async fn missing_links(client: &Client) -> Vec<(NodeId, String)> {
    client.missing_links().await.unwrap_or_default()
}

/// [`Client::ask_directly`], but None if the learner surely has not got the question.
pub async fn ask_directly_if_linked(
    client: &Client,
    node: NodeId,
    question: &[u8],
) -> Option<Result<Vec<u8>, crate::client::DirectError>> {
    match client.exchange(node, question).await {
        Ok(answer) => Some(Ok(answer)),
        Err(error) => error.map(Err),
    }
}

/// Tells a learner that the client has no link to `node`.
pub async fn report_missing_link(client: &Client, learner: NodeId, node: NodeId) {
    client
        .inquire(learner, Inquiry::NoLink { node: node.0 })
        .await;
}

/// The first decree that was ordered under this rule, as far as the folder knows.
pub fn first_decree_under(rule: Rule, folder: &crate::ClientFolder) -> Option<u64> {
    let epochs = folder.epochs_with(&[]).ok()?;
    let first = epochs
        .iter()
        .position(|epoch| rule.holds_in(epoch.version()))?;
    Some(if first == 0 {
        1
    } else {
        epochs[first].base().0 + 1
    })
}

/// Lets a mirror without a state take the state machine of its cluster, if `others` makes that.
pub fn let_inherit<S: StateMachine>(mirror: &mut Mirror<S>, others: fn(MachineKind) -> Option<S>) {
    mirror.others = Some(others);
}

/// [`NodeArgs::run_with`](crate::NodeArgs::run_with) for `twostep node`, which obeys the option `state_machine`.
#[cfg(feature = "program")]
pub fn run_command(
    args: &crate::NodeArgs,
    speaks_abci: bool,
    build: impl FnOnce(
        crate::NodeBuilder,
    ) -> Result<crate::Node, Box<dyn std::error::Error + Send + Sync>>,
) -> std::process::ExitCode {
    args.run_as(crate::node::Program::Command { speaks_abci }, 0, build)
}

/// A builder with the same settings, but without a hook.
#[cfg(feature = "program")]
pub fn builder_like(builder: &crate::NodeBuilder) -> crate::NodeBuilder {
    builder.again()
}

/// The host of a node, for the simulator and for clusters in memory.
pub mod host {
    use std::path::Path;
    use std::sync::Arc;

    use twostep_crypto::Identity;

    use crate::message::Birth;
    pub use crate::node::host::execution::NodeExecutor;
    pub use crate::node::host::hosted::Beginning;
    pub use crate::node::host::ports::{Links, NextEpoch, Simulator};
    pub use crate::node::host::replica_host::Host;
    pub use crate::node::host::start::{Machines, Start, Surroundings};
    pub use crate::node::lifecycle::restoration::Restoration;
    pub use crate::node::order::{Bulletin, FollowerLink, OrderView, PeerMessage};
    use crate::node::setup::epochs::Epochs;
    use crate::node::{ClusterFile, NodeConfig, NodeError, NodeOptions};
    use crate::types::NodeId;

    /// The configuration of a node whose cluster file, keys and options are in no file.
    ///
    /// # Errors
    /// If the births in `folder` cannot be read, or the node is no member after them.
    pub fn config(
        folder: &Path,
        first: ClusterFile,
        identity: &Arc<Identity>,
        options: NodeOptions,
    ) -> Result<NodeConfig, NodeError> {
        Ok(NodeConfig::of(folder, first, identity, options)?)
    }

    /// Fills the empty folder of a member. Without `options` it gets no journal.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn found(
        folder: &Path,
        cluster: (&ClusterFile, &[Birth]),
        node: NodeId,
        options: Option<&NodeOptions>,
    ) -> Result<(), NodeError> {
        Epochs::found(folder, cluster, node, options)
    }
}

/// A client gets the notice in which a crowded leader asks for this gap.
pub fn tell_crowding(
    client: &mut crate::client::ClientCore,
    from: NodeId,
    gap: Duration,
    now: crate::types::Time,
) {
    client.on_crowding(from, gap, now);
}

/// Calls that still wait for room before this time end as busy.
pub fn bound_waiting(client: &mut crate::client::ClientCore, deadline: crate::types::Time) {
    client.bound_waiting(deadline);
}

/// The order, for the gateway and the simulator.
pub mod order {
    use crate::client::{
        CallRefused, Client, ClientCore, Cursor, FollowError, Follower, Freshness,
    };
    pub use crate::execution::append_batch::{BatchHead, encode_call};
    pub use crate::execution::append_keys::KeyLimits;
    use crate::execution::changes::Keys;
    use crate::execution::executor::Executor;
    pub use crate::order::awaited_change::{AwaitedChange, ChangeStep};
    pub use crate::order::held::{Head, Held, Stripe};
    pub use crate::order::inquiry::Inquiry;
    pub use crate::order::links::{Asked, Links, Progress, Replier};
    use crate::order::reader::{Read, Reader};
    pub use crate::order::tail::{Tail, TailStep};
    #[cfg(feature = "store")]
    pub use crate::store::key_value::changes::keys_of;
    use crate::types::{Decree, Time};
    pub use twostep_protocol::__private::Allowances;

    /// Gives a new executor a table of keys that a simulated run can fill.
    pub fn limit_keys<S: crate::StateMachine>(executor: &mut Executor<S>, limits: KeyLimits) {
        executor.key_limits = limits;
    }

    /// Gives the gate of a new executor's node allowances that a simulated run can use up.
    pub fn limit_waste<S: crate::StateMachine>(executor: &mut Executor<S>, allowances: Allowances) {
        executor.set_allowances(allowances);
    }

    /// No call that has ended has a later decree. It waits while too few learners answer.
    ///
    /// # Errors
    /// [`FollowError`].
    pub async fn newest_decree(client: &Client) -> Result<Decree, FollowError> {
        client.newest_decree().await
    }

    /// Reads as a follower does after a read without an answer.
    ///
    /// # Errors
    /// Those of [`ClientCore::read`].
    pub fn read_persistently(
        core: &mut ClientCore,
        question: &[u8],
        freshness: Freshness,
        now: Time,
    ) -> Result<(), CallRefused> {
        core.read_persistently(question, freshness, 0, now)
    }

    /// Waits until a decree after this one may have changed the state. False if the caller must poll.
    pub async fn await_change(client: &Client, since: Decree) -> bool {
        client.await_change(Keys::default(), since).await.is_some()
    }

    /// Bounds what a follower holds and has asked for. One decree may exceed that.
    pub fn set_window(follower: &mut Follower<'_>, bytes: usize) {
        follower.following.set_window(bytes);
    }

    /// The follower fetches a decree after this one only when its owner waits for it.
    pub fn read_ahead_to(follower: &mut Follower<'_>, last: Option<Decree>) {
        let end = last.map_or(u64::MAX, |last| last.0.saturating_add(1));
        follower.following.reader.fetcher.bounds.ahead_end = end;
    }

    /// What a follower holds and has asked for.
    pub fn held_bytes(follower: &Follower<'_>) -> usize {
        follower.held_bytes()
    }

    /// Returns its id, too.
    pub fn parse_asked(message: &[u8]) -> Option<(u64, Asked)> {
        let (id, request) = crate::order::request::OrderRequest::parse(message)?;
        Some((id, request.asked()?))
    }

    /// One step of a follower's reader, with a window of this many bytes.
    pub fn step_reader(
        reader: &mut Reader,
        links: &mut impl Links,
        window: usize,
    ) -> Progress<Read> {
        reader.fetcher.bounds.window_bytes = window;
        reader.step(links, true)
    }

    /// A decree that is known to be decided.
    pub fn served(follower: &Follower<'_>) -> Decree {
        follower.served_decree()
    }

    /// The follower has given all operations up to this decree.
    pub fn passed(follower: &Follower<'_>) -> Decree {
        Decree(follower.next_decree().0 - 1)
    }

    /// # Errors
    /// Unless the cursor is of this cluster.
    pub fn check_cursor(client: &Client, cursor: Cursor) -> Result<Cursor, FollowError> {
        client.check_cursor(cursor)
    }

    /// No decree after this one has an operation up to the cursor.
    pub fn last_operation(cursor: Cursor) -> Decree {
        cursor.last_operation()
    }

    /// The same place, which stays valid if a restore loses only decrees after `last`.
    pub fn with_last_operation(cursor: Cursor, last: Decree) -> Cursor {
        cursor.with_last_operation(last)
    }
}

/// What the streams of the gateway need beside a follower.
pub mod streams {
    pub use crate::client::offsets::{newest_offset, offset_after, oldest_offset, parse_offset};
    pub use crate::client::streams::ends::EndDecrees;
    pub use crate::client::streams::excerpt::Excerpt;
    pub use crate::client::streams::start::{check_kept, is_at_end, reached_decree, resume};
    pub use crate::client::streams::time_search::decree_before;
    pub use crate::execution::entries::Entry;
}

/// What the gateway and the tools need for named consumers, `--order` and `cluster set retention`.
pub mod consumers {
    pub use crate::client::consumers::commit_joiner::CommitJoiner;
    pub use crate::client::consumers::pages::ConsumerPages;
    pub use crate::client::consumers::position::{consumer_json, consumer_owner};
    pub use crate::client::consumers::requests::{call, newest_operation, read_state};
    pub use crate::client::consumers::{release, rewind};
    pub use crate::node::observe::consumers::{setting_in_words, status_lines};
    pub use crate::node::setup::order_only::fit_to_order;

    /// The options of one learner. 0 is no limit.
    pub struct OwnRetention {
        pub order_bytes: u64,
        pub order_age_s: u64,
    }

    pub fn own_retention(news: &crate::discovery::News) -> Option<OwnRetention> {
        news.profile.map(|profile| OwnRetention {
            order_bytes: profile.order_bytes,
            order_age_s: profile.order_age_s,
        })
    }
}

/// Records, offsets and compression, for the gateway, the tools and the simulator.
pub mod records {
    pub use crate::client::appending::append_content;
    pub use crate::client::backlog::Queued;
    pub use crate::client::records::content::Content;
    pub use crate::client::records::draft::{Draft, encode_content};
    pub use crate::client::records::json::{RecordLine, write_attribute_fields};
    pub use crate::execution::append_batch::{encode_single, requests_of};
    pub use crate::execution::entries::Unpacked;
    pub use crate::execution::founding::Founding;
    pub use crate::execution::offsets::{OffsetAfter, Scale};
    pub use crate::execution::records::annex::{Annex, MARK_BYTES_MAX};
    pub use crate::execution::records::answer::{Details, Flaw, Opening};
    pub use crate::execution::records::attributes::Attributes;
    pub use crate::execution::records::compression::EXPANSION_MAX;
    pub use crate::execution::records::{PLAIN_RECORDS_MAX, RECORDS_MAX};

    /// The offset of the first operation of a decree that a learner still has in memory. None before
    /// protocol version 5.
    pub fn first_offset(recent: &crate::execution::recent::Recent, decree: u64) -> Option<u64> {
        let (_, link) = recent.get(decree)?;
        let has_offset = decree >= recent.offsets.scale.as_ref()?.since;
        link.filter(|_| has_offset)
            .map(crate::execution::link::Link::first_offset)
    }
}

/// Named producers, for the gateway and the simulator.
pub mod producers {
    pub use crate::client::pipeline::{Fate, Pipeline, Settled};
    pub use crate::client::producer::names::{Names, Opened, Produced};
    pub use crate::execution::producers::wire::{
        Form, Generation, Join, NamedAppend, Place, ProducerAnswer, ProducerRequest, ProducerState,
        Refusal, is_valid_name,
    };
}

/// The agreed retention and named consumers, for the gateway, the tools and the simulator.
pub mod retention {
    pub use crate::execution::retention::setting::{
        AdminSignature, Retention, RetentionChange, RetentionSetting, nonce_for_order, only_orders,
    };
    pub use crate::execution::retention::wire::{
        ConsumerId, ConsumerState, Report, RetentionAnswer, RetentionRefusal, RetentionRequest,
        RetentionState,
    };
}

/// The lease of gateways and their groups, for the gateway and the simulator.
pub mod groups {
    pub use crate::client::consumers::groups::{call, read};
    pub use crate::execution::retention::groups::wire::{
        ADDRESS_BYTES_MAX, Action, Gateway, GroupAnswer, GroupRefusal, GroupRequest, LEASE,
        LeaseState, METADATA_BYTES_MAX, Position, Ticket,
    };
}

/// Members, the keys of clients and the history, for the gateway, the tools and the simulator.
pub mod members {
    pub use crate::client::consumers::members::{Names, read_history, read_members};
    pub use crate::execution::edits::{NewKeys, Rights};
    pub use crate::execution::history::{Entry, Happening, Item, Named, OWN_MAX, SIGNED_MAX};
    pub use crate::execution::members::names::{NAME_RULE, is_valid_name};
    pub use crate::execution::members::{
        ClientName, MEMBERS_MAX, Member, Owner, REKEY_PERIOD, REKEYS_MAX,
    };
    pub use crate::execution::retention::grace::GRACE_PERIOD;
    pub use twostep_protocol::__private::{by_keys, name_client, named_client};
}

/// The requests of protocol version 5, usage and quotas, for the gateway, the tools and the simulator.
pub mod quotas {
    pub use crate::client::appending::append_or_quota;
    pub use crate::client::quota::{call_cluster, check_quota_first, read_settings};
    pub use crate::client::quota_watch::QuotaWatch;
    pub use crate::execution::cluster_request::{
        ClusterAnswer, ClusterChange, ClusterRefusal, ClusterRequest,
    };
    pub use crate::execution::edits::Edit;
    pub use crate::execution::settings::{AgreedSettings, REPAIR_BYTES_PER_S_MIN};
    pub use crate::execution::usage::ClientUsage;
    pub use crate::node::observe::usage::{usage_in_words, usage_lines};

    /// Whether this executor would refuse the client's next operation because of its quota.
    pub fn is_full<S: crate::StateMachine>(
        executor: &crate::execution::executor::Executor<S>,
        client: crate::types::ClientId,
    ) -> bool {
        executor.quota_room(client) == Some(0)
    }

    /// Whether the leader has lately slowed this client, because too many of its requests appended nothing.
    pub fn is_throttled(client: &crate::Client) -> bool {
        client.is_throttled()
    }
}

/// Waits for the calls of a pool that are under way. No later one begins.
pub async fn drain(sessions: &crate::SessionPool) {
    sessions.drain().await;
}

/// [`Store::call`](crate::store::recipes::Store::call), just behind other operations whose replies do not matter.
///
/// # Errors
/// The same.
#[cfg(feature = "store")]
pub async fn call_behind(
    store: &crate::store::recipes::Store,
    before: &[Vec<u8>],
    operation: &[u8],
) -> Result<crate::client::Committed, crate::store::recipes::RecipeError> {
    store.call_behind(before, operation).await
}

/// Waits until the next look of a watch may find something.
#[cfg(feature = "store")]
pub async fn await_look(watch: &mut crate::store::recipes::Watch) {
    watch.wait().await;
}

/// [`MirrorHandle::serve`](crate::MirrorHandle::serve) with a token for `/query`.
///
/// # Errors
/// The same.
#[cfg(feature = "ops")]
pub fn serve_mirror<S: StateMachine + 'static>(
    mirror: &crate::MirrorHandle<S>,
    address: std::net::SocketAddr,
    token: Option<BearerToken>,
) -> anyhow::Result<std::net::SocketAddr> {
    mirror.serve_with(address, token)
}

/// The memory of this process.
pub fn resident_bytes() -> u64 {
    crate::node::resident_bytes()
}
