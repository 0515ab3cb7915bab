//! Single requests about named producers. Gateways make them in a pool of sessions.

use std::time::Duration;

use twostep_protocol::__private::Rule;

use super::error::ProducerError;
use crate::client::cursor::Cursor;
use crate::client::facade::{Client, Session};
use crate::client::pool::{PoolError, SessionPool, time_left};
use crate::client::reads::Freshness;
use crate::client::records::content::Content;
use crate::client::records::draft::{Draft, Head};
use crate::client::service::{CallError, CallKind, Committed};
use crate::execution::producers::wire::{
    Generation, Join, NamedAppend, ProducerAnswer, ProducerRequest, ProducerState, is_valid_name,
};
use crate::execution::records::annex::MARK_BYTES_MAX;
use crate::execution::records::answer::{Details, Opening};
use crate::execution::records::{PLAIN_RECORDS_MAX, RECORDS_MAX};
use crate::platform;
use crate::types::Decree;

/// The names of one client. An error covers one request.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    client: &'a Client,
    sessions: Sessions<'a>,
    /// No further try of a request begins after this time.
    timeout: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Sessions<'a> {
    Pool(&'a SessionPool),
    One(&'a Session),
}

/// What the new holder of a name gets.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct Opened {
    pub generation: Generation,
    pub next: u64,
    /// The default before protocol version 5.
    pub opening: Opening,
}

/// An append that the order has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct Produced {
    pub first: Cursor,
    pub offset: Option<u64>,
    /// The agreed time in nanoseconds, if the content has asked for it.
    pub time: Option<u64>,
    pub next: u64,
    pub is_repeat: bool,
    pub reply: Option<Vec<u8>>,
}

impl<'a> Names<'a> {
    /// Makes its calls in this pool.
    pub fn of(pool: &'a SessionPool) -> Names<'a> {
        Names {
            client: pool.client(),
            sessions: Sessions::Pool(pool),
            timeout: pool.timeout,
        }
    }

    pub(super) fn in_session(client: &'a Client, session: &'a Session) -> Names<'a> {
        Names {
            client,
            sessions: Sessions::One(session),
            timeout: client.call_timeout,
        }
    }

    /// Creates the name, or fences its holder.
    pub async fn open(self, name: &str) -> Result<Opened, ProducerError> {
        self.check(name).await?;
        let reply = self
            .change(|seen| ProducerRequest::Open { name, seen })
            .await?;
        self.opened(&reply)
    }

    /// Gets the generation of an id, and fences only lower epochs. An absent id begins at `sequence`.
    pub async fn join(
        self,
        name: &str,
        epoch: u16,
        sequence: u64,
    ) -> Result<Opened, ProducerError> {
        self.check_rule(Rule::ExpiringIds, ProducerError::RecordsUnsupported)
            .await?;
        let join = |seen| {
            ProducerRequest::Join(Join {
                name,
                epoch,
                sequence,
                seen,
            })
        };
        self.opened(&self.change(join).await?)
    }

    fn opened(self, reply: &[u8]) -> Result<Opened, ProducerError> {
        let ProducerAnswer::Opened { generation, next } = answer(reply)? else {
            return Err(ProducerError::Unknown);
        };
        let opening: Opening = ProducerAnswer::more_in(reply).unwrap_or_default();
        self.client.compression.set(opening.may_compress);
        Ok(Opened {
            generation,
            next,
            opening,
        })
    }

    /// Returns whether the name existed.
    pub async fn delete(self, name: &str) -> Result<bool, ProducerError> {
        self.check(name).await?;
        match answer(
            &self
                .change(|seen| ProducerRequest::Delete { name, seen })
                .await?,
        )? {
            ProducerAnswer::Deleted { existed } => Ok(existed),
            _ => Err(ProducerError::Unknown),
        }
    }

    /// Tries an append once: a gap is an error. Panics unless the content has a record, and
    /// [fits](Content::fits) into [`NamedAppend::bytes_max`].
    pub async fn append(
        self,
        head: NamedAppend<'_>,
        content: &Content<'_>,
    ) -> Result<Produced, ProducerError> {
        assert!(
            (1..=RECORDS_MAX).contains(&content.count()),
            "the caller has counted the operations"
        );
        self.check(head.name).await?;
        if content.mark.len() > MARK_BYTES_MAX {
            return Err(ProducerError::BadMark);
        }
        if content.needs_annex() {
            self.check_rule(Rule::Records, ProducerError::RecordsUnsupported)
                .await?;
        }
        let draft = Draft::of(Head::Named(head), content);
        let tries = self
            .client
            .tries_compression(content.count(), content.bytes())
            .await;
        if let Some(call) = tries.then(|| draft.compressed()).flatten() {
            match self.send(call).await {
                Err(ProducerError::NeedsCompression) => self.client.compression.set(false),
                ended => return ended,
            }
        }
        if content.count() > PLAIN_RECORDS_MAX {
            return Err(ProducerError::NeedsCompression);
        }
        self.send(draft.into_plain(false)).await
    }

