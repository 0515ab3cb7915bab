//! What the correct admins do: they name the members, replace keys, admit and expel.

use twostep_engine::__private::members::{NewKeys, Owner};
use twostep_engine::__private::quotas::{ClusterChange, ClusterRequest, Edit};
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::clients::ClientEntry;
use twostep_engine::configuration::Successor;
use twostep_engine::message::admin::Change;
use twostep_engine::types::{ClientId, NodeId, NodeSet};

use super::{COSIGNER, GUEST, NORTH, PUPPET, ROGUE, SOUTH, id_of};
use crate::client::SimClient;
use crate::membership::Membership;
use crate::world::World;

/// Above this count, changes become rare, so that long runs cost little more.
const EAGER_CHANGES: u32 = 8;
const CHANGES_MAX: u32 = 16;

impl World<'_> {
    /// No other change may be under way.
    pub(in crate::world) fn send_edits(&mut self, edits: Vec<Edit>) {
        self.trace.line(|| format!("the admins sign {edits:?}"));
        let request = self.signed(edits, u64::MAX);
        self.send_as_admin(request.to_bytes());
    }

    pub(super) fn signed(&self, edits: Vec<Edit>, expires: u64) -> ClusterRequest {
        let change = ClusterChange {
            number: self.next_change_number(),
            expires,
            edits,
        };
        let (scope, signers) = (self.configuration.shared_scope(), self.members.signers());
        let signatures = signers.iter();
        let signatures = signatures.map(|admin| AdminSignature::new(change.clone(), &scope, admin));
        ClusterRequest::Change {
            signatures: signatures.collect(),
            change,
        }
    }

    pub(super) fn draw_change_of_members(&mut self) {
        if self.changes() {
            return;
        }
        if !self.members.are_named() {
            return self.name_members();
        }
        let own = &mut self.members;
        let per_mille = if own.changes < EAGER_CHANGES { 500 } else { 15 };
        if own.changes == CHANGES_MAX || !own.random.chance(per_mille) {
            return;
        }
        own.changes += 1;
        match own.random.below(8) {
            0..=4 => self.rotate(),
            5 => self.restrict_puppet(),
            6 if own.changes > 3 && own.facts.members.contains(GUEST) => {
                let edit = self.expel(GUEST);
                self.send_edits(vec![edit]);
            }
            _ => {
                let edits = self.admit(NodeSet::EMPTY);
                self.send_edits(edits);
            }
        }
    }

    /// Some changes of the epoch also admit a member with the new nodes, and expel the hostile one.
    pub(in crate::world) fn edits_around(&mut self, change: &Change) -> Option<Vec<Edit>> {
        let Change::NextEpoch(bytes) = change else {
            return None;
        };
        let fits = self.members.are_named()
            && self.statements.endings.plan.is_none()
            && self.behind().is_empty()
            && Successor::time_set_back(bytes).is_none();
        // Admins do not leave it to chance once the hostile member has used up its rate.
        let is_urgent = self.reached.times("member at its full rate") > 0;
        if !fits || !self.members.random.chance(800) && !is_urgent {
            return None;
        }
        self.follow_epoch_of_members();
        let mut next = Successor::parse(bytes).expect("the admin has encoded it");
        let planned = Membership {
            roles: next.members.iter().map(|one| one.roles).collect(),
            ..Membership::of(&self.configuration)
        };
        let (now, then) = (self.configuration.nodes(), planned.nodes());
        let expels = self.members.facts.members.contains(ROGUE);
        if expels {
            let mut admins = (**self.configuration.admins()).clone();
            let hostile = self.members.hostile_admin();
            (admins.identities).retain(|it| Some(it.client_id()) != hostile);
            next.admins = Some(admins);
        }
        let successor = String::from_utf8(next.to_bytes()).expect("a successor is text");
        let mut edits = vec![Edit::NextEpoch { successor }];
        if !then.minus(now).is_empty() {
            self.reached.note("member admitted with a node");
            edits.extend(self.admit(then.minus(now)));
        }
        if expels {
            // The draw of an epoch knows no members, so the hostile one gets the nodes that leave.
            edits.extend(now.minus(then).iter().map(|node| assign_node(node, ROGUE)));
            let owned = self.members.facts.nodes.iter();
            let staying = owned.filter(|(node, it)| *it == ROGUE && then.contains(NodeId(**node)));
            edits.extend(staying.map(|(node, _)| assign_node(NodeId(*node), SOUTH)));
            edits.push(self.expel(ROGUE));
        }
        Some(edits)
    }

    fn name_members(&mut self) {
        let names = [NORTH, SOUTH, ROGUE, GUEST].map(str::to_owned);
        let mut edits = Vec::from(names.map(|name| Edit::AddMember { name }));
        let hostile = self.members.hostile.place;
        let fixed = [
            (0, NORTH),
            (COSIGNER, SOUTH),
            (hostile, ROGUE),
            (PUPPET, ROGUE),
        ];
        edits.extend(fixed.map(|(identity, member)| assign(id_of(identity), member)));
        let mix = self.scenario.clients.mix;
        let working = self.working_clients();
        // The bounds on progress allow for the loss of one client.
        let mortal = match mix.revoked {
            Some((place, _)) => Some(self.clients[place].id()),
            None => (1..self.scenario.clients.count)
                .map(|place| self.clients[place].id())
                .rfind(|client| working.contains(client)),
        };
        let random = &mut self.members.random;
        for client in working {
            let owner = *random.pick(if Some(client) == mortal {
                &[Some(ROGUE), Some(ROGUE), Some(GUEST), Some(NORTH)]
            } else {
                &[Some(NORTH), Some(NORTH), Some(SOUTH), None]
            });
            edits.extend(owner.map(|member| assign(client, member)));
        }
        let nodes = self.configuration.nodes().iter();
        edits.extend(nodes.map(|node| assign_node(node, random.pick(&[NORTH, SOUTH]))));
        self.send_edits(edits);
    }

    /// The correct clients with a process, but for admins and those that may be revoked by now.
    pub(super) fn working_clients(&self) -> Vec<ClientId> {
        let processes = self.clients[..self.members.hostile.place].iter();
        let working = processes.filter(|it| !it.is_byzantine() && !it.revoked);
        let mut clients = Vec::from_iter(working.map(SimClient::id).filter(|it| *it != id_of(0)));
        clients.dedup();
        clients
    }

    fn rotate(&mut self) {
        let (working, own) = (self.working_clients(), &mut self.members);
        if working.is_empty() {
            return;
        }
        let client = *own.random.pick(&working);
        let scope = self.configuration.shared_scope();
        let new = own.keyring.make_for(client, &scope);
        if own.facts.member_of(client) == Some(NORTH) && own.random.chance(700) {
            let number = own.facts.next_number_of(NORTH);
            let request = ClusterRequest::Rekey {
                number,
                client,
                new,
            };
            return self.send_as_admin(request.to_bytes());
        }
        own.offered = Some(new.keys.clone());
        let proof = new.proof.filter(|_| own.random.chance(500));
        let edit = Edit::Rekey {
            client: *own.random.pick(&own.facts.all_keys_of(client)),
            new: NewKeys { proof, ..new },
        };
        self.send_edits(vec![edit]);
    }

    /// Names the client by keys that its member is about to replace, or has replaced.
    fn restrict_puppet(&mut self) {
        let (own, puppet) = (&mut self.members, id_of(PUPPET));
        if own.facts.revoked.contains(&puppet) {
            return;
        }
        let client = *own.random.pick(&own.facts.all_keys_of(puppet));
        let entry = ClientEntry {
            read_only: true,
            ..ClientEntry::new(own.keyring.identity(client).public())
        };
        let mut edits = vec![Edit::set_client(&entry, true), assign(client, ROGUE)];
        let working = self.working_clients();
        if !working.is_empty() {
            edits.push(Edit::Release {
                client: *self.members.random.pick(&working),
                consumer: None,
            });
        }
        self.send_edits(edits);
    }

    /// A new member with one client and these nodes.
    fn admit(&mut self, nodes: NodeSet) -> Vec<Edit> {
        let own = &mut self.members;
        let identity = own.keyring.fresh();
        let public = identity.public();
        own.keyring.add_client(identity);
        own.offered = Some(public.to_string());
        let name = format!("newcomer {}", own.facts.made.len());
        let mut edits = vec![
            Edit::AddMember { name: name.clone() },
            Edit::set_client(&ClientEntry::new(public), true),
            assign(public.client_id(), &name),
        ];
        edits.extend(nodes.iter().map(|node| assign_node(node, &name)));
        edits
    }

    /// From now on, the calls of the member's clients may never end.
    fn expel(&mut self, member: &str) -> Edit {
        let clients = self.members.facts.clients_of(member);
        for process in &mut self.clients {
            if clients.contains(&process.id()) {
                process.revoked = true;
                self.retried.forget_client(process.keys());
            }
        }
        let member = member.to_owned();
        Edit::Expel { member }
    }
}

fn assign(client: ClientId, member: &str) -> Edit {
    let owner = Owner {
        member: member.to_owned(),
        label: None,
    };
    Edit::AssignClient { client, owner }
}

fn assign_node(node: NodeId, member: &str) -> Edit {
    Edit::AssignNode {
        node: node.0,
        member: member.to_owned(),
    }
}
