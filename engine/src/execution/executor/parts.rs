//! Executes the parts of a large operation. The state machine gets it whole, with the last part.

use std::sync::Arc;

use super::Executor;
use super::external::{AssembledOperation, Deferred};
use crate::execution::session::Fingerprint;
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::Request;
use crate::message::part::{Append, Part, TRANSACTION_BYTES_MAX};

/// All open transactions may commit in one decree, and a block of CometBFT has at most 21 MiB.
const EXTERNAL_BYTES_MAX: usize = 10 << 20;

impl<S: StateMachine> Executor<S> {
    /// A part that does not fit closes its session. So no later copy can commit the transaction.
    #[cold]
    pub(super) fn execute_part<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        index: u32,
        deferred: &mut Deferred<'a>,
    ) {
        // Hide the request: followers would read it as an append, which this protocol version
        // lacks.
        if Append::parse(request.operation).is_some() {
            self.recent.skip(index);
        }
        let is_external = self.machine.is_external();
        let bytes_max = if is_external {
            EXTERNAL_BYTES_MAX
        } else {
            TRANSACTION_BYTES_MAX
        };
        let operation_bytes_max = self.operation_bytes_max(context.client);
        let part = Part::parse(request.operation)
            .filter(|part| part.offset as usize + part.bytes.len() <= operation_bytes_max)
            .filter(|part| self.transactions.takes(context, part, bytes_max));
        if part.is_none()
            && !self
                .sessions
                .settled(context.client, context.session, context.seq)
        {
            return self.close(context.client, request, context.decree);
        }
        let mut own = Deferred::default();
        let is_new = self.defer(
            context,
            request,
            Fingerprint::of(request.operation),
            &mut own,
        );
        let Some(part) = part.filter(|_| is_new) else {
            return;
        };
        // Each part takes space in the order, even if its operation is never finished.
        self.charges.add_appended(context.client, &[part.bytes]);
        let Some(operation) = self.transactions.add(context, &part) else {
            return self.answer_deferred(&own.invocations);
        };
        self.operations += 1;
        self.recent.tally.operations += 1;
        if self.meter.is_on() {
            self.meter.assembled_bytes += operation.len() as u64;
        }
        self.machine.lend(&operation);
        self.recent.assembled((index, Arc::clone(&operation)));
        deferred.assembled.push(AssembledOperation {
            invocation: deferred.invocations.len(),
            bytes: operation,
        });
        deferred.invocations.append(&mut own.invocations);
        if is_external {
            deferred.indexes.push(index);
        } else {
            self.execute_deferred(std::mem::take(deferred));
        }
    }
}
