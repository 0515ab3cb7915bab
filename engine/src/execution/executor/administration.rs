//! Executes the requests of the kind `Admin`, notes changes in the history, and ends what revoked
//! clients and replaced keys have left.

use std::sync::Arc;

use twostep_protocol::__private::Rule;

use super::Executor;
use crate::execution::cluster_request::ClusterRequest;
use crate::execution::edits::Edit;
use crate::execution::history::{EpochSummary, Happening, Item, Named};
use crate::execution::management;
use crate::execution::members::Members;
use crate::execution::producers::ORDERED_PAGE_NAMES;
use crate::execution::producers::wire::{Join, ProducerAnswer, ProducerRequest};
use crate::execution::retention::groups::wire::GroupRequest;
use crate::execution::retention::setting::AdminSignature;
use crate::execution::retention::wire::{RetentionAnswer, RetentionRequest};
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::admin::{AdminRequest, Change};
use crate::types::{ClientId, Timestamp};

/// What remains to do once the sender's session has its reply, because that session may end, too.
#[derive(Default)]
pub(super) struct Aftermath {
    ended_sessions: Vec<ClientId>,
    may_have_revoked: bool,
    had_members: bool,
}

impl<S: StateMachine> Executor<S> {
    /// Leaves the answer in `self.reply`.
    pub(super) fn administer(&mut self, context: &Context, operation: &[u8]) -> Aftermath {
        let (client, bytes_max) = (context.client, context.reply_bytes_max);
        self.reply.clear();
        if let Some(request) = ProducerRequest::parse(operation)
            && request.is_known_in(self.version)
        {
            let producers = &mut self.transactions.producers;
            if self.registry.roster().is_read_only(client) {
                producers
                    .read(client, request, ORDERED_PAGE_NAMES)
                    .write(bytes_max, &mut self.reply);
            } else {
                let answer = producers.execute(context, &self.scope, request);
                let opening = match (request, &answer) {
                    (
                        ProducerRequest::Open { name, .. }
                        | ProducerRequest::Join(Join { name, .. }),
                        ProducerAnswer::Opened { .. },
                    ) => self.opening(client, name),
                    _ => None,
                };
                answer.write_with(opening, bytes_max, &mut self.reply);
            }
            return Aftermath::default();
        }
        if Rule::AgreedRetention.holds_in(self.version)
            && let Some(request) = RetentionRequest::parse(operation)
            && request.is_known_in(self.version)
        {
            self.ask_retention(context, request)
                .write(bytes_max, &mut self.reply);
            return Aftermath::default();
        }
        if Rule::Groups.holds_in(self.version)
            && let Some(request) = GroupRequest::parse(operation)
        {
            let mut table = self.recent.shared().retention();
            table
                .execute_for_group(context, self.registry.roster(), request)
                .write(bytes_max, &mut self.reply);
            return Aftermath::default();
        }
        let changes = self.registry.signed_changes();
        let members = Arc::clone(self.registry.members());
        let ended_sessions = if Rule::ClusterRequests.holds_in(self.version)
            && ClusterRequest::is_meant_by(operation)
        {
            let tables = self.recent.shared();
            let (answer, rekeyed) = management::execute(
                &mut self.registry,
                tables,
                context,
                operation,
                self.machine.is_external(),
            );
            answer.write(bytes_max, &mut self.reply);
            rekeyed
        } else {
            let keys = self.keys_of(client);
            let revoked =
                self.registry
                    .execute(context.decree, keys, operation, bytes_max, &mut self.reply);
            if self.registry.signed_changes() != changes {
                self.note_change(context, operation, &members);
            }
            Vec::from_iter(revoked.map(|keys| self.actor(keys)))
        };
        self.share_members();
        Aftermath {
            ended_sessions,
            may_have_revoked: self.registry.signed_changes() != changes,
            had_members: !members.is_empty(),
        }
    }