    async fn send(self, call: Vec<u8>) -> Result<Produced, ProducerError> {
        let committed = match self.sessions {
            Sessions::Pool(pool) => {
                let ended = pool.request_to_append(&[], CallKind::Admin, &call).await;
                ended.map_err(ProducerError::of_unappended)?
            }
            Sessions::One(_) => self.call(call).await?,
        };
        let answered = answer(&committed.reply);
        if answered == Err(ProducerError::Quota) {
            // The learners' report withdraws the other appends in flight, and withholds later ones.
            self.client.quota.ask().await;
        }
        let answered = answered?;
        let details = ProducerAnswer::more_in::<Details>(&committed.reply);
        if let Some(details) = details {
            self.client.compression.set(details.may_compress);
        }
        match answered {
            ProducerAnswer::Appended {
                first,
                next,
                is_repeat,
                reply,
            } => Ok(Produced {
                first: self.client.cursor(Decree(first.decree), first.index),
                offset: details.and_then(|it| it.offset),
                time: details.and_then(|it| it.time),
                next,
                is_repeat,
                reply: reply.map(<[u8]>::to_vec),
            }),
            _ => Err(ProducerError::Unknown),
        }
    }

    /// None if the name is absent.
    pub async fn show(
        self,
        name: &str,
        freshness: Freshness,
    ) -> Result<Option<ProducerState>, ProducerError> {
        self.check(name).await?;
        Ok(self
            .read(ProducerRequest::Show { name }, freshness)
            .await?
            .pop())
    }

    /// All names in ascending order. Each page of them is a fresh read.
    pub async fn list(self) -> Result<Vec<ProducerState>, ProducerError> {
        let mut all = Vec::<ProducerState>::new();
        loop {
            let after = all.last().map_or("", |last| &last.name);
            let page = self.page_after(after).await?;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
    }

    /// The next few names, by a fresh read. Empty after the last one.
    pub async fn page_after(self, after: &str) -> Result<Vec<ProducerState>, ProducerError> {
        self.check_version().await?;
        self.read(ProducerRequest::List { after }, Freshness::Fresh)
            .await
    }

    /// Fails if the name is malformed, or the cluster has no named producers.
    pub async fn check(self, name: &str) -> Result<(), ProducerError> {
        if !is_valid_name(name) {
            return Err(ProducerError::BadName);
        }
        self.check_version().await
    }

    async fn check_version(self) -> Result<(), ProducerError> {
        self.check_rule(Rule::NamedProducers, ProducerError::Unsupported)
            .await
    }

    async fn check_rule(self, rule: Rule, refusal: ProducerError) -> Result<(), ProducerError> {
        let has_rule = self.client.has_rule(rule, self.timeout).await;
        has_rule
            .map_err(ProducerError::of_call)?
            .then_some(())
            .ok_or(refusal)
    }

    /// Only this future makes the next try, so a request whose caller has gone stays outdated.
    async fn change<'b>(
        self,
        request: impl Fn(u64) -> ProducerRequest<'b>,
    ) -> Result<Vec<u8>, ProducerError> {
        let deadline = platform::now().checked_add(self.timeout);
        let mut seen = 0;
        loop {
            let committed = self.call(request(seen).to_bytes()).await?;
            if answer(&committed.reply)? != ProducerAnswer::Outdated {
                return Ok(committed.reply);
            }
            deadline
                .map(time_left)
                .transpose()
                .map_err(ProducerError::of_call)?;
            seen = committed.decree.0;
        }
    }

    async fn read(
        self,
        request: ProducerRequest<'_>,
        freshness: Freshness,
    ) -> Result<Vec<ProducerState>, ProducerError> {
        let reply = match self.client.try_read(request.to_question(), freshness).await {
            Ok(Some(read)) => read.reply,
            // Learners may differ while a producer is busy.
            _ => match self.call(request.to_bytes()).await {
                // A read has no effect that could be unknown.
                Err(ProducerError::Unknown) => {
                    return Err(ProducerError::of_call(CallError::Busy {
                        retry_after: Duration::from_secs(1),
                    }));
                }
                ordered => ordered?.reply,
            },
        };
        match answer(&reply)? {
            ProducerAnswer::Names(names) => Ok(names),
            _ => Err(ProducerError::Unknown),
        }
    }

    async fn call(self, request: Vec<u8>) -> Result<Committed, ProducerError> {
        let ended = match self.sessions {
            Sessions::Pool(pool) => pool.request(CallKind::Admin, &request).await,
            Sessions::One(session) => session
                .make_call(CallKind::Admin, request)
                .await
                .map_err(PoolError::from),
        };
        ended.map_err(ProducerError::of_call)
    }
}

fn answer(reply: &[u8]) -> Result<ProducerAnswer<'_>, ProducerError> {
    match ProducerAnswer::parse(reply).ok_or(ProducerError::Unknown)? {
        ProducerAnswer::Refused(refusal) => Err(ProducerError::of_refusal(refusal)),
        answer => Ok(answer),
    }
}
