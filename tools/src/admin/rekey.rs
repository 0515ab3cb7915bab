//! `twostep cluster clients rekey`: gives a client new keys, alone or with the signatures.

use std::fmt;
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use twostep_crypto::{ClientId, PublicIdentity};
use twostep_engine::__private::members::NewKeys;
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRequest, Edit, call_cluster};

use super::edits;
use super::explaining::show_rekey;
use super::how::How;
use super::ownership::Ownership;
use super::refusals::{refusal_as_error, refused};
use crate::connection::Connection;

/// `KEYS`, or `KEYS:PROOF`.
#[derive(Clone)]
pub struct OfferedKeys(pub NewKeys);

impl FromStr for OfferedKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<OfferedKeys, String> {
        let (keys, proof) = text
            .split_once(':')
            .map_or((text, None), |(keys, it)| (keys, Some(it)));
        let keys: PublicIdentity = keys.parse().map_err(|why| format!("{why}"))?;
        Ok(OfferedKeys(NewKeys {
            keys: keys.to_string(),
            proof: proof.map(|it| it.trim().to_owned()),
        }))
    }
}

impl fmt::Display for OfferedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.keys)?;
        self.0
            .proof
            .iter()
            .try_for_each(|proof| write!(f, ":{proof}"))
    }
}

pub fn run(connection: &Connection, id: ClientId, new: NewKeys, how: &How) -> Result<ExitCode> {
    edits::check_cluster(connection, "giving a client new keys")?;
    let changes = edits::changes(connection)?;
    let ownership = Ownership::read(connection)?;
    let folder = connection.folder()?;
    let client = ownership.names.client_of(id);
    let own = ownership.member_of(folder.identity.public().client_id());
    let own = own.filter(|member| ownership.member_of(client) == Some(member));
    let is_alone = how.out.is_none() && folder.cluster.configuration.admins().needed > 1;
    let Some(member) = own.filter(|_| is_alone) else {
        return edits::propose(connection, changes, vec![Edit::Rekey { client, new }], how);
    };
    let keys = new
        .public()
        .map(|it| it.client_id())
        .filter(|keys| *keys != client);
    if keys == Some(ownership.names.keys_of(client)) {
        print_notice!("this change is done already");
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(
        new.proof.is_some(),
        refused(&format!(
            "one admin alone needs keys that were made for this client. Make them with `twostep keygen DIR --cluster FILE --for {client}`, or collect the signatures with --out"
        ))
    );
    show_rekey(client, &new.keys, &ownership);
    how.ask_at_terminal()?;
    let number = ownership.members[member].changes + 1;
    let request = ClusterRequest::Rekey {
        number,
        client,
        new,
    };
    connection.with_session(
        async |admin, session| match call_cluster(session, &request).await? {
            ClusterAnswer::Done => {
                print_notice!(
                    "the client has its new keys. Restart its programs with their directory"
                );
                Ok(ExitCode::SUCCESS)
            }
            ClusterAnswer::Refused(refusal) => Err(refusal_as_error(admin, refusal, 1)),
            other => bail!("the cluster answered {other:?} to the change"),
        },
    )
}
