//! The clients of the cluster and the plan of its next epoch: replicated state (protocol.md sections 9 and 10).
//!
//! Admins change both with requests in the order. A change counts if enough admins signed it, and if its number
//! is the next one. So each counts once, and of two admins who do not know of each other one is refused.
//!
//! Every learner applies a change before the next request. Nothing of a revoked client is executed from then on:
//! its sessions are dropped, and it opens no other one.

use std::sync::Arc;

use twostep_crypto::Scope;
use twostep_protocol::__private::Rule;

use crate::clients::{Admins, CLIENT_BYTES, ClientDirectory, ClientEntry};
use crate::configuration::{Configuration, Origin};
use crate::execution::epoch_plan::{EpochPlan, PlannedSuccessor};
use crate::execution::members::roster::Roster;
use crate::execution::members::{Member, Members};
use crate::execution::safe_change;
use crate::message::admin::{AdminReply, AdminRequest, Change, ChangeRefused, SignedChange};
use crate::message::{DroppedEnd, EpochDecision, NextEpoch};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::quorum::FaultModel;
use crate::types::{ClientId, Decree, Digest};

/// Far more ends than admins drop between two certified checkpoints.
const DROPPED_MAX: usize = 256;

#[derive(Debug)]
pub struct Registry {
    configuration: Arc<Configuration>,
    scope: Scope,
    admins: Arc<Admins>,
    list_bytes_max: usize,
    clients: Arc<ClientDirectory>,
    members: Arc<Members>,
    plan: Option<EpochPlan>,
    /// Follows the plan.
    pub planned: PlannedSuccessor,
    /// Since the last installed snapshot. At most [`DROPPED_MAX`].
    dropped: Vec<DroppedEnd>,
    /// Whether the host has yet to learn what was decided about the end of the epoch.
    decided: bool,
    snapshot_requested: bool,
    /// Whether the learners must stay clients that may write.
    has_learners: bool,
    /// Follows the list, for the requests that this node takes and votes for.
    verifier: Option<Arc<RequestVerifier>>,
}

impl Registry {
    pub fn new(configuration: &Configuration) -> Registry {
        Registry {
            configuration: Arc::new(configuration.clone()),
            scope: configuration.shared_scope(),
            admins: Arc::clone(configuration.admins()),
            list_bytes_max: configuration.limits().body_bytes_max as usize,
            clients: Arc::clone(configuration.clients()),
            members: Arc::default(),
            plan: None,
            planned: PlannedSuccessor::default(),
            dropped: Vec::new(),
            decided: false,
            snapshot_requested: false,
            has_learners: false,
            verifier: None,
        }
    }

    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// By the ids of their keys.
    pub fn clients(&self) -> &ClientDirectory {
        &self.clients
    }

    pub fn members(&self) -> &Arc<Members> {
        &self.members
    }

    pub(super) fn set_member(&mut self, name: &str, member: Member) {
        let known = Arc::make_mut(&mut self.members).get_mut(name);
        *known.expect("the caller has read it") = member;
    }

