//! Named producers continue at a learner of a salvaged cluster, right after their last operation in its order.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::members::name_client;
use twostep_engine::__private::producers::{
    Form, NamedAppend, ProducerAnswer, ProducerRequest, Refusal,
};
use twostep_engine::__private::quotas;
use twostep_engine::__private::records::Opening;
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::message::Outcome;
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::types::{ClientId, Seq, SessionId, Timestamp};
use twostep_net::pool::{Body, Pool};

use crate::requests::{producer_request, requests_of};
use crate::workload;
use crate::world::members::Keyring;

/// Returns how many producers have continued.
pub(super) fn continue_all(
    executor: &mut NodeExecutor,
    cluster: &Configuration,
    order: &BTreeMap<u64, ExecutedDecree>,
    keyring: &Keyring,
) -> Result<u64, String> {
    let mut count = 0;
    for ((client, name), (next, mark)) in next_appends(order, executor.executed().0) {
        let keys = match keyring.listed(client, executor.clients())[..] {
            [] if executor.clients().has_revoked(client) => continue,
            [keys] => keys,
            ref all => return Err(format!("it lists {all:?} for {client:?}")),
        };
        let session = SessionId::opening(executor.executed());
        count += 1;
        let mut writer = Writer {
            executor,
            cluster,
            client,
            keys,
            session,
            seq: count,
        };
        writer
            .resume(next, mark)
            .map_err(|why| format!("the producer {name} {why}"))?;
    }
    Ok(count)
}

/// What each producer would send next, and its last mark. It leaves out the names that may have been deleted.
fn next_appends(
    order: &BTreeMap<u64, ExecutedDecree>,
    end: u64,
) -> BTreeMap<(ClientId, &str), (NamedAppend<'_>, &[u8])> {
    let last_gap = (1..=end).rfind(|decree| !order.contains_key(decree));
    let (mut next, mut sent) = (BTreeMap::new(), None);
    for one in order
        .range(last_gap.unwrap_or(0)..)
        .flat_map(|(_, it)| requests_of(it))
    {
        match producer_request(&one.request) {
            Some(ProducerRequest::Append { head, .. }) => sent = Some(head),
            Some(ProducerRequest::Delete { name, .. }) => drop(next.remove(&(one.client, name))),
            _ => {}
        }
        if let Some(head) = sent
            .as_mut()
            .filter(|_| one.is_named && one.streamed.is_some())
        {
            (head.sequence, head.form) = (head.sequence + 1, Form::Batch);
            next.insert((one.client, head.name), (*head, one.mark));
        }
    }
    next
}

/// Each of its requests gets a decree.
struct Writer<'a> {
    executor: &'a mut NodeExecutor,
    cluster: &'a Configuration,
    client: ClientId,
    keys: ClientId,
    session: SessionId,
    seq: u64,
}

impl Writer<'_> {
    fn resume(&mut self, mut head: NamedAppend<'_>, mark: &[u8]) -> Result<(), String> {
        self.call(RequestKind::Open, &[])?;
        let operations = [workload::increment(0)];
        let reply = self.call(RequestKind::Admin, &head.encode_call(&operations))?;
        if ProducerAnswer::parse(&reply) != Some(ProducerAnswer::Refused(Refusal::Fenced)) {
            return Err("is not fenced".to_owned());
        }
        let open = ProducerRequest::Open {
            name: head.name,
            seen: self.executor.executed().0,
        };
        let opened = self.call(RequestKind::Admin, &open.to_bytes())?;
        match ProducerAnswer::parse(&opened) {
            Some(ProducerAnswer::Opened { generation, next }) if next == head.sequence => {
                head.generation = generation;
            }
            other => {
                return Err(format!(
                    "has {} operations in the order, but finds {other:?}",
                    head.sequence
                ));
            }
        }
        let found = ProducerAnswer::more_in::<Opening>(&opened).map(|it| it.mark);
        if found.as_deref() != Some(mark) {
            return Err(format!("has the mark {mark:?}, but finds {found:?}"));
        }
        // A salvaged cluster keeps the quotas.
        let is_full = quotas::is_full(self.executor, self.client);
        match ProducerAnswer::parse(&self.call(RequestKind::Admin, &head.encode_call(&operations))?)
        {
            Some(ProducerAnswer::Refused(Refusal::Quota)) if is_full => Ok(()),
            Some(ProducerAnswer::Appended {
                next,
                is_repeat: false,
                ..
            }) if next == head.sequence + 1 => Ok(()),
            other => Err(format!("cannot append: {other:?}")),
        }
    }

    fn call(&mut self, kind: RequestKind, operation: &[u8]) -> Result<Vec<u8>, String> {
        let call = Request {
            kind,
            session: self.session,
            seq: Seq(self.seq),
            operation,
        };
        self.seq += 1;
        let (scope, mut writer) = (self.cluster.scope(), BundleWriter::new(self.keys));
        name_client(&mut writer, self.client);
        for request in NamedAppend::requests_of(&call).unwrap_or(vec![call]) {
            assert!(writer.push(&request), "a bundle has room for one call");
        }
        let bytes = Body::from_vec(writer.finish_bare(&scope).to_vec());
        let bundle =
            Bundle::parse(bytes, &scope, self.cluster.limits()).expect("it is well-formed");
        let waiting = &mut VecDeque::from([bundle]);
        let batch = Batch::assemble(Timestamp::NONE, &Pool::new(0), &scope, waiting, usize::MAX);
        let decree = self.executor.executed().next();
        let groups = self.executor.execute(decree, &batch).replies.groups();
        let mut replies = groups.flat_map(|(_, entries)| entries.iter().flatten());
        match replies.next().map(|reply| reply.outcome) {
            Some(Outcome::Opened(session)) => {
                (self.session, self.seq) = (session, 1);
                Ok(Vec::new())
            }
            Some(Outcome::Executed(reply)) => Ok(reply.to_vec()),
            other => Err(format!("gets {other:?}")),
        }
    }
}
