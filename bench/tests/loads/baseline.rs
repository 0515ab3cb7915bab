//! The baseline in threads of this process: it replays the recording, and it carries load.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::Duration;

use twostep_bench::__private::free_ports;
use twostep_bench::baseline::pattern::Pattern;
use twostep_bench::baseline::trace::Trace;
use twostep_bench::baseline::{BaselineClient, BaselineConfig, serve};
use twostep_bench::in_memory;
use twostep_engine::execution::null::Null;
use twostep_engine::quorum::FaultModel;
use twostep_net::Transport;

/// Free addresses below the ports of outgoing links, which would take them before the nodes listen.
fn addresses(count: usize, transport: Transport) -> Vec<SocketAddr> {
    let ports = free_ports(10_000..17_000, count, transport).unwrap();
    let address = |port| (Ipv4Addr::LOCALHOST, port).into();
    ports.map(address).collect()
}

fn config(mode: FaultModel, datagram_bytes: Option<usize>) -> BaselineConfig {
    let record = |count| Trace::record(mode, 1, || Null, &[7; 64], count);
    let (trace, many) = (record(1), record(9));
    let configuration = in_memory::configuration(mode, 1);
    let t0 = Duration::from_millis(500);
    let transport = datagram_bytes.map_or(Transport::Tcp, |_| Transport::Udp);
    BaselineConfig {
        addresses: addresses(trace.nodes, transport),
        pattern: Pattern::new(&configuration, 4, t0, &trace, &many, 9),
        trace,
        driver: "auto".to_owned(),
        datagram_bytes,
        spin_us: 0,
        busy_poll: false,
    }
}

/// Starts the nodes in threads, which end with this process.
fn start(config: BaselineConfig) -> (BaselineClient, Trace) {
    let trace = config.trace.clone();
    for node in 0..config.addresses.len() {
        let config = config.clone();
        thread::spawn(move || serve(&config, node).unwrap());
    }
    (BaselineClient::connect(config).unwrap(), trace)
}

#[test]
fn the_baseline_replays_and_carries_load() {
    for mode in [FaultModel::Fab, FaultModel::Crash] {
        let (mut client, trace) = start(config(mode, None));
        let by_nodes = trace.messages_count() as u64 - 1;
        let sent = |client: &BaselineClient| {
            let counters = client.counters().unwrap();
            counters.iter().map(|node| node.messages).sum::<u64>()
        };
        let before = sent(&client);
        let replay = client.replay(Duration::from_millis(50)).unwrap();
        let after = sent(&client);
        assert!(replay.operations > 0 && replay.p50_us > 0, "{replay:?}");
        // Messages of the last operation may still be under way, and the counters are messages too.
        let least = by_nodes * (replay.operations - 1);
        let most = by_nodes * (replay.operations + replay.retries) + 20;
        let messages = after - before;
        assert!(
            (least..=most).contains(&messages),
            "{messages} messages for {replay:?}"
        );

        for in_flight in [1, 100] {
            let load = client.load(in_flight, Duration::from_millis(50)).unwrap();
            assert!(load.operations >= u64::from(in_flight), "{load:?}");
            let ascending = load.ops_per_s > 0.0 && load.p50_us <= load.p99_us;
            assert!(ascending, "{load:?}");
        }
        for node in client.counters().unwrap() {
            // Handshakes are packets without messages.
            let handshakes = 30;
            let plausible = node.messages + handshakes >= node.packets && node.cpu_ns > 0;
            assert!(plausible, "{node:?}");
        }
    }
}

#[test]
fn a_replay_over_datagrams_splits_what_is_larger_than_one() {
    let (mut client, _) = start(config(FaultModel::Fab, Some(1200)));
    let replay = client.replay(Duration::from_millis(50)).unwrap();
    assert!(replay.operations > 0, "{replay:?}");
}

#[test]
#[ignore = "slow"]
fn a_load_without_answers_is_an_error_and_not_an_empty_report() {
    let mut config = config(FaultModel::Crash, None);
    config.pattern.reply = usize::MAX;
    let (mut client, _) = start(config);
    let error = client.load(1, Duration::from_millis(50)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}