    /// The clients by their own ids.
    #[inline]
    pub fn roster(&self) -> Roster<'_> {
        Roster {
            list: &self.clients,
            members: &self.members,
        }
    }

    pub fn is_admin(&self, client: ClientId) -> bool {
        self.admins.get(self.roster().keys_of(client)).is_some()
    }

    /// What the number of the next signed change follows.
    pub fn signed_changes(&self) -> u64 {
        self.clients.changes() - self.members.unsigned_changes
    }

    pub fn shared_clients(&self) -> &Arc<ClientDirectory> {
        &self.clients
    }

    /// Whether an ordered Open of this client counts. In mode `lean` one liar can bind a new leader
    /// to requests of a client that it made up. In the other modes a node found the client in its
    /// list, which may be old.
    pub fn may_open(&self, client: ClientId) -> bool {
        let has_changed = self.clients.changes() > 0;
        if self.configuration.model() == FaultModel::Lean
            || has_changed && Rule::ListedClients.holds_in(self.configuration.version())
        {
            return self.roster().get(client).is_some();
        }
        !self.roster().has_revoked(client)
    }

    /// Passes each new list on to this verifier, and the present one now.
    pub fn inform(&mut self, verifier: Arc<RequestVerifier>) {
        verifier.update(&self.clients);
        self.verifier = Some(verifier);
    }

    /// What the order says about the end of the epoch, if that has changed since the last call.
    pub fn take_decision(&mut self) -> Option<EpochDecision> {
        let decided = std::mem::take(&mut self.decided);
        decided.then(|| {
            self.next()
                .map_or(EpochDecision::GoesOn, EpochDecision::Ends)
        })
    }

    /// Whether an admin has asked for a snapshot since the last call.
    pub fn take_snapshot_request(&mut self) -> bool {
        std::mem::take(&mut self.snapshot_requested)
    }

    /// What the order says about the end, for a replica that has not followed the execution.
    pub fn decision(&self) -> EpochDecision {
        let (dropped, next) = (self.dropped.clone(), self.next());
        if dropped.is_empty() {
            return next.map_or(EpochDecision::GoesOn, EpochDecision::Ends);
        }
        EpochDecision::Revised { dropped, next }
    }

    fn next(&self) -> Option<NextEpoch> {
        self.plan.as_ref()?.next().cloned()
    }

    /// The planned end holds no more from this decree on.
    fn drop_end(&mut self, decree: Decree) {
        if let Some(NextEpoch { ending, since, .. }) = self.next() {
            if self.dropped.len() == DROPPED_MAX {
                self.dropped.remove(0);
            }
            let decrees = since..decree;
            self.dropped.push(DroppedEnd { ending, decrees });
        }
    }

    /// The epoch has ended. The clients stay, but for the keys of nodes that have left. New admins are clients.
    pub fn enter(&mut self, configuration: &Configuration, verifier: Option<Arc<RequestVerifier>>) {
        let mut clients = (*self.clients).clone();
        let stays = |public| {
            configuration
                .members()
                .iter()
                .any(|member| member.public == public)
        };
        for member in self.configuration.members() {
            if !stays(member.public) && clients.revoke(member.public.client_id()) {
                clients.count_change();
            }
        }
        for admin in &configuration.admins().identities {
            if clients.get(admin.client_id()).is_none() {
                clients.set(ClientEntry::new(*admin));
                clients.count_change();
            }
        }
        let mut members = (*self.members).clone();
        if members.enter(configuration, &mut clients) {
            clients.count_change();
        }
        members.follow(&clients);
        *self = Registry {
            clients: Arc::new(clients),
            members: Arc::new(members),
            planned: self.planned.clone(),
            ..Registry::new(configuration)
        };
        self.planned.set(None);
        if let Some(verifier) = verifier {
            self.inform(verifier);
        }
    }

    /// Adds the clients of the cluster that this one was restored from, but not its nodes. A client that
    /// both list has its new rights, and keeps the keys that have replaced those in the new list.
    pub(super) fn inherit(&mut self, old: &Registry) -> Result<(), ChangeRefused> {
        let mut clients = (*old.clients).clone();
        if let Some(plan) = &old.plan {
            plan.dismiss(&old.configuration, &mut clients);
        }
        for member in old.configuration.members() {
            clients.revoke(member.public.client_id());
        }
        let mut members = (*old.members).clone();
        members.drop_nodes();
        for (keys, entry) in self.clients.iter() {
            if self.admins.get(keys).is_some() && members.keys.are_replaced(keys) {
                members.keys.forget(members.keys.client_of(keys));
            }
            clients.set(members.keys.with_present_keys(*entry, &clients));
        }
        // This counts as a change: nodes that do not execute fetch the list only after one.
        self.replace(Decree::NONE, clients, members, None)
    }

    /// Lists the learners of this epoch as clients, so that they can order the blocks of a chain.
    pub fn admit_learners(&mut self) {
        if !Rule::AbciMakers.holds_in(self.configuration.version()) {
            return;
        }
        self.has_learners = true;
        let mut clients = (*self.clients).clone();
        let members = self.configuration.members().iter();
        for member in members.filter(|member| member.roles.learner) {
            if !may_write(&clients, member.public.client_id()) {
                clients.set(ClientEntry::new(member.public));
            }
        }
        if clients != *self.clients && self.check_room(&clients).is_ok() {
            clients.count_change();
            self.clients = Arc::new(clients);
            self.publish();
        }
    }

    /// The plan of the next epoch, and the clients.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        EpochPlan::write(self.plan.as_ref(), &mut bytes);
        bytes.extend_from_slice(&self.clients.to_bytes());
        bytes
    }

    /// Takes the content of a snapshot.
    pub fn install(
        &mut self,
        (plan, clients): (Option<EpochPlan>, ClientDirectory),
        members: Members,
    ) {
        self.members = Arc::new(members);
        self.plan = plan;
        self.dropped.clear();
        self.clients = Arc::new(clients);
        self.publish();
    }

    /// Reads what [`Registry::to_bytes`] wrote.
    pub fn parse(bytes: &[u8]) -> Option<(Option<EpochPlan>, ClientDirectory)> {
        let (plan, clients) = EpochPlan::split(bytes)?;
        Some((plan, ClientDirectory::parse(clients)?))
    }

    fn publish(&self) {
        self.planned.set(self.plan.as_ref());
        if let Some(verifier) = &self.verifier {
            verifier.update(&self.clients);
        }
    }

    /// Executes a request of the keys `client`, and appends the reply, of at most `bytes_max`. Returns the
    /// keys that it revokes.
    pub fn execute(
        &mut self,
        decree: Decree,
        client: ClientId,
        request: &[u8],
        bytes_max: usize,
        reply: &mut Vec<u8>,
    ) -> Option<ClientId> {
        let executed = self.apply(decree, client, request, bytes_max);
        let (answer, revoked) =
            executed.unwrap_or_else(|refused| (AdminReply::Refused(refused), None));
        answer.write(reply);
        revoked
    }

    fn apply(
        &mut self,
        decree: Decree,
        client: ClientId,
        request: &[u8],
        bytes_max: usize,
    ) -> Result<(AdminReply, Option<ClientId>), ChangeRefused> {
        let is_known = |request: &AdminRequest| match request {
            _ if Rule::WithheldOrder.holds_in(self.configuration.version()) => true,
            AdminRequest::Change(signed) => {
                !matches!(signed.numbered.change, Change::SetClientWithoutOrder(_))
            }
            request => !matches!(request, AdminRequest::ListWithheld { .. }),
        };
        let request = AdminRequest::parse(request).ok().filter(is_known);
        let request = request.ok_or(ChangeRefused::Malformed);
        if !matches!(request, Ok(AdminRequest::Ready | AdminRequest::ShowNext)) {
            self.admins.get(client).ok_or(ChangeRefused::NotAdmin)?;
        }
        match request? {
            AdminRequest::Ready => {
                self.ready(decree, client)?;
                let changes = self.signed_changes();
                Ok((AdminReply::Done { changes }, None))
            }
            AdminRequest::Snapshot => {
                self.snapshot_requested = true;
                Ok((AdminReply::Ordered(decree), None))
            }
            AdminRequest::ShowNext => Ok((EpochPlan::show(self.plan.as_ref(), bytes_max), None)),
            AdminRequest::ListClients { after } => Ok((self.page(after, false, bytes_max), None)),
            AdminRequest::ListWithheld { after } => Ok((self.page(after, true, bytes_max), None)),
            AdminRequest::Change(signed) => {
                self.check(&signed)?;
                let revoked = self.change(decree, signed.numbered.change)?;
                let changes = self.signed_changes();
                self.publish();
                Ok((AdminReply::Done { changes }, revoked))
            }
        }
    }

    fn page(&self, after: ClientId, only_withheld: bool, bytes_max: usize) -> AdminReply {
        let clients = self.clients.iter().filter(|(client, _)| *client > after);
        let clients =
            clients.filter(|(client, _)| !only_withheld || self.clients.is_order_withheld(*client));
        let clients = clients.take(AdminReply::page_len(bytes_max));
        AdminReply::Page {
            changes: self.signed_changes(),
            all: u32::try_from(self.clients.len()).expect("the list fits a message"),
            clients: clients.map(|(_, entry)| *entry).collect(),
        }
    }

    fn check(&self, signed: &SignedChange) -> Result<(), ChangeRefused> {
        let SignedChange {
            numbered,
            signatures,
        } = signed;
        let next = self.signed_changes() + 1;
        if numbered.number != next {
            return Err(ChangeRefused::Number { next });
        }
        let mut signers: Vec<ClientId> = signatures.iter().map(|(admin, _)| *admin).collect();
        signers.sort_unstable();
        signers.dedup();
        let needed = self.admins.needed;
        if signers.len() < needed || signers.len() < signatures.len() {
            return Err(ChangeRefused::Signatures {
                needed: needed as u64,
            });
        }
        let valid = signatures.iter().all(|(admin, signature)| {
            let signed = numbered.signed_by(*admin, *signature);
            let public = self.admins.get(*admin);
            public.is_some_and(|public| signed.check(&self.scope, &public.sign).is_ok())
        });
        valid.then_some(()).ok_or(ChangeRefused::BadSignature)
    }

    fn change(
        &mut self,
        decree: Decree,
        mut change: Change,
    ) -> Result<Option<ClientId>, ChangeRefused> {
        let mut clients = (*self.clients).clone();
        let mut members = (*self.members).clone();
        // Keys may have been replaced since the admins signed.
        let keys = &mut members.keys;
        match &mut change {
            Change::RevokeClient(id) => *id = keys.keys_of(keys.client_of(*id)),
            Change::SetClient(entry) | Change::SetClientWithoutOrder(entry) => {
                **entry = keys.with_present_keys(**entry, &clients);
            }
            Change::Withdraw => members.drop_plan(&self.configuration),
            Change::NextEpoch(_) => {}
        }
        let silenced = match &change {
            Change::RevokeClient(client) => Some(*client),
            Change::SetClient(entry) | Change::SetClientWithoutOrder(entry) => {
                entry.read_only.then(|| entry.public.client_id())
            }
            _ => None,
        };
        if silenced.is_some_and(|client| self.makes_blocks(client)) {
            return Err(ChangeRefused::Admin);
        }
        let revoked = match change {
            Change::SetClient(entry) => {
                clients.set(*entry);
                self.check_room(&clients)?;
                None
            }
            Change::SetClientWithoutOrder(entry) => {
                clients.set_without_order(*entry);
                self.check_room(&clients)?;
                None
            }
            change @ (Change::NextEpoch(_) | Change::Withdraw) => {
                let plan = self.next_plan(decree, &change)?;
                if let Some(before) = &self.plan {
                    before.dismiss(&self.configuration, &mut clients);
                }
                if let Some(plan) = &plan {
                    plan.admit(&mut clients);
                }
                self.check_room(&clients)?;
                self.set_plan(decree, plan);
                None
            }
            Change::RevokeClient(client) if self.admins.get(client).is_some() => {
                return Err(ChangeRefused::Admin);
            }
            // An admin repeats its command. Version 1 answers that there is no such client.
            Change::RevokeClient(client)
                if self.clients.has_revoked(client)
                    && Rule::RepeatedRevocation.holds_in(self.configuration.version()) =>
            {
                return Ok(None);
            }
            Change::RevokeClient(client) => {
                if !clients.revoke(client) {
                    return Err(ChangeRefused::UnknownClient);
                }
                Some(client)
            }
        };
        self.take(clients, members);
        Ok(revoked)
    }

    fn set_plan(&mut self, decree: Decree, mut plan: Option<EpochPlan>) {
        if let Some(plan) = &mut plan {
            plan.decide(decree, &self.configuration);
        }
        let before = self.next();
        self.drop_end(decree);
        self.plan = plan;
        self.decided |= before != self.next();
    }

    /// Counts a change.
    fn take(&mut self, mut clients: ClientDirectory, mut members: Members) {
        clients.count_change();
        members.follow(&clients);
        (self.clients, self.members) = (Arc::new(clients), Arc::new(members));
    }

    /// Whether the client is a learner of an ABCI chain, which must stay able to write.
    pub(super) fn makes_blocks(&self, client: ClientId) -> bool {
        let members = self.configuration.members().iter();
        let mut learners = members.filter(|one| one.roles.learner);
        self.has_learners && learners.any(|one| one.public.client_id() == client)
    }

    /// Takes edited copies as the next change, if the list fits.
    pub(super) fn replace(
        &mut self,
        decree: Decree,
        clients: ClientDirectory,
        members: Members,
        plan: Option<EpochPlan>,
    ) -> Result<(), ChangeRefused> {
        self.check_room(&clients)?;
        if plan.is_some() {
            self.set_plan(decree, plan);
        }
        self.take(clients, members);
        self.publish();
        Ok(())
    }

    fn check_room(&self, clients: &ClientDirectory) -> Result<(), ChangeRefused> {
        let max = self.list_bytes_max / CLIENT_BYTES - 1;
        let fits = clients.encoded_len() <= self.list_bytes_max;
        fits.then_some(())
            .ok_or(ChangeRefused::Full { max: max as u64 })
    }

    /// Whether this list has grown into the half of the room that only signed changes may use.
    pub(super) fn takes_reserved_room(&self, clients: &ClientDirectory) -> bool {
        clients.encoded_len() > self.clients.encoded_len().max(self.list_bytes_max / 2)
    }

    /// What an admin's change makes of the plan.
    fn next_plan(
        &self,
        decree: Decree,
        change: &Change,
    ) -> Result<Option<EpochPlan>, ChangeRefused> {
        if let Change::NextEpoch(successor) = change {
            return Ok(Some(self.plan_epoch(decree, successor, &self.members)?.0));
        }
        self.check_not_over(decree)?;
        let planned = self.plan.as_ref().map(|_| None);
        planned.ok_or(ChangeRefused::NothingToWithdraw)
    }

    fn check_not_over(&self, decree: Decree) -> Result<(), ChangeRefused> {
        let next = self.plan.as_ref().and_then(EpochPlan::next);
        if next.is_some_and(|next| !next.ending.goes_on_after(decree)) {
            return Err(ChangeRefused::Over);
        }
        Ok(())
    }

    /// The plan for an encoded successor, and the epoch that it defines.
    pub(super) fn plan_epoch(
        &self,
        decree: Decree,
        successor: &[u8],
        members: &Members,
    ) -> Result<(EpochPlan, Configuration), ChangeRefused> {
        self.check_not_over(decree)?;
        // In version 1 it takes the place of the change that waits.
        if self.plan.is_some() && Rule::OneWaitingChange.holds_in(self.configuration.version()) {
            return Err(ChangeRefused::Over);
        }
        let now = &self.configuration;
        let possible = self
            .epoch_of(successor, decree)
            .ok_or(ChangeRefused::Successor)?;
        safe_change::check(now, &possible).map_err(|_| ChangeRefused::Unsafe)?;
        let admins = possible.admins().identities.iter();
        let joining = possible.nodes().minus(possible.stayed());
        let joining = joining.iter().filter_map(|node| possible.member(node));
        // The list would take them back.
        let mut listed = admins.clone().chain(joining.map(|node| &node.public));
        if listed.any(|public| members.keys.are_replaced(public.client_id())) {
            return Err(ChangeRefused::Successor);
        }
        drop(listed);
        let mut clients = (*self.clients).clone();
        admins.for_each(|admin| clients.set(ClientEntry::new(*admin)));
        self.check_room(&clients)?;
        Ok((EpochPlan::new(now, successor)?, possible))
    }

    fn epoch_of(&self, successor: &[u8], decree: Decree) -> Option<Configuration> {
        let origin = Origin {
            decree,
            chain: Digest::ZERO,
        };
        let clients = Arc::clone(&self.clients);
        self.configuration.succeed(successor, origin, clients).ok()
    }

    /// The planned epoch, but for its origin.
    pub(super) fn planned_epoch(&self) -> Option<Configuration> {
        self.epoch_of(self.plan.as_ref()?.successor(), Decree::NONE)
    }

    /// A node of the next epoch is ready to take part.
    fn ready(&mut self, decree: Decree, node: ClientId) -> Result<(), ChangeRefused> {
        let plan = self.plan.as_mut().ok_or(ChangeRefused::NotPlanned)?;
        plan.ready(node)
            .then_some(())
            .ok_or(ChangeRefused::NotPlanned)?;
        self.decided |= plan.decide(decree, &self.configuration);
        Ok(())
    }
}

fn may_write(clients: &ClientDirectory, client: ClientId) -> bool {
    clients.get(client).is_some_and(|entry| !entry.read_only)
}
