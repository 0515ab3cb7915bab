//! The public names of `twostep-engine` in release 0.1.0.

items! {
    twostep_engine: self;
    twostep_engine::client: AdminError Answer AuthenticatorKeys CallError CallOutcome CallRefused
        Client ClientCore ClientCounters ClientEffects ClientOptions ClientSetup ClientTuning
        Cluster Committed ConnectError FollowError Follower Freshness OpenError OrderedOperation
        PoolError ReadError ReadOutcome Rejection Session SessionError SessionHandle SessionPool
        StreamStart Transaction;
    twostep_engine::client::AdminError: Refused Call Answer;
    twostep_engine::client::CallError: Rejected Refused Busy ReplyGone Unknown Stopped;
    twostep_engine::client::CallOutcome: Committed Rejected Busy Unknown;
    twostep_engine::client::CallRefused: WouldBlock Opening SessionLapsed Exhausted TooLarge Closed
        TooManySessions NotAgain;
    twostep_engine::client::ConnectError: Net Unreachable Thread Stopped;
    twostep_engine::client::FollowError: Gone Unsupported Read;
    twostep_engine::client::Freshness: Stale After Fresh;
    twostep_engine::client::OpenError: Rejected Busy Unknown;
    twostep_engine::client::PoolError: Unknown Session Aborted Call;
    twostep_engine::client::ReadError: NoAnswer Refused NoSession NotOrdered Stopped;
    twostep_engine::client::ReadOutcome: Answered Unanswered;
    twostep_engine::client::Rejection: Stale TooFar SeqReused SessionLapsed NeverSent;
    twostep_engine::client::SessionError: Open Refused Stopped;
    twostep_engine::client::StreamStart: Oldest Newest At;
    twostep_engine::client::bundling: self;
    twostep_engine::client::call_history: CALLS_MAX Call End HistoryError LINE_BYTES_MAX Recorder
        read;
    twostep_engine::client::call_history::End: Committed Rejected Busy Unknown Read;
    twostep_engine::client::call_history::HistoryError: Io Head Line CutShort TooLong;
    twostep_engine::client::facade: Client Session;
    twostep_engine::client::host: Application ClientLoop ClientTurn LoopTuning OutgoingHook;
    twostep_engine::client::recipes: Cache Change KeyRange Lease LeaseId Lock RecipeError Store
        Watch;
    twostep_engine::client::recipes::KeyRange: Key Prefix;
    twostep_engine::client::recipes::RecipeError: Lost Ttl Refused Call Read Reply;
    twostep_engine::clients: Admins CLIENT_BYTES ClientDirectory ClientEntry;
    twostep_engine::configuration: Admission Configuration ConfigurationError LeaderLimits Leaders
        Limits Member Origin Outdated PROTOCOL_VERSION READ_LEASE Renewal Roles Successor Tuning;
    twostep_engine::configuration::Admission: Mac Signed Link;
    twostep_engine::configuration::ConfigurationError: Quorum Members Member Successor Limits Admins
        Clients;
    twostep_engine::discovery: Announcement News SignedAnnouncement;
    twostep_engine::disk: self;
    twostep_engine::disk::faults: DiskFaultHandle DiskFaults FaultyFolder;
    twostep_engine::disk::folder: DiskFolder File Folder close_to_others;
    twostep_engine::disk::memory: MemoryFolder;
    twostep_engine::execution: self;
    twostep_engine::execution::executor: Executed Executor;
    twostep_engine::execution::key_value: BadReply DATABASE_FILE DiskKeyValue KEY_BYTES_MAX KeyValue
        KeyValueError KeyValueReply Operation;
    twostep_engine::execution::key_value::KeyValueError: Malformed KeyLength NotANumber Overflow
        NotAQuestion ValueLength Cached WriterWaits NotHolder LeaseLimit;
    twostep_engine::execution::key_value::KeyValueReply: Done Absent Value Number Mismatch Error;
    twostep_engine::execution::key_value::Operation: Put Get Delete Increment CompareAndSwap;
    twostep_engine::execution::key_value::disk: DATABASE_FILE DiskKeyValue;
    twostep_engine::execution::key_value::lease: KeyRange LeaseId LeaseReply LeaseRequest
        TICKET_DIGITS checksum ticket_key;
    twostep_engine::execution::key_value::lease::LeaseReply: Lasts Revoked Ended Ticket Keys;
    twostep_engine::execution::key_value::lease::LeaseRequest: Grant Renew Release Revoke Put
        Enqueue Show List;
    twostep_engine::execution::key_value::transaction: Action Condition Expiry Step StepReply begin
        replies steps_max;
    twostep_engine::execution::key_value::transaction::Action: Look Put Delete Increment Append
        Expire ChangeDeadline Length TimeToLive Fingerprint Guard Count Keys Require;
    twostep_engine::execution::key_value::transaction::Condition: Always Absent Present Equals;
    twostep_engine::execution::key_value::transaction::Expiry: Never After At Later;
    twostep_engine::execution::key_value::transaction::StepReply: Done Skipped Value Number Keys
        NoRoom Error;
    twostep_engine::execution::null: Null;
    twostep_engine::execution::replicated: Application OtherTypes Replicated decode encode;
    twostep_engine::execution::safe_change: UnsafeChange check;
    twostep_engine::execution::safe_change::UnsafeChange: Lowered Range Message;
    twostep_engine::execution::session: BadSessions Fingerprint OPEN_DECREES_MAX SEQS SessionImage
        SessionReader SessionTable SessionVerdict Ticket;
    twostep_engine::execution::session::SessionVerdict: Execute Repeat Refuse;
    twostep_engine::execution::snapshot: CHUNK_BYTES_MAX Certification Image ImageReader Manifest
        MemoryStore SealedSnapshot SnapshotManager SnapshotManagerOutcome Store StoredSnapshot
        chunk_bytes chunks_max;
    twostep_engine::execution::snapshot::SnapshotManagerOutcome: Report Install;
    twostep_engine::execution::snapshot::folder_store: FolderStore;
    twostep_engine::execution::state_machine: ChunkSource Context Invocation SnapshotReader
        StateMachine StateTrouble TroubleKind Undo Unsupported;
    twostep_engine::execution::state_machine::TroubleKind: Full Damaged Failing Panicked
        Interrupted;
    twostep_engine::guide: deviations glossary leader_change lean protocol;
    twostep_engine::journal: HUNG_AFTER Journal JournalError JournalLayout JournalStats Recorder
        SLOW_AFTER;
    twostep_engine::journal::JournalError: Io Damaged Missing Foreign Version Exists Thread;
    twostep_engine::journal::appender: Appender NoRoom;
    twostep_engine::journal::archive: Archive DECREES_MAX EntryLocation Index;
    twostep_engine::journal::bodies: Bodies;
    twostep_engine::journal::format: ENTRY_HEADER_BYTES Entry EntryHeader HEADER_BYTES Header
        HeaderError MARK Owner PREAMBLE PRUNED SPAN VERSION entry_bytes write_entry;
    twostep_engine::journal::format::HeaderError: Damaged Version;
    twostep_engine::journal::manifest: Manifest SegmentSpan;
    twostep_engine::journal::opened: Journal;
    twostep_engine::journal::preamble: Preamble Single Singles;
    twostep_engine::journal::record: Head ReadContext RecordError batch body head is_learned
        is_single kind may_wait read write;
    twostep_engine::journal::record::RecordError: Kind Layout Wire Malformed WrongBody NoBody;
    twostep_engine::journal::recorder: CHUNKS_MAX Recorder WAITING_BYTES_MAX WAITING_RECORDS_MAX;
    twostep_engine::journal::records: Records;
    twostep_engine::journal::retired: FREE_SEGMENTS_MIN KEPT_BYTES_MAX;
    twostep_engine::journal::scan: ScannedJournal TornTail UsedSegment scan;
    twostep_engine::journal::segment: NEXT_FILE RetiredSegment SEGMENT_BYTES_MAX SEGMENT_BYTES_MIN
        SEGMENT_BYTES_USUAL Segment create file_name numbers read recycle;
    twostep_engine::journal::writer: GROUP_BYTES_MAX LAZY_MAX QUIET RESERVED_SEGMENTS RETRY;
    twostep_engine::machine: ArchiveAnswer ArchiveTask Effects EpochEnd Event Input JournalState Lie
        Machine Path Question Record Refusal Replies Retransmission SnapshotOutcome SnapshotTask To;
    twostep_engine::machine::ArchiveAnswer: Values Body;
    twostep_engine::machine::ArchiveTask: Values Body;
    twostep_engine::machine::Event: Proposed Voted Learned Regency Suspected Timeout WentBack
        Rejoined Low Refused Unverified OnSignatures Lied Retransmitted Diverged SnapshotCertified
        SnapshotFailed TransferBegun Installed;
    twostep_engine::machine::Input: Message Link Stored Executed Found Settled Tentative Answered
        Snapshot Archive Journal Clock Wake Epoch Ahead Slept HandOver Limits Tick;
    twostep_engine::machine::JournalState: Ok Slow Full Failed;
    twostep_engine::machine::Lie: TwoProposals TwoVotes;
    twostep_engine::machine::Path: Votes Pull;
    twostep_engine::machine::Question: Retried Settled Tentative Succeed Query OldestSnapshot
        Snapshot Archive;
    twostep_engine::machine::Record: Lead Proposal Vote Plan Learned Promise Entered NewRegency
        RegencyVote Low Checkpoint Rejoined WentBack SeenVotes;
    twostep_engine::machine::Refusal: Malformed Role NotLeader OldRegency NoPlan OutsideWindow
        SecondValue AgainstPlan EarlyTime WrongBody UnknownClient Unauthentic MustSign ForeignBundle
        BadBirth BadCheckpoint BadSnapshot WrongChunk WrongShard Unasked Abstaining Full Share
        BadSignature BadSeal BadProof BadHandOver BadReport BadVoucher;
    twostep_engine::machine::Retransmission: Propose Accepted Checkpoint Pull Fetch Snapshot
        AskSnapshot Vote Gather PromiseRecovery;
    twostep_engine::machine::SnapshotOutcome: Imaged Failed Held Dropped Chunk Receiving Kept
        Installed NotInstalled;
    twostep_engine::machine::SnapshotTask: Certified Serve Receive Keep Install Discard;
    twostep_engine::machine::To: Nodes Client;
    twostep_engine::machine::signature_counts: Checked SignatureCounts;
    twostep_engine::message: Birth BoundPlan Certificate Checkpoint CheckpointSignature DroppedEnd
        Ending EndorsedPlan Endorsement EpochDecision HandOver Message NAMES_MAX NAME_BYTES
        NewRegency NextEpoch Outcome Promises ProofOfLeadership RegencyVote Reply ReplyEntries
        Report ReportedVote RequestNames SEAL_BYTES Seal SeenVotes SignedCheckpoint SignedSnapshot
        Snapshot SnapshotCertificate SnapshotSignature Status TENTATIVE_BYTES_MAX Values Verdict
        WireError reply_digest;
    twostep_engine::message::EpochDecision: Ends GoesOn Revised;
    twostep_engine::message::Message: Submit Propose ProposeShard Shard Accepted Ack Checkpoint
        Certificate Status Ping Pong Pull Pulled Fetch Fetched AskSettled Settled Replies
        RepliesDigest Found Tentative Grant Relay AskRelay Busy RegencyVote HandOver Proof Gather
        Report NewRegency Endorse Endorsed AskProposal Dispute Verdict Denied NackAuth AckAuth
        WantSignature BundleSignature Snapshot SnapshotCertificate AskSnapshot FetchChunk Chunk
        AskPromises Promises SeenVotes AskClients Clients Birth AskBirths Query Answer AskFrontier
        Frontier AskLease Lease;
    twostep_engine::message::Outcome: Executed ExecutedDigest Opened Stale TooFar SeqReused
        SessionLapsed ExecutedReplyGone;
    twostep_engine::message::WireError: Tag Truncated Trailing Limit Case Order;
    twostep_engine::message::admin: AdminReply AdminRequest Change ChangeRefused NumberedChange
        SignedChange;
    twostep_engine::message::admin::AdminReply: Done Page Next Ordered Refused;
    twostep_engine::message::admin::AdminRequest: ListClients Change Ready ShowNext Snapshot;
    twostep_engine::message::admin::Change: SetClient RevokeClient NextEpoch Withdraw;
    twostep_engine::message::admin::ChangeRefused: NotAdmin Malformed Signatures BadSignature Number
        Full UnknownClient Admin Successor Learners NothingToWithdraw Over NotPlanned Unsafe;
    twostep_engine::message::batch: Authenticator BUNDLES_MAX Batch Bundle BundleClaim BundleView
        BundleWriter Malformed OPENS_MAX Request RequestKind TAG_BYTES authenticated_content
        contents request_bytes;
    twostep_engine::message::batch::Authenticator: None Mac Signature Identified;
    twostep_engine::message::batch::Malformed: Truncated Trailing Kind Limit Empty Open Close;
    twostep_engine::message::batch::RequestKind: Operation Open Close Admin Query Part;
    twostep_engine::message::encoder: self;
    twostep_engine::message::part: PART_HEADER_BYTES Part TRANSACTION_BYTES_MAX;
    twostep_engine::message::record: Record;
    twostep_engine::message::wire: Bounds ReplyWriter WireError carries_requests decode encode
        encode_head gaps is_newer is_retry read_snapshot_certificate reply_bytes_max short
        shows_birth shows_signatures split_epoch voucher_digest write_epoch write_replies
        write_report write_snapshot_certificate;
    twostep_engine::node: ClientFolder ClusterFile FetchError Hosted Newcomer Node NodeBuilder
        NodeConfig NodeError NodeOptions NodeStatus OPS_CONNECTIONS_MAX RemoteCluster Stall
        StatePlace Stopper cpu_seconds raise_descriptor_limit roles_in_words;
    twostep_engine::node::FetchError: Node Folder;
    twostep_engine::node::NodeError: Folder Control Journal Restore Address Keys Backup Net State
        Outdated Thread Client Newcomer Join;
    twostep_engine::node::backup: BACKUP_FOLDER Backup BackupError;
    twostep_engine::node::backup::BackupError: File Folder NoSnapshot Unreadable Missing External
        Outdated;
    twostep_engine::node::client_folder: ClientFolder ClientFolderError;
    twostep_engine::node::client_folder::ClientFolderError: Cluster Identity Folder NoClient HasKeys
        Weak;
    twostep_engine::node::cluster: CLUSTER_FILE ClusterFile IDENTITY_FILE check_tentative
        roles_in_words;
    twostep_engine::node::config: CONFIG_FILE ConfigError NodeConfig Override config_text
        overrides_of_environment;
    twostep_engine::node::config::ConfigError: File Identity Setting Foreign;
    twostep_engine::node::control: Answer CONNECTIONS_MAX ControlError Fault FaultDirection Request
        SOCKET_FILE ask status;
    twostep_engine::node::control::Answer: Status Done Error;
    twostep_engine::node::control::ControlError: NotRunning Listen Io Answer Refused;
    twostep_engine::node::control::FaultDirection: In Out;
    twostep_engine::node::control::Request: Status Lead Limits Fault Heal DiskFault ClockOffset
        Misbehave;
    twostep_engine::node::durable: JOURNAL_FOLDER SNAPSHOTS_FOLDER STATE_FOLDER StatePlace
        create_journal;
    twostep_engine::node::file: FileError line nearest parse read unknown_key;
    twostep_engine::node::folder: FolderError FolderLock LOCK_FILE STARTED_FILE disk_history lock;
    twostep_engine::node::folder::FolderError: Running Io;
    twostep_engine::node::status: AbstainsUntil Digests JournalStatus LieStatus Misbehaviour
        MissingNode NodeStatus PeerStatus QuorumStatus RegencyStatus StageStatus;
    twostep_engine::node::testnet: CLIENTS_MAX TestnetError TestnetPlan admin_folder client_folder
        create define join node_folder nodes_of roles_of;
    twostep_engine::node::testnet::TestnetError: Exists Plan Options Number Io Key Journal File
        Config;
    twostep_engine::node::tunables: Cores Durability NodeOptions StartFaults StateForm
        StateMachineKind TUNABLES Tunable;
    twostep_engine::node::tunables::Durability: Sync Memory;
    twostep_engine::node::tunables::StateForm: Memory Disk;
    twostep_engine::node::tunables::StateMachineKind: KeyValue Abci Null;
    twostep_engine::passive: AgentState Clock FolderMemory Leader Leased Lock Log Memory
        PassiveError PlainMemory SystemClock Versioned;
    twostep_engine::passive::PassiveError: Count Name InUse Mixed Store Outvoted Lost;
    twostep_engine::protocol: Contradiction DiskHistory Execute Readiness Replica ReplicaReport
        RestartActions RestoreError RoleQuorum Setup;
    twostep_engine::protocol::Contradiction: Role Foreign Abstained Falls Regency Second
        OutsideWindow Gap;
    twostep_engine::protocol::DiskHistory: Fresh LostDisk Rejoined;
    twostep_engine::protocol::RestoreError: Key Contradiction Unproven;
    twostep_engine::protocol::client_auth: self;
    twostep_engine::protocol::client_auth::auth_failures: AuthFailureAction AuthFailures NAMED_MAX;
    twostep_engine::protocol::client_auth::auth_failures::AuthFailureAction: Nothing SendSignature
        AskClient;
    twostep_engine::protocol::client_auth::prechecked: Horizon Precheck Prechecked;
    twostep_engine::protocol::client_auth::unverified_proposal: BundleId Forgers UNVERIFIED_MAX
        UnverifiedProposal;
    twostep_engine::protocol::client_auth::verifier: BatchVerifier RequestVerifier;
    twostep_engine::protocol::dispersal: self;
    twostep_engine::protocol::ordering: DiskHistory;
    twostep_engine::protocol::ordering::acceptor: Acceptor;
    twostep_engine::protocol::ordering::acks: Acks;
    twostep_engine::protocol::ordering::checkpoint: Agreement Checkpoints;
    twostep_engine::protocol::ordering::checkpoint::Agreement: Consistent Diverged;
    twostep_engine::protocol::ordering::learner: Learned Learner chain;
    twostep_engine::protocol::ordering::log: Log;
    twostep_engine::protocol::ordering::proposer: HEADER_BYTES Proposer message_bytes;
    twostep_engine::protocol::ordering::rules: AcceptorState Rules Standard VoteDecision vote_rule
        voucher_rule;
    twostep_engine::protocol::ordering::rules::VoteDecision: Vote Retransmit;
    twostep_engine::protocol::ordering::tentative: self;
    twostep_engine::protocol::ordering::vote: Proposal Vote;
    twostep_engine::protocol::ordering::window: Reset Window top;
    twostep_engine::protocol::peers: Peers;
    twostep_engine::protocol::reads: ASKED_MAX QUERIES_MAX;
    twostep_engine::protocol::regency_change: self;
    twostep_engine::protocol::regency_change::lease: self;
    twostep_engine::protocol::regency_change::new_leader: Gathering MissingBody Stage;
    twostep_engine::protocol::regency_change::new_leader::Stage: Following Gathering Leading;
    twostep_engine::protocol::regency_change::pacemaker: Pacemaker RegencyVoteTally RegencyVotes;
    twostep_engine::protocol::regency_change::voucher: CheckedReport Plan ProofVerifier bound;
    twostep_engine::protocol::regency_change::waiting_requests: Added CLIENT_BYTES_MAX OverdueLimits
        TRACKED_MAX WaitingRequests;
    twostep_engine::protocol::restart: Execute RestartActions;
    twostep_engine::protocol::restart::lost_disk: PromiseBound PromiseRecovery RejoinPoint
        regency_floor;
    twostep_engine::protocol::restart::replay: Contradiction RestoreError;
    twostep_engine::protocol::restart::witness: Witness;
    twostep_engine::protocol::seals: SealKeys;
    twostep_engine::protocol::state_transfer: self;
    twostep_engine::protocol::state_transfer::pull: PULL_MAX Pull REST_MAX;
    twostep_engine::protocol::state_transfer::transfer: IN_FLIGHT_MAX Offer STALLED_T0 Transfer;
    twostep_engine::quorum: Choice FaultModel QuorumError Quorums Reported contenders
        names_two_values referee select;
    twostep_engine::quorum::Choice: Must Free;
    twostep_engine::quorum::FaultModel: Fab Lean Crash;
    twostep_engine::quorum::QuorumError: NoFaults Size;
    twostep_engine::timing: self;
    twostep_engine::timing::congestion_window: CongestionWindow;
    twostep_engine::timing::retransmission: Earliest Pace Resend;
    twostep_engine::timing::round_trip: RetryTime;
    twostep_engine::types: ClientId ClusterId Decree Digest Epoch NODES_MAX NodeId NodeSet Party
        RecordSeq Regency Seq SessionId Time Timestamp Value earlier;
}

