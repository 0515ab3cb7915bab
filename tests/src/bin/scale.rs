//! Simulates how fast clusters of 4 to 101 nodes can be, and prints the tables of `bench/scale.md`.
//! It takes a few minutes. With arguments it simulates one cluster. A delay of 0 means five regions:
//!
//! ```text
//! cargo run --release -p twostep-tests --bin scale
//! cargo run --release -p twostep-tests --bin scale -- NODES GBIT MICROSECONDS_ONE_WAY
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use twostep_sim::scale::{Case, Measured};

/// Whether the nodes are in five regions, the Gbit/s of their uplinks, and their numbers.
const TABLES: [(bool, u64, &[usize]); 3] = [
    (false, 1, &[4, 9, 14, 49, 99]),
    (false, 10, &[4, 14, 49]),
    (true, 1, &[4, 14, 49]),
];

fn main() -> ExitCode {
    let numbers = std::env::args().skip(1).map(|word| word.parse().ok());
    match numbers.collect::<Option<Vec<u16>>>().as_deref() {
        Some([]) => print_tables(),
        Some(&[nodes @ 4..=101, gbit @ 1..=1000, micros]) if matches!(nodes % 5, 1 | 4) => {
            twostep_crypto::remember_signatures();
            let case = Case {
                nodes: nodes.into(),
                regions: micros == 0,
                gbit: gbit.into(),
                shards: true,
            };
            let measured = match micros {
                0 => case.measure(),
                _ => case.measure_at(Duration::from_micros(micros.into())),
            };
            println!("mode {}: {}", case.model().0, cell(&measured));
        }
        _ => {
            eprintln!(
                "expected NODES GBIT MICROSECONDS_ONE_WAY, with 5f - 1 or 5f + 1 nodes up to 101"
            );
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

fn print_tables() {
    let cases = TABLES.into_iter().flat_map(|(regions, gbit, nodes)| {
        let case = move |nodes, shards| Case {
            nodes,
            regions,
            gbit,
            shards,
        };
        nodes
            .iter()
            .map(move |&nodes| [case(nodes, false), case(nodes, true)])
    });
    let measured = measure(cases.flatten().collect());
    for (regions, gbit, _) in TABLES {
        let place = if regions {
            "Five regions"
        } else {
            "One region"
        };
        println!("\n{place}, uplinks of {gbit} Gbit/s:\n");
        println!(
            "| nodes | almost idle | full load, the leader sends bodies | full load, it sends shards |"
        );
        println!("|---|---|---|---|");
        let of_network = |case: &&Case| (case.regions, case.gbit) == (regions, gbit);
        let cases: Vec<&Case> = measured.keys().filter(of_network).collect();
        for pair in cases.chunks(2) {
            let [bodies, shards] = [0, 1].map(|place| &measured[pair[place]]);
            let idle = bodies.idle.as_secs_f64() * 1000.0;
            println!(
                "| {} | {idle:.1} ms | {} | {} |",
                pair[0].nodes,
                cell(bodies),
                cell(shards)
            );
        }
    }
}

fn cell(measured: &Measured) -> String {
    // Two digits are all that such a simulation is worth.
    let digits = measured.throughput.max(1.0).log10().floor() - 1.0;
    let unit = 10_f64.powf(digits.max(0.0));
    let throughput = (measured.throughput / unit).round() * unit;
    let loaded = measured.loaded.as_secs_f64() * 1000.0;
    let limit = measured.limit();
    format!("{throughput:.0}/s, {loaded:.0} ms: {limit}")
}

/// Measures all cases, on all cores.
fn measure(cases: Vec<Case>) -> BTreeMap<Case, Measured> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let count = cases.len();
    let waiting = Mutex::new(cases);
    let (done, measured) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..threads {
            let (waiting, done) = (&waiting, done.clone());
            scope.spawn(move || {
                twostep_crypto::remember_signatures();
                let next = || waiting.lock().expect("no case panics").pop();
                while let Some(case) = next() {
                    done.send((case, case.measure())).expect("it receives");
                }
            });
        }
        drop(done);
        let numbered = (1..).zip(measured);
        numbered
            .map(|(number, result)| {
                eprintln!("{number} of {count}: {result:?}");
                result
            })
            .collect()
    })
}
