//! Gives the judge each decree of the witness, with its requests about retention and their answers.

use std::time::Duration;

use twostep_engine::__private::groups::GroupRequest;
use twostep_engine::__private::producers::{self, ProducerRequest};
use twostep_engine::__private::retention::{
    ConsumerId, ConsumerState, Retention, RetentionAnswer, RetentionRefusal, RetentionRequest,
    RetentionSetting,
};
use twostep_engine::message::admin::{AdminRequest, Change};
use twostep_engine::message::batch::RequestKind;
use twostep_engine::types::{ClientId, Decree};

use crate::checkers::history::Execution;
use crate::checkers::{Finding, Property, found};
use crate::client::retaining::RetentionReply;
use crate::judge::Place;
use crate::judge::kept::{
    CommitAnswer, ConsumerName, Decided, Limit, Listed, Report, Request, Setting,
};
use crate::reached::Reached;
use crate::requests::{OrderedRequest, client_name, requests_of};
use crate::world::World;

/// What the disk holds for a decree beside its note and its body, rounded up. Bytes.
const RECORD_BYTES: usize = 256;

impl World<'_> {
    pub(in crate::world) fn record_for_retention(
        &mut self,
        execution: &Execution,
    ) -> Result<(), Finding> {
        let note = &execution.decree.note;
        let is_old = self.configuration.version() < 4;
        let mut decided = Decided {
            time_ns: note.time,
            ordered_bytes: is_old
                .then(|| (note.to_bytes().len() + note.length + RECORD_BYTES) as u64),
            ..Decided::default()
        };
        let hostile = self.retaining.hostile.map(|place| self.clients[place].id());
        for one in requests_of(&execution.decree) {
            decided
                .requests
                .extend(self.judge_for_members(&one, execution)?);
            decided.concerns_quota |= self.concerns_quota(&one);
            decided
                .operations
                .extend(one.stored_bytes().map(|it| it as u64));
            match one.request.kind {
                RequestKind::Operation if Some(one.client) == hostile => {
                    self.reached.note("append of a read-only client ordered");
                    if one.streamed.is_some() {
                        return found(
                            Property::Validity,
                            "a read-only client has appended".to_owned(),
                        );
                    }
                }
                RequestKind::Admin if note.skipped.binary_search(&one.index).is_err() => {
                    decided
                        .requests
                        .extend(self.record_request(&one, execution)?);
                }
                _ => {}
            }
        }
        for request in &decided.requests {
            self.trace
                .line(|| format!("d{} has {request:?}", note.decree));
            note_situation(request, &mut self.reached);
        }
        let added = self.retaining.ledger.add(&decided);
        added.map_err(|breach| (Property::Durability, breach.to_string()))?;
        self.judge_quotas(execution)
    }

    /// Clients must have got the answers that the judge has seen.
    pub(in crate::world) fn check_retention_replies(&self) -> Result<(), Finding> {
        let mut replies = self
            .clients
            .iter()
            .flat_map(|client| &client.retention.replies);
        match replies.find(|it| it.decree <= self.decrees() && !self.retaining.replies.contains(it))
        {
            Some(reply) => found(
                Property::Linearizability,
                format!("the order does not give {reply:?}"),
            ),
            None => Ok(()),
        }
    }

    fn record_request(
        &mut self,
        one: &OrderedRequest<'_>,
        execution: &Execution,
    ) -> Result<Option<Request>, Finding> {
        if let Ok(AdminRequest::Change(signed)) = AdminRequest::parse(one.request.operation) {
            match signed.numbered.change {
                Change::RevokeClient(client) => {
                    let (client, has_grace) = (client_name(client), self.members.are_named());
                    return Ok(Some(Request::Revoke { client, has_grace }));
                }
                Change::SetClient(entry) => self.retaining.is_restricted = entry.read_only,
                _ => {}
            }
        }
        let operation = one.request.operation;
        let request = RetentionRequest::parse(operation);
        if request.is_none() && !is_of_gateway(operation) {
            return Ok(None);
        }
        let (session, seq) = (one.request.session, one.request.seq);
        let bytes = execution
            .replies
            .get(&(session, seq))
            .cloned()
            .unwrap_or_default();
        let (answer, decree) = (
            RetentionAnswer::parse(&bytes),
            Decree(execution.decree.note.decree),
        );
        self.retaining.replies.insert(RetentionReply {
            decree,
            session,
            seq,
            bytes: bytes.clone(),
        });
        let Some(request) = request else {
            let sender = (one.client, execution.decree.note.time);
            return self.judge_gateway_call(sender, operation, &bytes);
        };
        match answer
            .as_ref()
            .and_then(|answer| self.translate(one.client, &request, answer))
        {
            None => found(
                Property::Conduct,
                format!("decree {decree} answers {request:?} with {answer:?}"),
            ),
            translated => Ok(translated),
        }
    }

    /// None if no such request of a world can get this answer.
    fn translate(
        &self,
        sender: ClientId,
        request: &RetentionRequest,
        answer: &RetentionAnswer,
    ) -> Option<Request> {
        use RetentionAnswer::{Consumers, Deleted, Done, Refused, State};
        Some(match (request, answer) {
            (RetentionRequest::Set { change, .. }, Done | Refused(_)) => Request::Set {
                setting: setting_of(change.setting),
                number: change.number,
                is_signed: self.retaining.signed.contains(request),
                is_done: *answer == Done,
            },
            (RetentionRequest::Show, State(state)) => Request::Show {
                setting: state.setting.map(setting_of),
                expired: state.expired,
            },
            (
                RetentionRequest::Commit {
                    name,
                    place,
                    digest,
                },
                _,
            ) => Request::Commit {
                consumer: ConsumerName {
                    name: name.clone(),
                    client: client_name(sender),
                },
                place: place_of(*place),
                digest: digest.clone(),
                answer: commit_answer(answer)?,
            },
            (RetentionRequest::Rewind { name, place }, _) => Request::Rewind {
                consumer: ConsumerName {
                    name: name.clone(),
                    client: client_name(sender),
                },
                place: place_of(*place),
                answer: commit_answer(answer)?,
            },
            (RetentionRequest::Delete(id) | RetentionRequest::Release(id), _) => {
                let (consumer, rights) = (name_of(id), self.rights_of(sender, ClientId(id.client)));
                let existed = match answer {
                    Deleted { existed } => Some(*existed),
                    Refused(RetentionRefusal::Forbidden) => None,
                    _ => return None,
                };
                match request {
                    RetentionRequest::Delete(_) => Request::Delete {
                        consumer,
                        is_allowed: rights.may_delete,
                        has_grace: rights.has_grace,
                        existed,
                    },
                    _ => Request::Release {
                        consumer,
                        is_allowed: rights.may_release,
                        existed,
                    },
                }
            }
            (RetentionRequest::List { .. }, Consumers(all)) => {
                Request::List(all.iter().map(listed).collect())
            }
            _ => return None,
        })
    }
}

