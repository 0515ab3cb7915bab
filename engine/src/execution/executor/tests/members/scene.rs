//! Two members. Each has one of the two admins that must sign, and one client.

use twostep_protocol::__private::name_client;

use super::super::quotas::scene::{ADMINS, Ended, Learner, OTHER, WRITER, client_id};
use super::super::*;
use crate::configuration::testing::identity;
use crate::execution::cluster_request::{ClusterAnswer, ClusterRefusal, ClusterRequest};
use crate::execution::edits::{Edit, NewKeys};
use crate::execution::members::Owner;

pub const ACME: u8 = ADMINS[0];
pub const BOLT: u8 = ADMINS[1];
pub const DONE: ClusterAnswer = ClusterAnswer::Done;

pub fn refused(why: ClusterRefusal) -> ClusterAnswer {
    ClusterAnswer::Refused(why)
}

pub fn member(name: &str) -> Edit {
    Edit::AddMember {
        name: name.to_owned(),
    }
}

pub fn assign(seed: u8, member: &str, label: Option<&str>) -> Edit {
    Edit::AssignClient {
        client: client_id(seed),
        owner: Owner {
            member: member.to_owned(),
            label: label.map(str::to_owned),
        },
    }
}

impl Learner {
    /// [`WRITER`] belongs to acme, and [`OTHER`] to bolt.
    pub fn with_members() -> Learner {
        Learner::new().name_members()
    }

    pub fn name_members(mut self) -> Learner {
        let edits = vec![
            member("acme"),
            member("bolt"),
            assign(ACME, "acme", None),
            assign(BOLT, "bolt", None),
            assign(WRITER, "acme", Some("gateway")),
            assign(OTHER, "bolt", None),
        ];
        assert_eq!(self.change(edits), DONE);
        self
    }

    pub fn change(&mut self, edits: Vec<Edit>) -> ClusterAnswer {
        let request = self.signed(edits, &ADMINS);
        self.request(ACME, &request)
    }

    pub fn keys_for(&self, client: u8, keys: u8) -> NewKeys {
        NewKeys::proved(
            &identity(keys),
            client_id(client),
            &self.configuration.shared_scope(),
        )
    }

    pub fn rekey_with(&mut self, admin: u8, client: u8, new: NewKeys) -> ClusterAnswer {
        let members = self.executor.registry.members();
        let number = members.all()[members.member_of(client_id(admin)).unwrap()].changes + 1;
        let client = client_id(client);
        self.request(
            admin,
            &ClusterRequest::Rekey {
                number,
                client,
                new,
            }
            .to_bytes(),
        )
    }

    pub fn rekey(&mut self, admin: u8, client: u8, keys: u8) -> ClusterAnswer {
        self.rekey_with(admin, client, self.keys_for(client, keys))
    }

    /// A bundle of these keys in the name of this client.
    pub fn marked(&self, keys: u8, client: u8, request: Request<'_>) -> Bundle {
        let scope = self.configuration.scope();
        let mut writer = BundleWriter::new(client_id(keys));
        name_client(&mut writer, client_id(client));
        assert!(writer.push(&request));
        let bytes = Body::from_vec(writer.finish_bare(&scope).to_vec());
        Bundle::parse(bytes, &scope, self.configuration.limits()).unwrap()
    }

    pub fn try_open(&mut self, keys: u8, client: u8) -> Ended {
        let request = Request {
            session: SessionId::opening(self.executor.executed()),
            ..open(self.executor.executed().next().0)
        };
        self.order(&[self.marked(keys, client, request)])
    }

    pub fn session(&mut self, keys: u8, client: u8) -> SessionId {
        let opened = self.try_open(keys, client);
        assert!(
            opened.as_ref().is_err_and(|it| it.starts_with("Opened")),
            "{opened:?}"
        );
        id(self.executor.executed().0, u32::from(keys != client))
    }

    /// Each entry of the history, in words.
    pub fn history(&self) -> Vec<String> {
        let history = self.executor.stream().history();
        let words = history
            .after(0)
            .map(|it| format!("{}: {}", it.authors(), it.changes().join("; ")));
        words.collect()
    }
}
