//! `twostep bench --sweep`: the latency at rates from far below the peak to above it.

use anyhow::Result;
use serde_json::{Value, json};
use twostep_bench::LoadReport;
use twostep_bench::page::{Axis, Chart, Page, Series, Table};

use super::load::{report_lines, share_of, time};
use super::pages::Settings;
use crate::numbers::{grouped, grouped_rate, rounded, whole};

const PERCENTS: [u32; 12] = [5, 10, 15, 20, 30, 40, 50, 65, 80, 90, 100, 120];
const COLUMNS: [&str; 5] = ["of peak", "ops/s", "p50", "p99", "busy"];
/// The plot in the terminal has this many columns for each power of ten, from 100 µs to 10 s.
const PER_DECADE: f64 = 6.0;
const PLOT_COLUMNS: u64 = 30;

pub struct Sweep {
    pub peak: LoadReport,
    /// By per cent of the peak.
    steps: Vec<(u32, LoadReport)>,
}

impl Sweep {
    /// `load` makes calls at a rate, or in a closed loop. It returns None if the command was interrupted.
    pub fn run(
        mut load: impl FnMut(Option<u64>) -> Result<Option<LoadReport>>,
        mut print: impl FnMut(String),
    ) -> Result<Sweep> {
        let (peak, mut steps) = (load(None)?.unwrap_or_default(), Vec::new());
        let rate = grouped_rate(peak.ops_per_s);
        print(format!("the peak: {rate} ops/s in a closed loop"));
        if !peak.is_clean() {
            report_lines(&peak).into_iter().for_each(&mut print);
        }
        let scale = "     1ms   10ms  100ms 1s";
        print(format!("{}  {scale}", line(&COLUMNS.map(str::to_owned))));
        for percent in PERCENTS {
            let Some(report) = load(Some(share_of(&peak, percent)))? else {
                print("interrupted".to_owned());
                break;
            };
            print(format!(
                "{}  {}",
                line(&row(percent, &report)),
                plot(&report)
            ));
            if !report.is_clean() {
                report_lines(&report).into_iter().for_each(&mut print);
            }
            steps.push((percent, report));
        }
        print("the bar ends at p50, and the dots at p99".to_owned());
        Ok(Sweep { peak, steps })
    }

    /// Whether all loads ran, and their checks found no fault.
    pub fn is_clean(&self) -> bool {
        self.steps.len() == PERCENTS.len() && self.steps.iter().all(|(_, it)| it.is_clean())
    }

    pub fn to_json(&self) -> Value {
        let step = |(percent, report): &(u32, LoadReport)| {
            json!({
                "percent": percent,
                "rate": report.rate,
                "ops_per_s": rounded(report.ops_per_s),
                "p50_us": report.p50_us,
                "p99_us": report.p99_us,
                "busy": report.busy,
                "unknown": report.unknown,
                "errors": report.errors + report.gaps + report.duplicates,
            })
        };
        json!({ "sweep": Value::from_iter(self.steps.iter().map(step)) })
    }

    pub fn page(&self, settings: &Settings<'_>) -> Page {
        let series = |name: &str, figure: fn(&LoadReport) -> u64| {
            let point =
                |(_, it): &(u32, LoadReport)| (it.rate.unwrap_or(0) as f64, figure(it) as f64);
            Series {
                name: name.to_owned(),
                points: self.steps.iter().map(point).collect(),
            }
        };
        let rows = self.steps.iter().map(|(percent, it)| row(*percent, it));
        let rows = std::iter::once(COLUMNS.map(str::to_owned)).chain(rows);
        let peak = grouped_rate(self.peak.ops_per_s);
        Page {
            title: format!("twostep: latency up to {peak} operations a second"),
            about: "Calls arrive on time. Latency counts from the time at which each call is due, so above the peak it grows with the length of the run.".to_owned(),
            tables: vec![
                Table::of_pairs("Settings", settings),
                Table {
                    title: "Rates".to_owned(),
                    rows: rows.map(Vec::from).collect(),
                },
            ],
            charts: vec![Chart {
                title: "Latency over load".to_owned(),
                x_name: "calls due a second".to_owned(),
                y_name: "µs".to_owned(),
                x: Axis::Linear,
                y: Axis::Logarithmic,
                series: vec![series("p50", |it| it.p50_us), series("p99", |it| it.p99_us)],
            }],
        }
    }
}

fn row(percent: u32, report: &LoadReport) -> [String; 5] {
    let (p50, p99) = (time(report.p50_us), time(report.p99_us));
    let (rate, busy) = (grouped_rate(report.ops_per_s), grouped(report.busy));
    [format!("{percent} %"), rate, p50, p99, busy]
}

fn line([share, rate, p50, p99, busy]: &[String; 5]) -> String {
    format!("{share:>7} {rate:>10} {p50:>9} {p99:>9} {busy:>7}")
}

fn plot(report: &LoadReport) -> String {
    let column = |us: u64| {
        let decades = (us.max(100) as f64 / 100.0).log10();
        whole(decades * PER_DECADE).clamp(1, PLOT_COLUMNS)
    };
    let mark = |at| if at < column(report.p50_us) { '#' } else { '.' };
    (0..column(report.p99_us)).map(mark).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_asks_for_shares_of_the_peak_and_plots_each() {
        let (mut rates, mut lines) = (Vec::new(), Vec::new());
        let load = |rate: Option<u64>| {
            rates.push(rate);
            Ok(Some(LoadReport {
                ops_per_s: rate.unwrap_or(1000) as f64,
                p50_us: 1000,
                p99_us: 10_000,
                ..LoadReport::default()
            }))
        };
        let sweep = Sweep::run(load, |line| lines.push(line)).unwrap();
        assert_eq!(
            (rates[0], rates[1], rates[12]),
            (None, Some(50), Some(1200))
        );
        assert!(sweep.is_clean() && lines.iter().all(|line| line.chars().count() <= 80));
        assert!(lines[2].ends_with("  ######......"), "{}", lines[2]);
        assert_eq!(lines[1].find("10ms"), Some(lines[2].len() - 1));
        assert!(sweep.page(&[]).to_html().contains("<polyline"));
    }
}