functions! {
    twostep_engine::client::AuthenticatorKeys: derive;
    twostep_engine::client::Client: connect cluster request_bytes_max session try_read;
    twostep_engine::client::ClientCore: new client regency leader links contacts reachable counters
        unresolved room link_up link_down open_session call ask administer send_part call_again
        close_session flush deadline gathers_until on_message enter read;
    twostep_engine::client::ClientOptions: new;
    twostep_engine::client::ClientSetup: new;
    twostep_engine::client::Cluster: new succeed;
    twostep_engine::client::Follower: next;
    twostep_engine::client::Session: id administer;
    twostep_engine::client::SessionHandle: index;
    twostep_engine::client::SessionPool: new client deadline call;
    twostep_engine::client::Transaction: write commit;
    twostep_engine::client::host::ClientLoop: new set_outgoing_hook waker run core;
    twostep_engine::client::host::ClientTurn: reachable unreachable;
    twostep_engine::client::recipes::Cache: get release;
    twostep_engine::client::recipes::KeyRange: may_be_cached_for contains;
    twostep_engine::client::recipes::Lease: id is_valid is_valid_for lost put release;
    twostep_engine::client::recipes::Lock: fence lease guard release;
    twostep_engine::client::recipes::Store: cache lease revoke lock semaphore elect leader barrier
        new call put get watch;
    twostep_engine::client::recipes::Watch: next;
    twostep_engine::clients::Admins: get;
    twostep_engine::clients::ClientDirectory: changes len is_empty get is_read_only iter revoked
        has_revoked count_change set revoke encoded_len to_bytes parse digest;
    twostep_engine::clients::ClientEntry: new write read;
    twostep_engine::configuration::Admission: cheapest;
    twostep_engine::configuration::Configuration: new with_clients succeed origin base epoch version
        release check_spoken shared_scope clients admins nonce model f cluster scope members member
        find limits admission quorums acceptors learners proposers nodes stayed state_holders voting
        leaders leader;
    twostep_engine::configuration::Leaders: new of;
    twostep_engine::configuration::Limits: end_of_epoch;
    twostep_engine::configuration::Member: is_present;
    twostep_engine::configuration::Outdated: check;
    twostep_engine::configuration::Renewal: new is_valid;
    twostep_engine::configuration::Roles: ALL ACCEPTOR PROPOSER LEARNER;
    twostep_engine::configuration::Successor: of add replace staying holders staying_learners
        assign_roles to_bytes parse digest find;
    twostep_engine::configuration::Tuning: t0_bounds;
    twostep_engine::discovery::Announcement: moved_to;
    twostep_engine::discovery::News: ask announcement;
    twostep_engine::disk::faults::DiskFaultHandle: new scratch set faults;
    twostep_engine::disk::faults::DiskFaults: SWITCHES;
    twostep_engine::disk::faults::FaultyFolder: new;
    twostep_engine::disk::folder::DiskFolder: open open_to_read create;
    twostep_engine::disk::memory::MemoryFolder: new copy;
    twostep_engine::execution::key_value::DiskKeyValue: create;
    twostep_engine::execution::key_value::KeyValue: new len is_empty get;
    twostep_engine::execution::key_value::KeyValueReply: encode decode;
    twostep_engine::execution::key_value::Operation: encode encode_for decode;
    twostep_engine::execution::key_value::lease::LeaseReply: decode;
    twostep_engine::execution::key_value::lease::LeaseRequest: to_bytes;
    twostep_engine::execution::key_value::transaction::Step: new only_if returning_value writes
        scans encode;
    twostep_engine::execution::session::Fingerprint: of;
    twostep_engine::execution::session::SessionImage: next;
    twostep_engine::execution::session::SessionReader: new session_bytes_max feed finish;
    twostep_engine::execution::session::SessionTable: new len is_empty reply_bytes begin open close
        drop_client settled_open opened judge recall settled record record_reply image set_limits;
    twostep_engine::execution::snapshot::Certification: new checked newest decree sign said agree_on
        claim certificate prove;
    twostep_engine::execution::snapshot::Image: new decree next;
    twostep_engine::execution::snapshot::ImageReader: new time next_frame;
    twostep_engine::execution::snapshot::Manifest: push len is_empty proves to_bytes parse;
    twostep_engine::execution::snapshot::MemoryStore: new forget_unsealed;
    twostep_engine::execution::snapshot::SealedSnapshot: newest verify copy_to;
    twostep_engine::execution::snapshot::SnapshotManager: new image has_work work perform outcome
        newest;
    twostep_engine::execution::snapshot::folder_store::FolderStore: new;
    twostep_engine::journal::Journal: create open went_back born is_untouched cut entry_bytes
        archive retired into_appender records;
    twostep_engine::journal::JournalLayout: of;
    twostep_engine::journal::Recorder: start with_faults store hand_over stored changed state
        takes_more prune durable low_space stats;
    twostep_engine::journal::appender::Appender: new create append commit sync mark begin_segment
        prune retire durable buffered is_marked is_half_full next kept make_next born free_bytes;
    twostep_engine::journal::archive::Archive: new answer;
    twostep_engine::journal::archive::Index: learned forget;
    twostep_engine::journal::format::Entry: is_record read at bytes;
    twostep_engine::journal::format::EntryHeader: at;
    twostep_engine::journal::format::Header: encode decode;
    twostep_engine::journal::manifest::Manifest: create open span write;
    twostep_engine::journal::preamble::Preamble: write read;
    twostep_engine::journal::preamble::Singles: put iter get;
    twostep_engine::journal::record::ReadContext: new;
    twostep_engine::journal::records::Records: read_so_far;
    twostep_engine::machine::Refusal: name;
    twostep_engine::machine::Replies: begin push seal groups sealed bytes;
    twostep_engine::machine::signature_counts::Checked: get;
    twostep_engine::machine::signature_counts::SignatureCounts: total plus;
    twostep_engine::message::Birth: origin is_consistent;
    twostep_engine::message::BoundPlan: digest;
    twostep_engine::message::Certificate: of_origin claims;
    twostep_engine::message::CheckpointSignature: of;
    twostep_engine::message::Ending: OPEN is_at goes_on_after;
    twostep_engine::message::Message: signatures;
    twostep_engine::message::NextEpoch: new ending_at;
    twostep_engine::message::ReplyEntries: new bytes digest iter;
    twostep_engine::message::RequestNames: new write len is_empty bytes iter;
    twostep_engine::message::Seal: of tag;
    twostep_engine::message::SeenVotes: exceeds max;
    twostep_engine::message::SnapshotCertificate: claims;
    twostep_engine::message::SnapshotSignature: of;
    twostep_engine::message::Values: new len is_empty bytes iter;
    twostep_engine::message::admin::AdminReply: page_len write parse;
    twostep_engine::message::admin::AdminRequest: to_bytes parse;
    twostep_engine::message::admin::NumberedChange: sign signed_by;
    twostep_engine::message::batch::Authenticator: tag;
    twostep_engine::message::batch::Batch: HEADER_BYTES noop noop_at value body time len bundles_len
        has_several_requests is_empty bundles;
    twostep_engine::message::batch::Bundle: parse view digest bytes len is_empty;
    twostep_engine::message::batch::BundleView: digest requests encoded;
    twostep_engine::message::batch::BundleWriter: new clear count len bytes digest is_empty push
        finish_mac finish_signed finish_signed_in finish_bare;
    twostep_engine::message::part::Part: to_bytes parse;
    twostep_engine::message::wire::Bounds: of message_bytes_max client_message_bytes_max
        replies_bytes_max;
    twostep_engine::message::wire::ReplyWriter: write;
    twostep_engine::node::ClientFolder: load create create_keys follow options;
    twostep_engine::node::ClusterFile: load text nodes listen_address;
    twostep_engine::node::Newcomer: load folder options join;
    twostep_engine::node::Node: builder address stopper run;
    twostep_engine::node::NodeBuilder: first_start;
    twostep_engine::node::NodeConfig: first_epoch load;
    twostep_engine::node::NodeError: is_address_in_use;
    twostep_engine::node::NodeOptions: tuning leader_limits check journal_bytes_max;
    twostep_engine::node::NodeStatus: why_not_serving;
    twostep_engine::node::RemoteCluster: fetch configuration unproved_file keep;
    twostep_engine::node::Stall: replace is_interrupted;
    twostep_engine::node::StatePlace: folder;
    twostep_engine::node::Stopper: stop;
    twostep_engine::node::backup::Backup: of_node open cluster snapshot verify write;
    twostep_engine::node::testnet::TestnetPlan: begin_with;
    twostep_engine::node::tunables::Cores: of;
    twostep_engine::node::tunables::Tunable: flag variable named default_text;
    twostep_engine::passive::AgentState: query command bound to_bytes parse;
    twostep_engine::protocol::Readiness: orders is_ready;
    twostep_engine::protocol::Replica: new has_spent_checks clients decide_epoch begin_without_state
        disk_history ask_witnesses awaits_witnesses prunable precheck horizon take_prechecked
        readiness report;
    twostep_engine::protocol::client_auth::auth_failures::AuthFailures: new on_nack must_sign
        may_ask was_asked wants_signature on_forgery on_signed on_progress waits gives_up deadline
        on_regency;
    twostep_engine::protocol::client_auth::prechecked::Precheck: new check;
    twostep_engine::protocol::client_auth::prechecked::Prechecked: submitted;
    twostep_engine::protocol::client_auth::unverified_proposal::Forgers: insert contains;
    twostep_engine::protocol::client_auth::unverified_proposal::UnverifiedProposal: new unverified
        has_verified wants_signature on_forgery on_vote on_attested on_signed is_verified has_more;
    twostep_engine::protocol::client_auth::verifier::BatchVerifier: check finish;
    twostep_engine::protocol::client_auth::verifier::RequestVerifier: new update checked directory
        knows admit check_signature check batch bound_batch;
    twostep_engine::protocol::ordering::acceptor::Acceptor: new votes promised plan_held judge vote
        has_voted highest mark_sent vote_for has_sent deadline body promise endorsed_plan
        adopt_endorsed restore_endorsed adopt is_bound advance;
    twostep_engine::protocol::ordering::acks::Acks: new take take_status of reached_by held_by
        lacking;
    twostep_engine::protocol::ordering::checkpoint::Checkpoints: new checked low newest sign
        certificate prove ending agreement;
    twostep_engine::protocol::ordering::learner::Learner: new learned chain is_open lie_in
        count_vote count_answer decide_certified lacks_values_up_to wants lacks_body
        holds_another_body keep voters waits_for_body lacking_bodies highest_decided answered
        advance relearn resume body;
    twostep_engine::protocol::ordering::log::Log: new push resume release cover hold get base;
    twostep_engine::protocol::ordering::proposer::Proposer: new submit submit_once forget
        progress_of waiting proposed on_progress rest sends_shards grant fill propose_again
        is_needed step_down recover begin mark_sent on_acknowledged deadline room_to_repeat sent
        proposal proposals drop_tagged body advance;
    twostep_engine::protocol::ordering::vote::Proposal: new vote message without_body;
    twostep_engine::protocol::ordering::vote::Vote: new to_bytes message;
    twostep_engine::protocol::peers::Peers: new on_status status behind_for is_complete may_answer
        may_offer may_serve may_serve_chunk may_repeat may_check_relay may_check has_spent_checks
        on_bad_signature needs_above needed_above;
    twostep_engine::protocol::regency_change::new_leader::Gathering: new wants take needs_bodies
        signers reports set_plan verdicts plan lacking ask lacks keep body bound_body;
    twostep_engine::protocol::regency_change::pacemaker::Pacemaker: new set_t0 timeout deadline
        set_waiting is_stalled on_progress on_regency fires;
    twostep_engine::protocol::regency_change::pacemaker::RegencyVotes: new wants take tally support
        proof;
    twostep_engine::protocol::regency_change::voucher::CheckedReport: signed signer low values vote;
    twostep_engine::protocol::regency_change::voucher::Plan: open base choice of bound;
    twostep_engine::protocol::regency_change::voucher::ProofVerifier: referees genuine verdict new
        checked vote hand_over proof support report endorsement endorsed disputed_leader
        new_regency;
    twostep_engine::protocol::regency_change::waiting_requests::WaitingRequests: new track kept
        holding bundles names names_of on_replies on_settled is_empty is_overdue restart deadline;
    twostep_engine::protocol::restart::lost_disk::PromiseRecovery: new wants unanswered take
        rejoin_point found;
    twostep_engine::protocol::restart::witness::Witness: new see of take_changes restore;
    twostep_engine::protocol::seals::SealKeys: new seal is_genuine;
    twostep_engine::protocol::state_transfer::pull::Pull: ask ask_on;
    twostep_engine::protocol::state_transfer::transfer::Transfer: new certificate decree progress
        add_holder moved_at is_installing completes on_ready on_piece on_stored next_requests
        deadline;
    twostep_engine::quorum::FaultModel: acceptors learners learners_min proposers liars;
    twostep_engine::quorum::Quorums: new has_seals pulls_suffice;
    twostep_engine::timing::congestion_window::CongestionWindow: new room queues acknowledged
        lengthen shorten room_at round_trip is_empty bytes bytes_of_clients limit on_sent
        on_sent_again on_acknowledged_up_to on_acknowledged forget clear;
    twostep_engine::timing::retransmission::Earliest: note at;
    twostep_engine::timing::retransmission::Pace: new answered timed_out wait;
    twostep_engine::timing::retransmission::Resend: overdue at is_first stop postpone;
    twostep_engine::timing::round_trip::RetryTime: new answered timed_out timeouts forget wait
        wait_after usual expected;
    twostep_engine::types::Decree: NONE next plus since;
    twostep_engine::types::NodeSet: EMPTY one insert remove contains len is_empty union minus iter;
    twostep_engine::types::SessionId: NONE opening is_opening new;
    twostep_engine::types::Time: since;
    twostep_engine::types::Timestamp: NONE;
}

