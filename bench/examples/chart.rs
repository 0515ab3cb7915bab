//! Draws the chart of the README from the table in `measurements.md`:
//! `cargo run -p twostep-bench --example chart > docs/peers.svg`.

use twostep_bench::page::{Axis, Chart, Series};

const MEASUREMENTS: &str = include_str!("../measurements.md");
const HEADING: &str = "### Latency over throughput";

/// A row has a name, and cells such as `38,100 at 1.6 ms`.
fn series(row: &str) -> Option<Series> {
    let mut cells = row.split('|').skip(1).map(str::trim);
    let name = cells.next()?.to_owned();
    let point = |cell: &str| {
        let (rate, ms) = cell.strip_suffix(" ms")?.split_once(" at ")?;
        Some((rate.replace(',', "").parse().ok()?, ms.parse().ok()?))
    };
    let points: Vec<_> = cells.filter_map(point).collect();
    (!points.is_empty()).then_some(Series { name, points })
}

fn main() {
    let section = MEASUREMENTS
        .lines()
        .skip_while(|line| *line != HEADING)
        .skip(1);
    let chart = Chart {
        title: "Latency over throughput, with operations of 512 bytes".to_owned(),
        x_name: "operations a second".to_owned(),
        y_name: "latency, ms".to_owned(),
        x: Axis::Linear,
        y: Axis::Logarithmic,
        series: section
            .take_while(|line| !line.starts_with('#'))
            .filter_map(series)
            .collect(),
    };
    print!("{}", chart.to_svg_file());
}
