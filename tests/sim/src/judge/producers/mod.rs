//! The order holds a prefix of what each holder of a name sent, and each answer about a name is true.
//!
//! ```text
//! opens, deletes, reads ─► who held the name when ─► who appended each operation ─► answers
//!                               holders.rs                    log.rs              answers.rs
//! ```

mod answers;
mod holders;
mod log;

use std::collections::BTreeMap;

use self::holders::Holders;
use self::log::Log;
use super::order::Order;
use super::{Breach, Call, Moment, NameCall, Sequenced};

/// The calls about one name of one client.
#[derive(Default)]
struct Usage<'h> {
    name_calls: Vec<&'h NameCall>,
    appends: Vec<Append<'h>>,
}

#[derive(Clone, Copy)]
struct Append<'h> {
    call: &'h Call,
    head: &'h Sequenced,
}

/// When a call was open.
#[derive(Clone, Copy)]
struct Span {
    began: Moment,
    ended: Moment,
}

pub(super) fn leave_prefixes(order: &Order<'_>) -> Result<(), Breach> {
    let mut names: BTreeMap<_, Usage<'_>> = BTreeMap::new();
    for call in &order.history.name_calls {
        if call.cluster <= order.cluster {
            names
                .entry((&call.client, &call.producer))
                .or_default()
                .name_calls
                .push(call);
        }
    }
    for call in &order.calls {
        if let Some(head) = &call.sequenced {
            names
                .entry((&call.client, &head.producer))
                .or_default()
                .appends
                .push(Append { call, head });
        }
    }
    for usage in names.values() {
        let holders = Holders::of(usage)?;
        answers::check(usage, &Log::of(order, usage, &holders)?)?;
    }
    Ok(())
}

impl Append<'_> {
    fn span(self) -> Span {
        Span {
            began: self.call.began,
            ended: self.call.ended.unwrap_or(Moment::NEVER),
        }
    }
}
