//! The plan of a regency: what its leader must propose again. A voucher proves it.

use std::collections::BTreeMap;

use crate::message::{BoundPlan, Certificate};
use crate::quorum::Choice;
use crate::types::{Decree, Regency};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The newest certificate in the reports. Everything up to it is decided.
    pub low: Option<Certificate>,
    /// The highest decree that some report names. All decrees above it are free.
    pub top: Decree,
    /// The choices for the decrees in `(low, top]`.
    pub choices: BTreeMap<Decree, Choice>,
}

impl Plan {
    /// The plan that binds nothing: that of regency 0, and in mode `crash` of every regency.
    pub fn open() -> Plan {
        Plan::default()
    }

    pub fn base(&self) -> Decree {
        self.low.as_ref().map_or(Decree::NONE, |low| low.decree)
    }

    pub fn choice(&self, decree: Decree) -> Choice {
        self.choices.get(&decree).copied().unwrap_or(Choice::Free)
    }

    /// What acceptors endorse in mode `lean`.
    pub fn bound(&self, regency: Regency) -> BoundPlan {
        let bound = self
            .choices
            .iter()
            .filter_map(|(decree, choice)| match choice {
                Choice::Must(value) => Some((*decree, *value)),
                Choice::Free => None,
            });
        BoundPlan {
            regency,
            low: self.base(),
            bound: bound.collect(),
        }
    }
}

impl From<&BoundPlan> for Plan {
    /// Only for acceptors whose window is above the low of the plan.
    fn from(plan: &BoundPlan) -> Plan {
        let bound = plan.bound.iter();
        Plan {
            low: None,
            top: bound.clone().last().map_or(plan.low, |(decree, _)| *decree),
            choices: bound
                .map(|(decree, value)| (*decree, Choice::Must(*value)))
                .collect(),
        }
    }
}
