//! Answers the questions of followers and of other nodes, one in each turn.

use std::sync::Arc;
use std::time::Instant;

use twostep_net::queue::Receiver;

use super::history::History;
use super::job::Job;
use super::shared::KeptOrder;
use super::shelf::Expiry;
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::execution::producers::wire::Place;
use crate::execution::snapshot::folder_store::{FileKind, FolderStore};
use crate::order::answers::{Saved, answer};
use crate::order::inquiry::Inquiry;
use crate::order::links::Asked;
use crate::order::messages::{Answer, Content, DECREES_MAX, PIECE_BYTES_MAX, Question, Topic};
use crate::platform::{self, Next, Task};
use crate::types::{ClientId, Decree, NodeId};

pub(super) struct Server {
    history: History,
    jobs: Receiver<Job>,
}

impl Task for Server {
    fn turn(&mut self, _: Instant, is_stopping: bool) -> Next {
        if is_stopping {
            return Next::Never;
        }
        let Some(job) = self.jobs.receive() else {
            return Next::WhenWoken;
        };
        (job.reply)(self.answer(job.client, job.asked));
        self.history.release();
        Next::Now
    }
}

impl Server {
    pub fn new(order: &Arc<KeptOrder>, jobs: Receiver<Job>) -> Server {
        let history = History::new(order);
        Server { history, jobs }
    }

    fn answer(&mut self, client: ClientId, asked: Asked) -> Answer {
        let recent = self.history.order.recent.clone();
        let (executed, is_withheld) = {
            let recent = recent.lock();
            (recent.executed, recent.clients.is_order_withheld(client))
        };
        let content = match asked {
            Asked::Inquiry(Inquiry::Holdings) => encoded(&self.history.order.holdings()),
            Asked::Inquiry(Inquiry::Snapshots) => encoded(&*lock(&self.history.order.snapshots)),
            Asked::Inquiry(Inquiry::NoLink { node }) => {
                let order = &self.history.order;
                if order.configuration().member(NodeId(node)).is_some() {
                    order
                        .gateway_links
                        .on_report(client, NodeId(node), platform::now());
                }
                Content::Bytes(Vec::new())
            }
            _ if is_withheld => Content::Withheld,
            Asked::Question(question) => match self.first_unexpired(question) {
                Some(next) => Content::Lacks(next),
                None => return answer(&recent, &mut self.history, client, question),
            },
            Asked::Inquiry(Inquiry::RestOfDecree { decree, index }) => {
                encoded(&recent.retention().rest_of_decree(Place { decree, index }))
            }
            Asked::Inquiry(Inquiry::OffsetAfter { decree, index }) => {
                self.history.offset_after(Place { decree, index })
            }
            Asked::Inquiry(Inquiry::Summaries { below }) => self.summaries(below),
            Asked::Inquiry(Inquiry::Certificates { from, below }) => {
                encoded(&self.history.certificates(from..below, PIECE_BYTES_MAX / 2))
            }
        };
        Answer { executed, content }
    }

    /// Where the order continues, if the question is about operations that have expired.
    fn first_unexpired(&self, question: Question) -> Option<u64> {
        let shelf = self.history.order.shelf.as_ref()?;
        let Expiry {
            expired,
            is_agreed,
            wanted_from,
            ..
        } = shelf.expiry();
        let kept_from = shelf.lock().floor().min(wanted_from);
        match question.topic {
            Topic::Digests if (1..=expired).contains(&question.offset) => {
                // Each learner updates `expired` at another moment. Answers that differ make the asker
                // wait for a silent learner.
                let table = is_agreed.then(|| self.history.order.recent.retention());
                Some(expired.max(table.map_or(0, |it| it.expired_decree().0)) + 1)
            }
            Topic::Digests | Topic::Decrees if question.decree < kept_from => Some(kept_from),
            _ => None,
        }
    }

    fn summaries(&mut self, below: u64) -> Content {
        let mut bytes = Vec::new();
        let mut hashed = 0;
        for decree in (below.saturating_sub(DECREES_MAX).max(1)..below).rev() {
            let summary = self.history.summary(decree);
            let Some(summary) = summary.filter(|_| hashed <= PIECE_BYTES_MAX as u64) else {
                break;
            };
            hashed += summary.bytes() - u64::from(summary.body_bytes);
            bytes.extend(summary.to_bytes());
        }
        Content::Bytes(bytes)
    }
}

fn encoded(value: &impl serde::Serialize) -> Content {
    Content::Bytes(postcard::to_vec(value).expect("memory takes any answer"))
}

impl Saved for History {
    fn note(&mut self, decree: u64) -> Option<(&[u8], usize)> {
        let stored = self.shelf.as_mut()?.decree(decree)?;
        Some((stored.note, stored.length))
    }

    fn body(&mut self, decree: u64, out: &mut Vec<u8>) -> bool {
        let found = self.shelf.as_mut().and_then(|it| it.whole(decree).ok());
        found.map(|(_, body)| out.extend_from_slice(body)).is_some()
    }

    fn next_after(&self, decree: u64) -> Option<u64> {
        let contents = self.order.shelf.as_ref()?.lock();
        let next = decree.max(contents.floor());
        Some(contents.lost().get(&next).map_or(next, |lost| lost.end))
    }

    fn expects(&self, decree: u64) -> bool {
        self.next_after(decree) == Some(decree)
    }

    fn other(&mut self, question: Question) -> Option<Vec<u8>> {
        let decree = question.decree;
        let range = (question.offset, question.bytes_max);
        let kind = match question.topic {
            Topic::Manifest => FileKind::Manifest,
            Topic::Chunks => FileKind::Chunks,
            Topic::Snapshot => FileKind::Certificate,
            _ => return Some(self.certificates(decree..u64::MAX, 1).pop()?.1),
        };
        let folder = DiskFolder::open_to_read(&self.order.files()?.snapshots);
        let store = FolderStore::new(folder.ok()?, 0);
        if kind == FileKind::Certificate && decree == 0 {
            return Some(store.newest_sealed().ok()?.certificate);
        }
        store.read_sealed(Decree(decree), kind, range).ok()
    }
}
