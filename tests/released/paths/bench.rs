//! The public names of `twostep-bench` in release 0.1.0.

items! {
    twostep_bench: LoadConfig LoadError LoadReport Sample run run_as;
    twostep_bench::LoadError: Config Net Unreachable Open History Stopped;
    twostep_bench::baseline: BaselineClient BaselineConfig NodeCounters RETRY_AFTER serve;
    twostep_bench::baseline::client: BaselineClient;
    twostep_bench::baseline::node: serve;
    twostep_bench::baseline::pattern: Pattern Size;
    twostep_bench::baseline::trace: MessageKind Trace TracedMessage Turn;
    twostep_bench::baseline::trace::MessageKind: Submit Propose Accepted Ack Replies Other;
    twostep_bench::config: LoadConfig PIPELINE_MAX StopFlag;
    twostep_bench::exactly_once: ExactlyOnceCheck Findings;
    twostep_bench::history: HistoryWriter;
    twostep_bench::in_memory: InMemoryCluster RecordedMessage Recording SESSION batch_of client
        configuration identity members;
    twostep_bench::load: increment run run_as;
    twostep_bench::mixed_load: LoadMonitor MixedLoadConfig MixedLoadReport PIPELINE run_mixed_load;
    twostep_bench::page: Axis Chart Page Series Table escaped;
    twostep_bench::page::Axis: Linear Logarithmic Percentiles;
    twostep_bench::pending_calls: OpenSession PendingCalls;
    twostep_bench::report: LoadReport Percentile Sample;
}

functions! {
    twostep_bench::LoadConfig: new;
    twostep_bench::LoadReport: together is_clean;
    twostep_bench::baseline::BaselineClient: connect counters replay load;
    twostep_bench::baseline::pattern::Pattern: new bundle_max;
    twostep_bench::baseline::pattern::Size: of;
    twostep_bench::baseline::trace::MessageKind: ALL;
    twostep_bench::baseline::trace::Trace: of_party messages messages_count;
    twostep_bench::config::StopFlag: stop is_set;
    twostep_bench::exactly_once::ExactlyOnceCheck: committed unknown findings;
    twostep_bench::history::HistoryWriter: begin is_on time record finish;
    twostep_bench::mixed_load::LoadMonitor: committed request_reads have_read;
    twostep_bench::page::Chart: to_svg;
    twostep_bench::page::Page: to_html;
    twostep_bench::page::Table: of_pairs;
}

fields! {
    twostep_bench::LoadConfig: setup nodes tuning sessions pipeline rate op_bytes duration
        operations connect_timeout drain checked history stop;
    twostep_bench::LoadReport: sessions pipeline rate op_bytes seconds operations ops_per_s p50_us
        p99_us p999_us max_us percentiles first_commit_us longest_pause_us client_cpu_s errors
        unknown busy gaps duplicates unverified checked bundles retries first_error;
    twostep_bench::Sample: second operations ops_per_s p50_us p99_us errors unknown in_flight;
    twostep_bench::baseline::BaselineConfig: addresses trace pattern driver datagram_bytes spin_us
        busy_poll;
    twostep_bench::baseline::NodeCounters: cpu_ns packets messages syscalls links;
    twostep_bench::baseline::pattern::Pattern: leader acceptors learners proposers learn reply
        progress in_flight window body_bytes_max submit propose_more accepted ack ack_delay replies;
    twostep_bench::baseline::pattern::Size: fixed per_operation;
    twostep_bench::baseline::trace::Trace: nodes turns ends_after;
    twostep_bench::baseline::trace::TracedMessage: to kind bytes;
    twostep_bench::baseline::trace::Turn: from after sends;
    twostep_bench::exactly_once::Findings: gaps duplicates;
    twostep_bench::in_memory::RecordedMessage: from to bytes received_before;
    twostep_bench::in_memory::Recording: messages ended_after;
    twostep_bench::mixed_load::MixedLoadConfig: load keys seed monitor;
    twostep_bench::mixed_load::MixedLoadReport: committed unknown called_again rejected busy
        sessions unread longest_pause_us;
    twostep_bench::page::Chart: title x_name y_name x y series;
    twostep_bench::page::Page: title about tables charts;
    twostep_bench::page::Series: name points;
    twostep_bench::page::Table: title rows;
    twostep_bench::report::Percentile: percent us;
}
