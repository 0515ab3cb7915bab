//! Each session increments a key of its own, so that its replies show lost and repeated executions.

use twostep_engine::client::CallOutcome;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::SessionId;

use crate::config::LoadConfig;
use crate::driver::workload::{Way, Workload, encoded};
use crate::exactly_once::ExactlyOnceCheck;
use crate::report::LoadReport;

/// An increment of `key` by 1, with zeros up to `bytes`.
pub fn increment(key: &[u8], bytes: usize) -> Vec<u8> {
    let padded = |padding: &[u8]| {
        let by = 1;
        encoded(&Operation::Increment { key, by, padding })
    };
    padded(&vec![0; bytes.saturating_sub(padded(&[]).len())])
}

pub(super) struct Counters {
    /// By worker.
    all: Vec<Counter>,
    op_bytes: usize,
    is_checked: bool,
}

#[derive(Default)]
struct Counter {
    key: Vec<u8>,
    operation: Vec<u8>,
    values: ExactlyOnceCheck,
    /// Its value at the end.
    last: Option<u64>,
}

impl Counters {
    pub fn new(config: &LoadConfig) -> Counters {
        Counters {
            all: (0..config.sessions).map(|_| Counter::default()).collect(),
            op_bytes: config.op_bytes,
            is_checked: config.checked,
        }
    }
}

impl Workload for Counters {
    type Step = ();

    fn opened(&mut self, worker: usize, session: SessionId) {
        let counter = &mut self.all[worker];
        // Session ids are never reused, so the key is new and starts at 0.
        counter.key = format!("bench/{session}").into_bytes();
        counter.operation = increment(&counter.key, self.op_bytes);
    }

    fn next(&mut self, _: usize) -> Option<((), Way)> {
        Some(((), Way::Ordered))
    }

    fn operation(&mut self, worker: usize, (): &()) -> &[u8] {
        &self.all[worker].operation
    }

    fn ended(&mut self, worker: usize, (): (), outcome: CallOutcome<'_>) -> Result<(), String> {
        let values = &mut self.all[worker].values;
        match outcome {
            _ if !self.is_checked => {}
            CallOutcome::Committed {
                reply: Some(reply), ..
            } => match KeyValueReply::decode(reply) {
                Ok(KeyValueReply::Number(value)) if value > 0 => {
                    values.committed(value.unsigned_abs());
                }
                other => return Err(format!("the reply to an increment was {other:?}")),
            },
            CallOutcome::Committed { .. } | CallOutcome::Unknown { .. } => values.unknown(),
            CallOutcome::Rejected(_) | CallOutcome::Busy { .. } => {}
        }
        Ok(())
    }

    fn end(&mut self, worker: usize, unknown: usize) {
        (0..unknown).for_each(|_| self.all[worker].values.unknown());
    }

    fn last_keys(&self) -> usize {
        self.is_checked.into()
    }

    fn last_key(&self, worker: usize, _: usize) -> Vec<u8> {
        self.all[worker].key.clone()
    }

    fn read_back(&mut self, worker: usize, outcome: CallOutcome<'_>) -> Result<(), String> {
        let CallOutcome::Committed {
            reply: Some(reply), ..
        } = outcome
        else {
            return Ok(());
        };
        let reply = KeyValueReply::decode(reply);
        let last = match &reply {
            Ok(KeyValueReply::Absent) => Some(0),
            Ok(KeyValueReply::Value(text)) => {
                str::from_utf8(text).ok().and_then(|text| text.parse().ok())
            }
            _ => None,
        };
        self.all[worker].last =
            Some(last.ok_or_else(|| format!("the reply to a get was {reply:?}"))?);
        Ok(())
    }

    fn complete(&mut self, report: &mut LoadReport) {
        report.checked = self.is_checked;
        report.op_bytes = self.all.first().map_or(0, |one| one.operation.len());
        for counter in self.all.iter().filter(|_| self.is_checked) {
            let findings = counter.values.findings(counter.last);
            report.gaps += findings.gaps;
            report.duplicates += findings.duplicates;
            report.unverified += u32::from(counter.last.is_none());
            report.counter_keys.push(counter.key.clone());
        }
    }
}
