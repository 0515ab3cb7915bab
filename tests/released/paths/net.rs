//! The public names of `twostep-net` in release 0.1.0.

items! {
    twostep_net: Address BadAddress Body BodyMut CLOCK_OFFSET_MS_MAX COOKIE_BYTES Carrier Clock
        ClockOffset Cookies Counters DATAGRAM_HELLO_BYTES Direction Directory DriverChoice FaultRule
        Faults HELLO_BYTES Idle Limits LinkDown LinkId MAGIC Net NetError PeerIdentity PeerState
        Pool Reactor ReactorConfig Refusal Refused RemoteEnd SendOutcome Service Sleeper Transport
        UnknownDriver WakeUp dials free_address pin;
    twostep_net::Address: Socket Name;
    twostep_net::Direction: In Out;
    twostep_net::DriverChoice: Auto Mio Uring;
    twostep_net::LinkDown: Refused RefusedUs Closed ClosedHere Io Unresolved;
    twostep_net::NetError: AddressInUse ForeignAddress Listen Random Pin Driver;
    twostep_net::Refusal: Unspecified NotTwostep Version Cluster Epoch UnknownParty UnknownKey
        WrongParty SameParty BadProof Unexpected Malformed TooLarge BadTag Replayed HandshakeTimeout
        TooManyHalfOpen TooManyLinks Replaced Mtu TwoProcesses Encryption;
    twostep_net::RemoteEnd: Proved Dialled Claimed Unknown;
    twostep_net::SendOutcome: Queued Dropped TooLarge NoLink;
    twostep_net::Transport: Tcp Udp;
    twostep_net::choice: OpenedDriver open;
    twostep_net::clock: CLOCK_OFFSET_MS_MAX Clock ClockOffset;
    twostep_net::counters: Counters;
    twostep_net::driver: Driver Event Key Syscalls;
    twostep_net::fault: Direction FaultCounts FaultRule Faults;
    twostep_net::link: LinkId PeerIdentity SendOutcome dials;
    twostep_net::mio: MioDriver;
    twostep_net::net: Net PeerState;
    twostep_net::packet: DATAGRAM_BYTES DATAGRAM_BYTES_MAX FRAGMENT_HEADER_BYTES FRAME_HEADER_BYTES
        Fragment Frame Frames GAP_BYTES_MIN HEADER_BYTES Header Opener PACKET_BYTES_MIN PacketError
        PacketKind PacketLimits Sealer frames split;
    twostep_net::packet::Frame: Whole Fragment;
    twostep_net::packet::PacketError: TooShort TooLong Version BadTag Gaps Replayed Frame Fragment;
    twostep_net::packet::PacketKind: Data Hello Proof Refuse Close Credit Gapped Cookie
        RequestMissing AskPage Page EncryptingHello;
    twostep_net::pool: Body BodyMut Pool;
    twostep_net::public_pages: NOTE_BYTES_MAX PAGE_BYTES_MAX read;
    twostep_net::queue: BoundedQueue Flag Receiver SendError Sender WakeUp bounded bounded_both
        over;
    twostep_net::queue::SendError: Full Closed;
    twostep_net::reactor: NetError Reactor Service free_address pin;
    twostep_net::refusal: LinkDown LinkError Refusal Refused RemoteEnd;
    twostep_net::sleeper: Sleeper;
}

functions! {
    twostep_net::Address: port resolve;
    twostep_net::Body: empty from_static from_vec as_slice;
    twostep_net::BodyMut: truncate freeze;
    twostep_net::Carrier: apply check;
    twostep_net::Clock: new read real real_at;
    twostep_net::ClockOffset: set_ms apply;
    twostep_net::Cookies: draw make takes;
    twostep_net::Counters: refused refused_us refusals add;
    twostep_net::FaultRule: cut;
    twostep_net::Faults: new set_everyone set_peer clear is_active counts;
    twostep_net::LinkId: NONE;
    twostep_net::Net: now me set_identity boot limits send send_parts send_gapped close pause peer
        queued_bytes counters faults driver_name driver_why link_to undial peers
        allow_client_messages;
    twostep_net::Pool: new take copy free_bytes buffers_made;
    twostep_net::Reactor: listen listen_shared waker move_clock net run;
    twostep_net::Refusal: ALL name;
    twostep_net::Sleeper: new waker wait;
    twostep_net::mio::MioDriver: new;
    twostep_net::packet::Header: new read to_bytes;
    twostep_net::packet::Opener: new of_datagrams check open;
    twostep_net::packet::PacketKind: holds_messages;
    twostep_net::packet::PacketLimits: wire_bytes_max;
    twostep_net::packet::Sealer: new push seal push_packet push_control packets;
    twostep_net::refusal::LinkError: refused;
}

fields! {
    twostep_net::Carrier: transport mtu encryption;
    twostep_net::Counters: turns packets_in packets_out messages_in messages_out bytes_in bytes_out
        macs dropped_full dropped_too_large strays credit_timeouts missing_requests accepted dialled
        links_up links_down;
    twostep_net::FaultRule: cut loss_ppm datagram_loss_ppm duplicate_ppm delay_min delay_max;
    twostep_net::Idle: spin_us busy_poll;
    twostep_net::Limits: packet send_bytes_max client_message_bytes_max read_bytes_per_turn
        client_links_max links_per_client_max half_open_max handshake_max;
    twostep_net::PeerIdentity: party public boot;
    twostep_net::PeerState: party dialled link up_since last_error links_lost messages_dropped;
    twostep_net::ReactorConfig: limits driver transport encryption idle pin_core fault_seed;
    twostep_net::Refused: reason detail proved;
    twostep_net::choice::OpenedDriver: driver why;
    twostep_net::driver::Event: key readable writable read_closed;
    twostep_net::driver::Syscalls: reads writes polls;
    twostep_net::fault::FaultCounts: lost duplicated delayed;
    twostep_net::packet::Fragment: id offset total bytes;
    twostep_net::packet::Header: length version kind counter tag;
    twostep_net::packet::PacketLimits: packet_bytes_max message_bytes_max;
    twostep_net::refusal::LinkError: reason local remote;
}

methods! {
    twostep_net::Directory: public open_to_clients page on_note;
    twostep_net::Service: message link_up link_down turn takes_messages deadline stopping;
    twostep_net::driver::Driver: name listen listen_shared ask_for_cookies accept connect connected
        read pause_reads write take_buffer tcp_socket shutdown_write close wait flush wake_up
        syscalls receive_bytes;
    twostep_net::queue::Flag: new swap replace;
}

#[cfg(target_os = "linux")]
items! {
    twostep_net::udp: UdpDriver;
    twostep_net::uring: Refused UringDriver;
}

#[cfg(target_os = "linux")]
functions! {
    twostep_net::udp::UdpDriver: new;
    twostep_net::uring::UringDriver: new;
}
