//! Answers the requests about the retention and about named consumers.

use twostep_protocol::__private::Rule;

use super::RetentionTable;
use super::setting::{AdminSignature, RetentionChange};
use super::wire::{ConsumerId, RetentionAnswer, RetentionRefusal, RetentionRequest};
use crate::clients::ClientDirectory;
use crate::configuration::Configuration;
use crate::execution::producers::wire::{Place, is_valid_name};
use crate::execution::state_machine::Context;
use crate::types::{ClientId, Decree};

/// The most consumers in one answer. A decree may hold many requests for a list.
const PAGE_CONSUMERS: usize = 32;

impl RetentionTable {
    pub fn execute(
        &mut self,
        context: &Context,
        epoch: &Configuration,
        clients: &ClientDirectory,
        request: RetentionRequest,
    ) -> RetentionAnswer {
        let client = context.client;
        let is_admin = epoch.admins().get(client).is_some();
        let done = match request {
            RetentionRequest::Set { change, signatures } if is_admin => {
                self.set(change, &signatures, epoch, context.decree)
            }
            RetentionRequest::Commit {
                name,
                place,
                digest,
            } if !clients.is_order_withheld(client) => self.commit(context, name, place, digest),
            RetentionRequest::Delete(id) if is_admin || id.client == client.0 => {
                let existed = self.consumers.remove(&id).is_some();
                return RetentionAnswer::Deleted { existed };
            }
            other => return self.read(client, clients, &other),
        };
        done.map_or_else(RetentionAnswer::Refused, |()| RetentionAnswer::Done)
    }

    /// Refuses a request that would change something.
    pub fn read(
        &self,
        client: ClientId,
        clients: &ClientDirectory,
        request: &RetentionRequest,
    ) -> RetentionAnswer {
        match request {
            RetentionRequest::Show => RetentionAnswer::State(self.state()),
            RetentionRequest::Preview(setting) => {
                RetentionAnswer::State(self.state_with(Some(*setting), self.expiry(*setting)))
            }
            RetentionRequest::List { after } if !clients.is_order_withheld(client) => {
                RetentionAnswer::Consumers(
                    self.consumers_after(after).take(PAGE_CONSUMERS).collect(),
                )
            }
            _ => RetentionAnswer::Refused(RetentionRefusal::Forbidden),
        }
    }

    fn set(
        &mut self,
        change: RetentionChange,
        signatures: &[AdminSignature],
        epoch: &Configuration,
        decree: Decree,
    ) -> Result<(), RetentionRefusal> {
        let next = self.head.changes + 1;
        if !change.setting.is_valid() {
            return Err(RetentionRefusal::Malformed);
        }
        if change.number != next {
            return Err(RetentionRefusal::Number { next });
        }
        if !change.is_signed(signatures, epoch) {
            return Err(RetentionRefusal::TooFewSignatures);
        }
        if Rule::Erasure.holds_in(epoch.version()) && change.setting.may_shorten(self.setting()) {
            self.erasure.shortened_in = decree.0;
        }
        self.head.changes = next;
        self.head.setting = Some(change.setting);
        Ok(())
    }

    fn commit(
        &mut self,
        context: &Context,
        name: String,
        place: Place,
        digest: Option<String>,
    ) -> Result<(), RetentionRefusal> {
        if !is_valid_name(&name) || !digest.as_deref().is_none_or(is_valid_name) {
            return Err(RetentionRefusal::Malformed);
        }
        let client = context.client.0;
        let id = ConsumerId { name, client };
        if let Some(known) = self.consumers.get(&id).filter(|known| place < known.place) {
            return Err(RetentionRefusal::Behind { last: known.place });
        }
        let newest = context.decree.0 - 1;
        if place.decree > newest {
            return Err(RetentionRefusal::Beyond { newest });
        }
        let expired = self.head.marks.expired.decree;
        if place.decree < expired {
            return Err(RetentionRefusal::Gone { expired });
        }
        self.head.rate.admit(client, context.time.0)?;
        self.consumers.commit(&id, place, digest)
    }
}
