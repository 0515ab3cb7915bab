//! The figures along one axis: as text, as JSON, and as charts.

use std::fmt;

use serde_json::{Value, json};
use twostep_bench::page::{Axis, Chart, Series, Table};

use crate::numbers::{grouped_rate, rounded};

/// A column: its key in JSON, and its name for people.
pub type Column = (&'static str, &'static str);

pub struct Growth {
    /// Its key in JSON.
    pub name: &'static str,
    pub title: &'static str,
    /// The first one is the axis.
    pub columns: &'static [Column],
    pub rows: Vec<Vec<f64>>,
}

impl Growth {
    pub fn table(&self) -> Table {
        let head = self.columns.iter().map(|(_, name)| (*name).to_owned());
        let text = |figure: &f64| {
            if *figure < 100.0 && figure.fract() > 0.0 {
                format!("{figure:.2}")
            } else {
                grouped_rate(*figure)
            }
        };
        let rows = self.rows.iter().map(|row| row.iter().map(text).collect());
        Table {
            title: self.title.to_owned(),
            rows: std::iter::once(head.collect()).chain(rows).collect(),
        }
    }

    /// One for each column but the axis.
    pub fn charts(&self) -> impl Iterator<Item = Chart> {
        let (_, x_name) = self.columns[0];
        let columns = self.columns.iter().enumerate().skip(1);
        columns.map(move |(place, (_, name))| Chart {
            title: format!("{name}, by {x_name}"),
            x_name: x_name.to_owned(),
            y_name: (*name).to_owned(),
            x: Axis::Logarithmic,
            y: Axis::Linear,
            series: vec![Series {
                name: self.name.replace('_', " "),
                points: self.rows.iter().map(|row| (row[0], row[place])).collect(),
            }],
        })
    }

    pub fn to_json(&self) -> Value {
        let object = |row: &Vec<f64>| {
            let cells = self.columns.iter().zip(row);
            let cells =
                cells.map(|((key, _), figure)| ((*key).to_owned(), json!(rounded(*figure))));
            Value::Object(cells.collect())
        };
        self.rows.iter().map(object).collect()
    }
}

/// A table in Markdown.
impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Table { title, mut rows } = self.table();
        rows.insert(1, vec!["---".to_owned(); self.columns.len()]);
        writeln!(f, "{title}:\n")?;
        rows.iter()
            .try_for_each(|row| writeln!(f, "| {} |", row.join(" | ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_json_and_charts_have_the_same_figures() {
        let growth = Growth {
            name: "keys",
            title: "Keys",
            columns: &[("keys", "keys"), ("cpu_us", "µs")],
            rows: vec![vec![100.0, 1.25], vec![10_000.0, 2.0]],
        };
        let text = "Keys:\n\n| keys | µs |\n| --- | --- |\n| 100 | 1.25 |\n| 10,000 | 2 |\n";
        assert_eq!(growth.to_string(), text);
        assert_eq!(
            growth.to_json()[1],
            json!({ "keys": 10_000.0, "cpu_us": 2.0 })
        );
        let charts: Vec<Chart> = growth.charts().collect();
        assert_eq!(charts[0].series[0].points, [(100.0, 1.25), (10_000.0, 2.0)]);
    }
}
