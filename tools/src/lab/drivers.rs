//! The network drivers that running nodes report. A node may have fallen back from the one that it
//! was asked to use.

use std::collections::BTreeSet;

use twostep_engine::node::status::NodeStatus;

/// Each as a status has it: the name, then the reason in parentheses.
#[derive(Clone, Debug, Default)]
pub struct Drivers(BTreeSet<String>);

impl Drivers {
    pub fn of<'a>(statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Drivers {
        let drivers = statuses.into_iter().map(|status| status.driver.clone());
        Drivers(drivers.collect())
    }

    pub fn add(&mut self, other: Drivers) {
        self.0.extend(other.0);
    }

    /// For programs: `io_uring`, `mio` or `udp`. If the nodes differ, commas separate the names.
    pub fn names(&self) -> String {
        let names = BTreeSet::from_iter(self.0.iter().map(|driver| name_and_reason(driver).0));
        Vec::from_iter(names).join(",")
    }

    /// For people: the names with their reasons.
    pub fn in_words(&self) -> String {
        let drivers = self.0.iter().map(|driver| name_and_reason(driver));
        Vec::from_iter(drivers.map(|(name, reason)| format!("{name}{reason}"))).join(" and ")
    }

    pub fn line(&self) -> String {
        format!("driver of the nodes: {}", self.in_words())
    }
}

fn name_and_reason(driver: &str) -> (&str, &str) {
    match driver.split_at(driver.find(" (").unwrap_or(driver.len())) {
        ("mio with datagrams", reason) => ("udp", reason),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_fell_back_are_named_beside_the_others() {
        let reported = [
            "io_uring (asked for)",
            "mio (refused (12))",
            "mio (refused)",
        ];
        let drivers = Drivers(reported.map(str::to_owned).into());
        assert_eq!(drivers.names(), "io_uring,mio");
        assert_eq!(drivers.in_words(), reported.join(" and "));
    }
}