fields! {
    twostep_engine::client::Answer: decree reply;
    twostep_engine::client::ClientCounters: bundles retries busy late refused signed malformed;
    twostep_engine::client::ClientOptions: setup nodes tuning connect_timeout calls_max;
    twostep_engine::client::ClientSetup: configuration identity keys tuning seed;
    twostep_engine::client::ClientTuning: retry retry_max deadline signed trusted read_lease
        sessions_max window;
    twostep_engine::client::Cluster: configuration nodes births leader with_state;
    twostep_engine::client::Committed: decree reply;
    twostep_engine::client::OrderedOperation: decree index client time operation;
    twostep_engine::client::call_history::Call: invoked answered session seq operation end;
    twostep_engine::client::host::ClientTurn: core now;
    twostep_engine::client::host::LoopTuning: idle pin_core carrier driver;
    twostep_engine::clients::Admins: identities needed;
    twostep_engine::clients::ClientEntry: public trusted read_only sessions_max;
    twostep_engine::configuration::LeaderLimits: in_flight_max waiting_bundles_max
        waiting_bytes_max;
    twostep_engine::configuration::Limits: window checkpoint_every snapshot_every
        snapshot_every_bytes session_decrees sessions_max sessions_per_client_max body_bytes_max
        request_bytes_max reply_bytes_max decree_reply_bytes_max session_reply_bytes_max
        reply_bytes_total_max clock_error_max_us;
    twostep_engine::configuration::Member: roles public;
    twostep_engine::configuration::Origin: decree chain;
    twostep_engine::configuration::Renewal: node public;
    twostep_engine::configuration::Roles: proposer acceptor learner;
    twostep_engine::configuration::Successor: model f admission members renewals addresses
        first_leader admins limits version release;
    twostep_engine::configuration::Tuning: t0 measures_t0 in_flight_max sends_shards
        waiting_bundles_max waiting_bytes_max tentative read_lease log_decrees_max log_bytes_max;
    twostep_engine::discovery::Announcement: node number address version release;
    twostep_engine::discovery::News: births configuration renewal;
    twostep_engine::discovery::SignedAnnouncement: content;
    twostep_engine::disk::faults::DiskFaults: lose_unsynced slow_ms hung full read_only
        failing_syncs ignored_syncs told_early;
    twostep_engine::execution::executor::Executed: replies results imaged epoch;
    twostep_engine::execution::key_value::transaction::Step: key condition action returns_value;
    twostep_engine::execution::snapshot::SealedSnapshot: snapshot;
    twostep_engine::execution::snapshot::StoredSnapshot: decree certificate sealed;
    twostep_engine::execution::state_machine::Context: decree time client session seq
        reply_bytes_max release;
    twostep_engine::execution::state_machine::Invocation: context operation reply;
    twostep_engine::execution::state_machine::StateTrouble: kind what why;
    twostep_engine::journal::JournalLayout: owner first_segment_bytes segment_bytes_max;
    twostep_engine::journal::JournalStats: bytes segments syncs records written_bytes error;
    twostep_engine::journal::archive::EntryLocation: segment salt offset bytes;
    twostep_engine::journal::format::Entry: header payload;
    twostep_engine::journal::format::EntryHeader: kind seq durable;
    twostep_engine::journal::format::Header: owner number length salt;
    twostep_engine::journal::format::Owner: cluster epoch node;
    twostep_engine::journal::manifest::SegmentSpan: oldest newest;
    twostep_engine::journal::preamble::Preamble: born pruned singles;
    twostep_engine::journal::preamble::Single: seq kind payload;
    twostep_engine::journal::record::Head: decree value here;
    twostep_engine::journal::scan::ScannedJournal: kept active manifest spare retired seq preamble
        bodies index cut;
    twostep_engine::journal::scan::TornTail: file offset bytes;
    twostep_engine::journal::scan::UsedSegment: number salt base end length newest;
    twostep_engine::journal::segment::RetiredSegment: number length;
    twostep_engine::journal::segment::Segment: header file;
    twostep_engine::machine::EpochEnd: birth has_state;
    twostep_engine::machine::signature_counts::SignatureCounts: votes proofs reports vouchers
        checkpoints snapshots bundles;
    twostep_engine::message::Birth: epoch certificate successor;
    twostep_engine::message::BoundPlan: regency low bound;
    twostep_engine::message::Certificate: decree chain ending signatures;
    twostep_engine::message::Checkpoint: decree chain ending results;
    twostep_engine::message::CheckpointSignature: learner results signature;
    twostep_engine::message::DroppedEnd: ending decrees;
    twostep_engine::message::Ending: end next;
    twostep_engine::message::EndorsedPlan: plan endorsements;
    twostep_engine::message::Endorsement: regency plan;
    twostep_engine::message::HandOver: from to;
    twostep_engine::message::NewRegency: regency proof voucher verdicts;
    twostep_engine::message::NextEpoch: ending successor since;
    twostep_engine::message::Promises: regency proof voted support low;
    twostep_engine::message::ProofOfLeadership: votes;
    twostep_engine::message::RegencyVote: regency;
    twostep_engine::message::Reply: session seq decree outcome;
    twostep_engine::message::Report: regency low plan votes;
    twostep_engine::message::ReportedVote: decree psn value seal;
    twostep_engine::message::RequestNames: client;
    twostep_engine::message::SeenVotes: regency decree;
    twostep_engine::message::SignedCheckpoint: checkpoint learner signature;
    twostep_engine::message::SignedSnapshot: snapshot learner signature;
    twostep_engine::message::Snapshot: decree chain results root;
    twostep_engine::message::SnapshotCertificate: snapshot signatures;
    twostep_engine::message::SnapshotSignature: learner signature;
    twostep_engine::message::Status: regency plan_held abstaining went_back restarted voted
        journal_stuck diverged low learned changes time clock wake;
    twostep_engine::message::Verdict: voucher genuine;
    twostep_engine::message::admin::NumberedChange: number change;
    twostep_engine::message::admin::SignedChange: numbered signatures;
    twostep_engine::message::batch::BundleView: client authenticator count;
    twostep_engine::message::batch::Request: kind session seq operation;
    twostep_engine::message::part::Part: is_last offset bytes;
    twostep_engine::message::wire::Bounds: learners acceptors proposers window lean body_bytes_max
        bundle_bytes_max reply_bytes_max;
    twostep_engine::node::ClientFolder: cluster identity;
    twostep_engine::node::ClusterFile: path configuration addresses carrier tentative read_lease
        misbehaviour backup;
    twostep_engine::node::NodeConfig: folder node cluster identity options;
    twostep_engine::node::NodeOptions: listen advertise ops t0_ms in_flight waiting_bundles
        waiting_bytes log_decrees log_bytes stream_bytes snapshot_bytes pool_bytes state_machine
        abci abci_snapshots state state_cache_bytes durability journal_segment_bytes
        journal_quota_bytes disk_faults driver spin_us busy_poll lanes pin faults clock_offset_ms
        log_filter;
    twostep_engine::node::NodeStatus: node cluster clients_digest epoch mode f roles may_lead
        version pid listen driver uptime_s cpu_s resident_bytes misbehaviour signatures_made
        signatures_checked orders quorums ready missing abstaining abstains_until without_disks
        regency leader low learned executed operations agreed_time_s results snapshot regencies
        lies_seen encryption proposed waiting diverged lacks_state digests clock_offset_ms
        clock_error_max_ms t0_ms quorum_ms clients_ms peers client_links refusals refused_by_peers
        counters durability state journal stages;
    twostep_engine::node::StatePlace: cache_bytes stall;
    twostep_engine::node::config::Override: key value source;
    twostep_engine::node::control::Fault: peer direction cut loss_ppm datagram_loss_ppm
        duplicate_ppm delay_min_us delay_max_us;
    twostep_engine::node::file::FileError: path line what;
    twostep_engine::node::status::AbstainsUntil: regency low;
    twostep_engine::node::status::Digests: decree chain results state application;
    twostep_engine::node::status::JournalStatus: state error bytes segments low_space durable
        records written_bytes;
    twostep_engine::node::status::LieStatus: node how count;
    twostep_engine::node::status::Misbehaviour: strategy lies;
    twostep_engine::node::status::MissingNode: node why;
    twostep_engine::node::status::PeerStatus: node address roles up links_lost messages_dropped why
        round_trip_ms heard_ms_ago low learned trouble;
    twostep_engine::node::status::QuorumStatus: role serving needed members;
    twostep_engine::node::status::RegencyStatus: uptime_s epoch regency leader;
    twostep_engine::node::status::StageStatus: count p50_ns p99_ns p999_ns max_ns sum_ns buckets;
    twostep_engine::node::testnet::TestnetPlan: mode f learners admission addresses clients
        trusted_clients admins limits options carrier tentative misbehaviour backup;
    twostep_engine::node::tunables::Tunable: key unit help show set;
    twostep_engine::passive::AgentState: next last;
    twostep_engine::passive::Versioned: bytes version;
    twostep_engine::protocol::Readiness: quorums stalled behind own missing;
    twostep_engine::protocol::ReplicaReport: regency leader abstaining abstains_until journal
        without_disks low learned chain executed diverged snapshot transfer proposed waiting made
        checked clock_offset t0 to_quorum to_clients round_trips peers;
    twostep_engine::protocol::RoleQuorum: role serving needed members;
    twostep_engine::protocol::Setup: configuration me identity verifier tuning pool disk_history;
    twostep_engine::protocol::client_auth::prechecked::Horizon: regency low;
    twostep_engine::protocol::client_auth::unverified_proposal::UnverifiedProposal: proposal;
    twostep_engine::protocol::ordering::learner::Learned: decree batch path;
    twostep_engine::protocol::ordering::learner::Learner: log time;
    twostep_engine::protocol::ordering::rules::AcceptorState: promised plan vote;
    twostep_engine::protocol::ordering::vote::Proposal: regency decree batch seal;
    twostep_engine::protocol::ordering::vote::Vote: regency decree value;
    twostep_engine::protocol::regency_change::new_leader::Gathering: noops regency resend dispute;
    twostep_engine::protocol::regency_change::new_leader::MissingBody: decree value ask;
    twostep_engine::protocol::regency_change::pacemaker::RegencyVoteTally: amplify proved;
    twostep_engine::protocol::regency_change::voucher::Plan: low top choices;
    twostep_engine::protocol::regency_change::waiting_requests::Added: requests relayer tracked;
    twostep_engine::protocol::regency_change::waiting_requests::OverdueLimits: time decrees least;
    twostep_engine::protocol::restart::lost_disk::PromiseBound: regency low;
    twostep_engine::protocol::restart::lost_disk::PromiseRecovery: resend;
    twostep_engine::protocol::restart::lost_disk::RejoinPoint: regency decree;
    twostep_engine::protocol::state_transfer::pull::Pull: at up_to sent_at times learned since asked
        unresponsive;
    twostep_engine::protocol::state_transfer::transfer::Offer: certificate holders learned;
    twostep_engine::quorum::Quorums: model f acceptors learners proposers learn report must endorse
        reply full_replies pull ack checkpoint frontier progress vouch leadership;
    twostep_engine::quorum::Reported: psn value;
    twostep_engine::types::SessionId: decree index;
}

