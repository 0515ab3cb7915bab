//! One connection. It reads ahead, and answers in the order of the requests.
//!
//! As in Kafka, a request begins when the one before it has its answer. Only batches of idempotent
//! producers and heartbeats begin at their arrival.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, unfold};
use kafka_protocol::messages::ApiKey;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::watch;
use tokio::time::timeout;
use twostep_engine::__private::{Admission, Secrets};

use super::api::{Answer, Close, Request};
use super::broker::Broker;
use super::fetching::{self, Fetches};
use super::groups::Commits;
use super::memory::{Charge, Memory, Within};
use super::producing::{Produce, Producers};
use super::sasl::{self, Stranger};
use super::socket::{self, FRAME_BYTES_MAX, Input, Output};
use super::tls::Tls;
use super::turn::{Turn, Turns};
use super::{groups, metadata, topics};
use crate::budget::USED_UP;
use crate::peer::Peer;

/// It reads no further request while it has this many without an answer, or holds this much.
const REQUESTS_MAX: usize = 256;
const HELD_BYTES_MAX: usize = 16 << 20;
/// What a request takes beside its frame.
const REQUEST_BYTES: usize = 3 << 10;
/// For the TLS handshake and the password together.
const GREETED_WITHIN: Duration = Duration::from_secs(10);

/// What a client must pass before it may send requests.
pub(super) struct Door {
    pub tls: Option<Tls>,
    pub passwords: Option<Secrets>,
}

struct Connection<'a> {
    broker: &'a Arc<Broker>,
    address: SocketAddr,
    memory: Memory,
    producers: Producers<'a>,
    fetches: Fetches,
    commits: Commits,
    reading: watch::Sender<Reading>,
}

/// Whether the connection reads further requests.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Reading {
    GoesOn,
    /// The gateway stops, and the client still waits for its answers.
    IsStopped,
    /// The client has hung up, or has sent a malformed request.
    IsAbandoned,
}

struct Arrival {
    request: Request,
    /// Some for a request to produce.
    produce: Option<Produce>,
    _charge: Charge,
}

/// Serves the connection until its client or the gateway ends it.
pub(super) async fn serve(
    broker: &Arc<Broker>,
    door: &Door,
    (reader, peer, address): (OwnedReadHalf, &Arc<Peer>, SocketAddr),
) -> Result<(), Close> {
    let memory = Memory::of(peer);
    let greeting = Box::pin(timeout(
        GREETED_WITHIN,
        greet(broker, door, reader, peer, &memory),
    ));
    let (mut input, output, admission) = match select(greeting, pin!(broker.ending())).await {
        Either::Left((greeted, _)) => greeted.map_err(|_| {
            Close::Because("it did not finish TLS and the password within ten seconds".to_owned())
        })??,
        Either::Right(_) => return Ok(()),
    };
    let (fetches, reader) = Fetches::new(broker, peer, memory.clone());
    let connection = Connection {
        broker,
        address,
        memory,
        producers: Producers::new(broker),
        fetches,
        commits: Commits::default(),
        reading: watch::Sender::new(Reading::GoesOn),
    };
    let mut turns = Turns::new(output);
    let ended = {
        let served = pin!(connection.serve(&mut input, &mut turns));
        let withdrawn = pin!(Admission::withdrawal(admission));
        match select(served, select(withdrawn, Box::pin(reader))).await {
            Either::Left((ended, _)) => ended,
            Either::Right(_) => Err(Close::Because("its password no longer holds".to_owned())),
        }
    };
    if let Some(output) = turns.into_output() {
        output.close().await;
        input.discard().await;
    }
    ended
}

async fn greet(
    broker: &Broker,
    door: &Door,
    reader: OwnedReadHalf,
    peer: &Arc<Peer>,
    memory: &Memory,
) -> Result<(Input, Output, Option<Admission>), Close> {
    let (mut input, mut output) = socket::open(reader, peer, door.tls.as_ref()).await?;
    let Some(passwords) = &door.passwords else {
        return Ok((input, output, None));
    };
    let stranger = Stranger {
        input: &mut input,
        output: &mut output,
        memory,
        metrics: &broker.metrics,
    };
    let admission = stranger.authenticate(passwords).await?;
    Ok((input, output, Some(admission)))
}

