//! Judges each request of the order by who has made it, and follows the changes of the members.
//!
//! | request | what must hold |
//! |---|---|
//! | any | It runs only if the present keys of a listed client have made it, and followers report that client. |
//! | a change of the correct admins | It takes effect when it first runs, whatever a member has done alone. |
//! | a change that the hostile admin sends | It lacks a signature or has expired, so it is refused. |
//! | new keys from one admin | They take effect if and only if the manual allows it. |

use std::collections::BTreeMap;

use twostep_engine::__private::Rule;
use twostep_engine::__private::members::NewKeys;
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRefusal, ClusterRequest, Edit};
use twostep_engine::__private::retention::{RetentionAnswer, RetentionRequest};
use twostep_engine::execution::notes::{ExecutedDecree, Note};
use twostep_engine::message::admin::{AdminReply, AdminRequest, Change};
use twostep_engine::message::batch::RequestKind;
use twostep_engine::types::{ClientId, Decree, SessionId};

use super::facts::{Alone, Noted, Rate};
use crate::checkers::history::Execution;
use crate::checkers::{Finding, Property, found};
use crate::judge::kept::Request;
use crate::requests::{OrderedRequest, client_name, requests_of};
use crate::world::World;

impl World<'_> {
    /// The clients whose keys have made an Open that names another one, by its index.
    pub(in crate::world) fn openers_in(&self, decree: &ExecutedDecree) -> BTreeMap<u32, ClientId> {
        if !self.members.are_drawn() {
            return BTreeMap::new();
        }
        let keyring = &self.members.keyring;
        let opens = requests_of(decree).into_iter();
        let opens = opens.filter(|one| one.request.kind == RequestKind::Open);
        let openers = opens.filter_map(|one| {
            let client = keyring.client_of(keyring.maker_of(one.bundle)?);
            (client != one.client).then_some((one.index, client))
        });
        openers.collect()
    }

    /// Returns what the request means for the consumers.
    pub(in crate::world) fn judge_for_members(
        &mut self,
        one: &OrderedRequest<'_>,
        execution: &Execution,
    ) -> Result<Vec<Request>, Finding> {
        if !self.members.are_drawn() {
            return Ok(Vec::new());
        }
        self.follow_epoch_of_members();
        if !self.judge_maker(one, execution)? || one.request.kind != RequestKind::Admin {
            return Ok(Vec::new());
        }
        let (note, operation) = (&execution.decree.note, one.request.operation);
        self.members.hostile.on_ordered(operation);
        let reply = execution
            .replies
            .get(&(one.request.session, one.request.seq));
        let reply = reply.map_or(&[][..], Vec::as_slice);
        match ClusterRequest::parse(operation) {
            Some(ClusterRequest::Change { change, .. }) => {
                return self.judge_signed(one, &change.edits, reply, note);
            }
            Some(ClusterRequest::Rekey {
                number,
                client,
                new,
            }) => self.judge_alone(one.client, (number, client, &new), reply, note)?,
            _ => self.follow_other(one, reply, note),
        }
        Ok(Vec::new())
    }

    pub(super) fn follow_epoch_of_members(&mut self) {
        if self.members.facts.follow(&self.configuration) {
            self.reached.note("member left with an epoch");
        }
    }

    /// Returns whether the request has run.
    fn judge_maker(
        &mut self,
        one: &OrderedRequest<'_>,
        execution: &Execution,
    ) -> Result<bool, Finding> {
        let (own, note) = (&mut self.members, &execution.decree.note);
        let keys = own.keyring.maker_of(one.bundle).unwrap_or(one.client);
        let (client, decree, index) = (own.keyring.client_of(keys), note.decree, one.index);
        let mut session = one.request.session;
        let has_run = match one.request.kind {
            RequestKind::Open => {
                let decree = Decree(decree);
                session = SessionId { decree, index };
                execution.opened.contains(&session)
            }
            RequestKind::Close => false,
            // The members of a named append show whether it ran.
            RequestKind::Query | RequestKind::Admin => {
                !one.is_named && note.skipped.binary_search(&index).is_err()
            }
            RequestKind::Operation | RequestKind::Part => one.streamed.is_some(),
        };
        let is_open = one.request.kind == RequestKind::Open;
        let why = if own.facts.keys_of(client) != keys {
            self.reached.note("request of replaced keys ordered");
            let is_aimed = own.thief.knows_as_newest(client, session);
            self.reached
                .note_times("thief named the owner's session", is_aimed.into());
            "of replaced keys"
        } else if own.facts.revoked.contains(&client) {
            "of a revoked client"
        } else if client != one.client && !is_open {
            self.reached.note("call in another's name ordered");
            "that followers report under another client"
        } else {
            if has_run {
                own.thief
                    .on_seen(client, session, (!is_open).then_some(one.request.seq));
                let is_new = keys != client && one.streamed.is_some();
                self.reached
                    .note_times("append under new keys", is_new.into());
            }
            return Ok(has_run);
        };
        if has_run {
            let what = format!("decree {decree} runs request {index} {why}, for {client:?}");
            return found(Property::Validity, what);
        }
        Ok(false)
    }

    fn judge_signed(
        &mut self,
        one: &OrderedRequest<'_>,
        edits: &[Edit],
        reply: &[u8],
        note: &Note,
    ) -> Result<Vec<Request>, Finding> {
        let (answer, decree) = (ClusterAnswer::parse(reply), note.decree);
        let is_done = answer == Some(ClusterAnswer::Done);
        let is_forged = Some(one.client) == self.members.hostile_admin();
        let is_due = !is_forged
            && self
                .members
                .facts
                .made
                .insert(one.request.operation.to_vec());
        if is_done != is_due {
            let which = if is_due { "signed" } else { "void" };
            let what =
                format!("decree {decree} answers a {which} change with {answer:?}: {edits:?}");
            return found(Property::Conduct, what);
        }
        if !is_done {
            self.reached
                .note_times("change of the hostile admin refused", is_forged.into());
            return Ok(Vec::new());
        }
        let is_contested = self.members.hostile.has_rotated;
        self.reached
            .note_times("signed change overtaken by a rotation", is_contested.into());
        let kept = Vec::from_iter(edits.iter().flat_map(|edit| self.follow_edit(edit)));
        self.note_in_history(None, note);
        Ok(kept)
    }

    fn follow_edit(&mut self, edit: &Edit) -> Vec<Request> {
        let (facts, keyring) = (&mut self.members.facts, &self.members.keyring);
        match edit {
            Edit::AddMember { name } => {
                self.reached.note("member named");
                facts.members.insert(name.clone());
            }
            Edit::AssignClient { client, owner } => {
                let client = keyring.client_of(*client);
                facts.owners.insert(client, owner.member.clone());
            }
            Edit::AssignNode { node, member } => drop(facts.nodes.insert(*node, member.clone())),
            Edit::SetClient(rights) if rights.read_only => {
                let keys = rights.entry().expect("the admins are correct").public;
                facts.read_only.insert(keyring.client_of(keys.client_id()));
            }
            Edit::Rekey { client, new } => {
                let client = keyring.client_of(*client);
                self.reached.note("keys replaced by a signed change");
                self.replace_keys(client, new);
            }
            Edit::Expel { member } => {
                self.reached.note("member expelled");
                let has_node = facts.nodes.values().any(|owner| owner == member);
                self.reached
                    .note_times("member expelled with a node", has_node.into());
                let revoked = facts.expel(member, &self.configuration).into_iter();
                let revoke = |client| Request::Revoke {
                    client: client_name(client),
                    has_grace: true,
                };
                return revoked.map(revoke).collect();
            }
            Edit::Release { client, consumer } => {
                return vec![Request::ReleaseAll {
                    client: client_name(keyring.client_of(*client)),
                    name: consumer.clone(),
                }];
            }
            _ => {}
        }
        Vec::new()
    }

    fn judge_alone(
        &mut self,
        sender: ClientId,
        (number, client, new): (u64, ClientId, &NewKeys),
        reply: &[u8],
        note: &Note,
    ) -> Result<(), Finding> {
        let (own, answer) = (&mut self.members, ClusterAnswer::parse(reply));
        let member = own.facts.member_of(sender).unwrap_or_default().to_owned();
        let is_attempt = own.facts.member_of(client) == Some(&member)
            && number == own.facts.next_number_of(&member);
        let is_allowed = is_attempt
            && self.configuration.admins().get(client).is_none()
            && own.keyring.are_proved(client, new);
        let is_done = answer == Some(ClusterAnswer::Done);
        let is_right = match own.facts.rate_of(&member, note.time) {
            _ if !is_allowed => !is_done,
            Rate::Allows => is_done,
            Rate::Open => true,
            Rate::Forbids => !is_done,
        };
        if !is_right {
            let what = format!(
                "decree {} answers {answer:?} when {member:?} alone gives {client:?} keys number {number}",
                note.decree
            );
            return found(Property::Conduct, what);
        }
        if is_attempt && answer != Some(ClusterAnswer::Refused(ClusterRefusal::TooOften)) {
            own.facts.attempts.push(Alone {
                member: member.clone(),
                time_ns: note.time,
            });
        }
        if !is_done {
            self.reached.note(match answer {
                Some(ClusterAnswer::Refused(ClusterRefusal::TooOften)) => "member at its full rate",
                _ => "new keys refused",
            });
            return Ok(());
        }
        self.reached.note("keys replaced by one member");
        if Some(sender) == own.hostile_admin() {
            own.hostile.has_rotated = true;
        }
        own.facts.alone.push(Alone {
            member,
            time_ns: note.time,
        });
        self.replace_keys(client, new);
        self.note_in_history(Some(sender), note);
        Ok(())
    }

    fn replace_keys(&mut self, client: ClientId, new: &NewKeys) {
        let facts = &mut self.members.facts;
        let keys = new.public().expect("a world made them").client_id();
        let old = facts.keys_of(client);
        facts.later_keys.entry(client).or_default().push(keys);
        self.hand_out_keys(client, old, keys);
    }

    /// The requests of earlier versions. Other oracles judge their answers.
    fn follow_other(&mut self, one: &OrderedRequest<'_>, reply: &[u8], note: &Note) {
        let operation = one.request.operation;
        if let Ok(AdminRequest::Change(signed)) = AdminRequest::parse(operation)
            && let Ok(AdminReply::Done { .. }) = AdminReply::parse(reply)
        {
            let facts = &mut self.members.facts;
            match signed.numbered.change {
                Change::RevokeClient(client) => facts.revoke(client),
                Change::Withdraw => {
                    let stays = facts.leaving.is_some();
                    self.reached.note_times("expulsion withdrawn", stays.into());
                    facts.drop_plan(&self.configuration);
                }
                _ => {}
            }
            return self.note_in_history(None, note);
        }
        match (
            RetentionRequest::parse(operation),
            RetentionAnswer::parse(reply),
        ) {
            (Some(RetentionRequest::Set { .. }), Some(RetentionAnswer::Done)) => {
                self.note_in_history(None, note);
            }
            (
                Some(RetentionRequest::Delete(id) | RetentionRequest::Release(id)),
                Some(RetentionAnswer::Deleted { existed: true }),
            ) if id.client != one.client.0 => self.note_in_history(Some(one.client), note),
            _ => {}
        }
    }

    /// Without an admin that has acted `alone`, the correct admins have signed.
    fn note_in_history(&mut self, alone: Option<ClientId>, note: &Note) {
        if !Rule::Members.holds_in(self.configuration.version()) {
            return;
        }
        let own = &mut self.members;
        let signers = own.signers().into_iter().map(|it| it.public().client_id());
        let signers = alone.map_or(Vec::from_iter(signers), |admin| vec![admin]);
        let named = |admin| (admin, own.facts.member_of(admin).map(str::to_owned));
        let noted = Noted {
            decree: note.decree,
            time_ns: note.time,
            is_signed: alone.is_none(),
            signers: signers.into_iter().map(named).collect(),
        };
        own.facts.history.push(noted);
    }
}