methods! {
    twostep_engine::client::ClientEffects: send opened done answered;
    twostep_engine::client::host::Application: opened done answered turn deadline stopping
        cluster_changed;
    twostep_engine::client::host::OutgoingHook: alter flood reads;
    twostep_engine::disk::folder::File: size preallocate read_at write_at write_uncached sync
        drop_cache;
    twostep_engine::disk::folder::Folder: create open rename remove list sync free_bytes path
        remove_if_present;
    twostep_engine::execution::replicated::Application: execute query;
    twostep_engine::execution::snapshot::Store: put get begin seal remove source stored;
    twostep_engine::execution::state_machine::ChunkSource: next;
    twostep_engine::execution::state_machine::SnapshotReader: next;
    twostep_engine::execution::state_machine::StateMachine: execute execute_decree lend is_external
        release begin wake_at query digest snapshot forget_before restore trouble undo;
    twostep_engine::execution::state_machine::Undo: savepoint roll_back release;
    twostep_engine::machine::Effects: send store deliver ask observe;
    twostep_engine::machine::Machine: step deadline;
    twostep_engine::node::Hosted: replica take_prechecked misbehave misbehaviour;
    twostep_engine::passive::Clock: now sleep random;
    twostep_engine::passive::Memory: read swap;
    twostep_engine::passive::PlainMemory: read write write_time_max;
    twostep_engine::protocol::ordering::rules::Rules: vote learn counts voucher select disputes
        is_newest clock looks_at_clock late rejoin_point;
    twostep_engine::protocol::ordering::window::Reset: reset;
}