    pub(super) fn clean_up(&mut self, aftermath: Aftermath, now: Timestamp) {
        for client in aftermath.ended_sessions {
            self.sessions.drop_client(client);
        }
        if aftermath.may_have_revoked {
            self.drop_revoked(now, aftermath.had_members);
            let revoked = self.registry.roster().revoked();
            self.transactions
                .producers
                .reclaim(|client| revoked.contains(&client));
        }
    }

    /// Ends the sessions of all revoked clients. Some are revoked with their node, when an epoch
    /// ends or admins withdraw a change.
    pub(super) fn drop_revoked(&mut self, now: Timestamp, has_grace: bool) {
        if !Rule::RevocationEndsSessions.holds_in(self.version) {
            return;
        }
        let clients = self.registry.roster();
        let revoked = clients.revoked();
        // The order decides which lapsed sessions the table remembers.
        for entry in clients.list.revoked() {
            let client = clients.members.keys.actor(entry.public.client_id());
            self.sessions.drop_client(client);
            self.transactions.keys.drop_horizon(client);
        }
        let is_revoked = |client| revoked.contains(&client);
        self.stream()
            .retention()
            .drop_revoked(is_revoked, has_grace.then_some(now));
        self.stream().usage().drop_quotas_of_unlisted(clients);
    }

    /// Shows the members to the node's other threads.
    pub(super) fn share_members(&self) {
        *self.stream().members() = Arc::clone(self.registry.members());
    }

    fn ask_retention(&self, context: &Context, request: RetentionRequest) -> RetentionAnswer {
        let (epoch, members) = (self.registry.configuration(), self.registry.members());
        let is_noted = !matches!(request, RetentionRequest::Commit { .. })
            && Rule::Members.holds_in(self.version);
        let noted = is_noted.then(|| request.clone());
        let answer =
            self.stream()
                .retention()
                .execute(context, epoch, self.registry.roster(), request);
        let (signers, item) = match (&noted, &answer) {
            (Some(RetentionRequest::Set { change, signatures }), RetentionAnswer::Done) => {
                let what = Happening::Retention(change.setting);
                (
                    AdminSignature::enough_signers(signatures, change, epoch),
                    Item { what, whom: None },
                )
            }
            (
                Some(request @ (RetentionRequest::Delete(id) | RetentionRequest::Release(id))),
                RetentionAnswer::Deleted { existed: true },
            ) if members.keys.client_of(ClientId(id.client)) != context.client => {
                let what = Happening::ConsumerDeleted {
                    name: id.name.clone(),
                    at_once: matches!(request, RetentionRequest::Release(_)),
                };
                let whom = Some(Named::of(ClientId(id.client), members));
                (None, Item { what, whom })
            }
            _ => return answer,
        };
        let entry = management::entry(context, signers.as_deref(), vec![item], members);
        self.stream().history().push(entry, members);
        answer
    }

    /// The registry has made this change. `before` has the names of that moment.
    fn note_change(&self, context: &Context, operation: &[u8], before: &Members) {
        let request = AdminRequest::parse(operation).ok();
        let Some(AdminRequest::Change(signed)) =
            request.filter(|_| Rule::Members.holds_in(self.version))
        else {
            return;
        };
        let change = &signed.numbered.change;
        let (what, client) = match change {
            Change::SetClient(entry) | Change::SetClientWithoutOrder(entry) => {
                let edit = Edit::set_client(entry, matches!(change, Change::SetClient(_)));
                (Happening::Edited(edit), Some(entry.public.client_id()))
            }
            Change::RevokeClient(client) => (Happening::Revoked, Some(*client)),
            Change::Withdraw => (Happening::Withdrawn, None),
            Change::NextEpoch(_) => {
                let next = self.registry.planned_epoch().expect("it was just planned");
                let summary = EpochSummary::new(self.registry.configuration(), &next, before);
                (Happening::Planned(summary), None)
            }
        };
        let whom = client.map(|client| Named::of(client, before));
        let signers = Vec::from_iter(signed.signatures.iter().map(|(admin, _)| *admin));
        let entry = management::entry(context, Some(&signers), vec![Item { what, whom }], before);
        self.stream().history().push(entry, self.registry.members());
    }
}