fn is_of_gateway(request: &[u8]) -> bool {
    matches!(
        ProducerRequest::parse(request),
        Some(ProducerRequest::Join(_))
    ) || GroupRequest::parse(request).is_some()
}

fn commit_answer(answer: &RetentionAnswer) -> Option<CommitAnswer> {
    use RetentionAnswer::{Done, Refused};
    Some(match answer {
        Done => CommitAnswer::Done,
        Refused(RetentionRefusal::Behind { last }) => CommitAnswer::Behind {
            last: place_of(*last),
        },
        Refused(RetentionRefusal::Beyond { .. }) => CommitAnswer::Beyond,
        Refused(RetentionRefusal::Gone { .. }) => CommitAnswer::Gone,
        _ => return None,
    })
}

fn note_situation(request: &Request, reached: &mut Reached) {
    match request {
        Request::Set {
            is_signed: false, ..
        } => reached.note("forged change of the retention"),
        Request::Set {
            is_done: true,
            number: 1,
            ..
        } => reached.note("retention agreed"),
        Request::Set { is_done: true, .. } => reached.note("retention changed"),
        Request::Commit { answer, .. } => reached.note(match answer {
            CommitAnswer::Done => "cursor committed",
            CommitAnswer::Behind { .. } => "cursor behind the last one",
            CommitAnswer::Beyond => "cursor beyond the end",
            CommitAnswer::Gone => "cursor gone",
        }),
        Request::Delete {
            existed: Some(true),
            has_grace,
            ..
        } => {
            reached.note("consumer deleted");
            reached.note_times("grace began", (*has_grace).into());
        }
        Request::Delete { existed: None, .. } | Request::Release { existed: None, .. } => {
            reached.note("deletion of another's consumer refused");
        }
        Request::Release {
            existed: Some(true),
            ..
        } => reached.note("consumer released"),
        Request::Rewind {
            answer: CommitAnswer::Done,
            ..
        } => reached.note("consumer rewound"),
        Request::List(all) => {
            for one in all {
                reached.note_times("consumer overrun", one.is_overrun.into());
                reached.note_times("consumer diverged", one.is_diverged.into());
            }
        }
        _ => {}
    }
}

fn setting_of(setting: RetentionSetting) -> Setting {
    Setting {
        retention: match setting.retention {
            Retention::Forever => Limit::Forever,
            Retention::Seconds(seconds) => Limit::Age(Duration::from_secs(seconds)),
            Retention::Bytes(bytes) => Limit::Bytes(bytes),
            Retention::Both { seconds, bytes } => Limit::Both(Duration::from_secs(seconds), bytes),
        },
        consumer_hold: setting.consumer_hold,
    }
}

pub(super) fn place_of(place: producers::Place) -> Place {
    Place {
        decree: place.decree,
        index: place.index,
    }
}

fn name_of(id: &ConsumerId) -> ConsumerName {
    ConsumerName {
        name: id.name.clone(),
        client: client_name(ClientId(id.client)),
    }
}

fn listed(state: &ConsumerState) -> Listed {
    Listed {
        consumer: name_of(&state.id),
        place: place_of(state.place),
        report: state.report.as_ref().map(|one| Report {
            place: place_of(one.place),
            digest: one.digest.clone(),
        }),
        lag_decrees: state.lag_decrees,
        is_overrun: state.is_overrun,
        is_diverged: state.is_diverged,
    }
}