impl Connection<'_> {
    /// Requests that have arrived before the end still run, because a producer with `acks=0` hangs up at once.
    async fn serve(&self, input: &mut Input, turns: &mut Turns<Output>) -> Result<(), Close> {
        let arrivals = unfold(input, |input| async {
            Some((self.read(input).await, input))
        });
        let mut arrivals = pin!(arrivals.take_until(self.broker.ending()));
        let mut in_flight = FuturesUnordered::new();
        let mut end = None;
        // A read that has begun goes on, because it may hold what other connections wait for.
        let mut is_reading = false;
        poll_fn(|context| {
            loop {
                while let Poll::Ready(Some(ended)) = in_flight.poll_next_unpin(context) {
                    if let Err(close) = ended {
                        return Poll::Ready(Err(close));
                    }
                }
                let has_room = is_reading
                    || in_flight.is_empty()
                    || in_flight.len() < REQUESTS_MAX && self.memory.bytes() < HELD_BYTES_MAX;
                if end.is_some() || !has_room {
                    return end
                        .take_if(|_| in_flight.is_empty())
                        .map_or(Poll::Pending, Poll::Ready);
                }
                let arrived = arrivals.poll_next_unpin(context);
                is_reading = arrived.is_pending();
                match std::task::ready!(arrived) {
                    Some(Ok(arrival)) => in_flight.push(self.handle(arrival, turns.take())),
                    last => {
                        self.reading.send_replace(match last {
                            None => Reading::IsStopped,
                            Some(_) => Reading::IsAbandoned,
                        });
                        end = Some(last.transpose().map(drop));
                    }
                }
            }
        })
        .await
    }

    async fn read(&self, input: &mut Input) -> Result<Arrival, Close> {
        let (frame, mut charge) = input.frame(FRAME_BYTES_MAX, &self.memory).await?;
        let bytes = REQUEST_BYTES + frame.len();
        if !charge.cover(bytes, Within::Whole, self.deadline()).await {
            return Err(Close::Because(USED_UP.to_owned()));
        }
        let request = Request::parse(frame)?;
        let produce = match request.api {
            ApiKey::Produce => Some(self.producers.read(&request, &self.memory).await?),
            _ => None,
        };
        Ok(Arrival {
            request,
            produce,
            _charge: charge,
        })
    }

    async fn handle(&self, arrival: Arrival, mut turn: Turn<Output>) -> Result<(), Close> {
        let request = &arrival.request;
        let commit = match request.api {
            ApiKey::OffsetCommit => Some(self.commits.add(request)?),
            ApiKey::Heartbeat => None,
            _ => {
                self.commits.separate();
                None
            }
        };
        if let Some(produce) = arrival.produce {
            let produced = self.producers.produce(request, produce, &mut turn).await;
            self.broker
                .metrics
                .count(request.api, produced.answer.error);
            let output = turn.wait().await;
            if produced.is_answered {
                output.send(&mut produced.answer.slices()).await?;
            }
            turn.end();
            return produced.then;
        }
        // A commit that waits for the cluster must not make its member seem dead.
        let heartbeat = match request.api {
            ApiKey::Heartbeat => Some(Box::pin(groups::heartbeat(self.broker, request)).await),
            _ => None,
        };
        let output = turn.wait().await;
        match (heartbeat, commit) {
            (Some(answer), _) => self.send(request, &answer?, output).await?,
            (_, Some(commit)) => {
                let answer = Box::pin(async { Ok(commit.answer(self.broker, request).await) });
                let answer = self.until(Reading::IsAbandoned, answer).await?;
                self.send(request, &answer, output).await?;
            }
            _ => Box::pin(self.answer(request, output)).await?,
        }
        turn.end();
        Ok(())
    }

    async fn answer(&self, request: &Request, output: &mut Output) -> Result<(), Close> {
        let broker = self.broker;
        let answer = match request.api {
            ApiKey::Fetch => {
                let (answer, _room) = self
                    .until(Reading::IsStopped, self.fetches.fetch(broker, request))
                    .await?;
                let sent = self.send(request, &answer, output);
                return self.until(Reading::IsStopped, sent).await;
            }
            ApiKey::ApiVersions => request.versions(),
            ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => sasl::refuse(request),
            ApiKey::Metadata => metadata::metadata(broker, request).await?,
            ApiKey::FindCoordinator => metadata::find_coordinator(broker, request).await?,
            ApiKey::CreateTopics => topics::create(broker, request)?,
            ApiKey::DescribeConfigs => Box::pin(topics::describe_configs(broker, request)).await?,
            ApiKey::InitProducerId => Box::pin(self.producers.create_id(request)).await?,
            ApiKey::ListOffsets => Box::pin(fetching::list_offsets(broker, request)).await?,
            ApiKey::JoinGroup => {
                let joined = Box::pin(groups::join(broker, request, self.address));
                self.until(Reading::IsStopped, joined).await?
            }
            ApiKey::SyncGroup => {
                self.until(Reading::IsStopped, Box::pin(groups::sync(broker, request)))
                    .await?
            }
            ApiKey::LeaveGroup => Box::pin(groups::leave(broker, request)).await?,
            ApiKey::OffsetFetch => Box::pin(groups::committed(broker, request)).await?,
            ApiKey::ListGroups => Box::pin(groups::list(broker, request)).await,
            ApiKey::DescribeGroups => Box::pin(groups::describe(broker, request)).await?,
            ApiKey::DeleteGroups => Box::pin(groups::delete(broker, request)).await?,
            api => unreachable!("{api:?} is not served, or has begun early"),
        };
        let mut charge = self.memory.charge();
        if !charge
            .cover_answer(answer.frame_bytes(), self.deadline())
            .await
        {
            return Err(Close::Because(USED_UP.to_owned()));
        }
        self.send(request, &answer, output).await
    }

    async fn send(
        &self,
        request: &Request,
        answer: &Answer,
        output: &mut Output,
    ) -> Result<(), Close> {
        self.broker.metrics.count(request.api, answer.error);
        Ok(output.send(&mut answer.slices()).await?)
    }

    /// For requests that may wait for long, and that a client repeats after the end of its connection.
    async fn until<T>(
        &self,
        end: Reading,
        work: impl Future<Output = Result<T, Close>>,
    ) -> Result<T, Close> {
        let mut reading = self.reading.subscribe();
        let closes = async { drop(reading.wait_for(|it| *it >= end).await) };
        match select(pin!(work), pin!(closes)).await {
            Either::Left((ended, _)) => ended,
            Either::Right(_) => Err(Close::Quietly),
        }
    }

    fn deadline(&self) -> tokio::time::Instant {
        self.broker.order.sessions.deadline().into()
    }
}
