//! `client append --producer`: the lines go through a [`Producer`].
//!
//! One task sends lines and collects their places alternately. The producer's capacity bounds the
//! lines in flight, and a blocked output stops the input.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{self, Poll};
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use futures_util::future::maybe_done;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::sleep;
use twostep_engine::__private::Rule;
use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::producers::{NamedAppend, Names};
use twostep_engine::__private::records::Queued;
use twostep_engine::node::ClusterFile;
use twostep_engine::node::program::explained;
use twostep_engine::{Client, Delivery, Producer, ProducerError, Record, SessionPool};

use super::AppendArgs;
use super::input::{Batching, Input, Lines, Position, no_line, read_in_background};
use super::mark::Mark;
use super::places::{Format, Places};
use super::progress::Progress;
use super::resume::{Differs, Evidence};
use crate::connection::Connection;
use crate::exit::{Failure, Status};

/// One run of the command, from the moment at which it holds the name.
struct Run<'a> {
    client: &'a Client,
    name: &'a str,
    producer: Producer,
    /// How many operations the name had when this run opened it.
    earlier: u64,
    /// Some if the run skips as many lines as the name has operations.
    evidence: Option<Evidence>,
    in_flight: RefCell<VecDeque<SentLine>>,
    /// The last line that is surely appended, by this run or an earlier one.
    reached: Cell<Position>,
    has_appended: Cell<bool>,
}

struct SentLine {
    delivery: Delivery,
    position: Position,
}

/// Whether the client was made with a restored cluster, which may have the names of older clients.
fn came_with_restore(connection: &Connection) -> Result<bool> {
    let folder = connection.folder()?;
    let first = ClusterFile::load(&folder.cluster.path)?;
    let own = folder.identity.public().client_id();
    Ok(first.backup.is_some()
        && Rule::NamedProducers.holds_in(first.configuration.version())
        && first.configuration.clients().get(own).is_some())
}

pub async fn append(
    args: &AppendArgs,
    connection: &Connection,
    sessions: &SessionPool,
    name: &str,
) -> Result<()> {
    let client = sessions.client();
    let cannot_open =
        || format!("cannot open the producer {name:?}, so this run has appended nothing");
    Names::of(sessions)
        .check(name)
        .await
        .with_context(cannot_open)?;
    let is_newcomer = came_with_restore(connection)?;
    let mut progress = Progress::new();
    let bytes_max = NamedAppend::bytes_max(name, client.request_bytes_max());
    let mut input = read_in_background(bytes_max, Batching::AsTheyCome, args.format)?;
    // Opening the name fences its holder, so an unusable input must fail before that.
    let first = input.recv().await.ok_or_else(no_line)?;
    let first = first.context("cannot append the input")?;
    let producer = client.producer(name).await.with_context(cannot_open)?;
    let mut run = Run::new(client, name, producer);
    if is_newcomer && args.resume && run.earlier == 0 {
        let why = format!(
            "this client has appended nothing as {name:?}, but a client from before the restore \
             may have; this run has appended nothing. Use the old client's directory, after \
             `twostep join OLD --cluster FILE`. If the name is new, leave --resume out once"
        );
        bail!(Failure(Status::Refused, why));
    }
    if args.resume && run.earlier > 0 {
        let found = Evidence::find(sessions, name, &run.producer, connection.timeout).await;
        run.evidence = Some(found.with_context(|| {
            format!("cannot compare the input with the producer {name:?}, so this run has appended nothing")
        })?);
    }
    let work = run.drive(
        run.send_all(first, input),
        connection.timeout,
        args.output(),
        &mut progress,
    );
    // Otherwise tokio would interrupt each run of places after 128 lines.
    let count = unconstrained(work)
        .await
        .map_err(|error| run.failure(&error))?;
    if count < run.skipped() {
        let why = format!(
            "the producer {name:?} has {} operations, but the input has only {count}; this run has appended nothing. Resume with the whole input, or use another name",
            run.earlier
        );
        bail!(Failure(Status::Refused, why));
    }
    progress.complete(run.reached.get());
    drop(progress);
    if count == run.skipped() {
        print_notice!("nothing to append: the producer {name:?} already has the whole input");
    }
    Ok(())
}

impl<'a> Run<'a> {
    fn new(client: &'a Client, name: &'a str, producer: Producer) -> Run<'a> {
        Run {
            client,
            name,
            earlier: producer.next_sequence(),
            producer,
            evidence: None,
            in_flight: RefCell::default(),
            reached: Cell::default(),
            has_appended: Cell::new(false),
        }
    }

    /// How many operations of the input this run leaves out.
    fn skipped(&self) -> u64 {
        self.evidence.as_ref().map_or(0, |_| self.earlier)
    }

    /// Returns the number of operations in the input.
    async fn send_all(&self, mut lines: Lines, mut input: Input) -> Result<u64> {
        let mut read = Mark::default();
        loop {
            let room = self.marked_bytes_max();
            for (record, position) in lines.records.iter().zip(lines.positions) {
                read.add(record);
                if read.count > self.skipped() {
                    let mark = read.to_bytes();
                    // The longest lines leave no room for a mark.
                    let fits = Some(Queued::of_record(record, &mark).bytes()) <= room;
                    let mark = if fits { &mark[..] } else { &[] };
                    self.send(record, mark, position).await?;
                } else if let Some(evidence) = &self.evidence
                    && read.count == self.earlier
                {
                    evidence.check(self.name, read, record, position.line)?;
                    self.reached.set(position);
                }
            }
            // If neither the input nor the producer ever waited, uncollected places would pile up.
            yield_now().await;
            match input.recv().await {
                Some(next) => lines = next?,
                None => return Ok(read.count),
            }
        }
    }

    /// The room for a record and its mark. None if this run stores no marks.
    fn marked_bytes_max(&self) -> Option<usize> {
        // A mark stands for the input, so the name must have no operation from elsewhere.
        let covers_name = self.skipped() == self.earlier;
        let has_marks = Rule::Records.holds_in(self.client.configuration().version());
        let bytes_max = NamedAppend::bytes_max(self.name, self.client.request_bytes_max());
        (covers_name && has_marks).then(|| bytes_max.saturating_sub(BatchHead::MEMBER_BYTES))
    }

    async fn send(&self, record: &Record, mark: &[u8], position: Position) -> Result<()> {
        let delivery = match self.producer.send_marked(record, mark).await {
            Err(
                error @ (ProducerError::TooLarge(_)
                | ProducerError::OperationTooLarge(_)
                | ProducerError::RecordsUnsupported),
            ) => return Err(error).context(format!("line {}", position.line)),
            sent => sent?,
        };
        let sent = SentLine { delivery, position };
        self.in_flight.borrow_mut().push_back(sent);
        Ok(())
    }

    /// Prints places while `sending` runs. Its result, also an error, waits for the lines in flight.
    async fn drive(
        &self,
        sending: impl Future<Output = Result<u64>>,
        timeout: Duration,
        format: Format,
        progress: &mut Progress,
    ) -> Result<u64> {
        let mut sending = pin!(maybe_done(sending));
        let mut deadline = pin!(sleep(timeout));
        // The deadline belongs to the oldest line in flight.
        let mut awaited_line = 0;
        poll_fn(|context| {
            let _ = sending.as_mut().poll(context);
            let mut runs = Vec::new();
            let collected = self.collect(context, &mut runs);
            for places in runs {
                progress.hide();
                places.print(format);
            }
            progress.show(self.reached.get());
            collected?;
            let Some(oldest) = self
                .in_flight
                .borrow()
                .front()
                .map(|sent| sent.position.line)
            else {
                return sending
                    .as_mut()
                    .take_output()
                    .map_or(Poll::Pending, Poll::Ready);
            };
            if oldest != awaited_line {
                awaited_line = oldest;
                deadline.set(sleep(timeout));
            }
            task::ready!(deadline.as_mut().poll(context));
            let why = format!(
                "no answer within --timeout, so the lines from {oldest} on may or may not be \
                 appended"
            );
            Poll::Ready(Err(Failure(Status::Unknown, why).into()))
        })
        .await
    }

    /// Takes the places of the oldest lines, up to the first line that waits or has failed.
    fn collect(
        &self,
        context: &mut task::Context<'_>,
        runs: &mut Vec<Places>,
    ) -> Result<(), ProducerError> {
        let mut in_flight = self.in_flight.borrow_mut();
        while let Some(oldest) = in_flight.front_mut()
            && let Poll::Ready(outcome) = Pin::new(&mut oldest.delivery).poll(context)
        {
            let cursor = outcome?;
            if !runs.last_mut().is_some_and(|run| run.extend(cursor)) {
                runs.push(Places::of(cursor, oldest.delivery.offset()));
            }
            self.reached.set(oldest.position);
            self.has_appended.set(true);
            in_flight.pop_front();
        }
        Ok(())
    }

    /// Says what is appended, why the run has ended, and how to continue.
    fn failure(&self, error: &Error) -> Failure {
        if let Some(Differs(why)) = error.downcast_ref() {
            return Failure(Status::Refused, why.clone());
        }
        let status = match self.has_appended.get() {
            true => Status::Unknown,
            false => Status::of(error).unwrap_or(Status::Failed),
        };
        let done = match self.reached.get().line {
            0 if status == Status::Unknown => "no line is known to be appended".to_owned(),
            0 => "this run has appended nothing".to_owned(),
            line => format!("the input is appended up to line {line}"),
        };
        let why = match error.downcast_ref() {
            Some(ProducerError::Fenced | ProducerError::FencedInDoubt) => "fenced: another process has opened or deleted this name, and may still be appending. Wait until it has ended".to_owned(),
            _ => explained(error),
        };
        // `--resume` counts from the name's first operation, so it could skip lines of this input.
        let input = match self.earlier - self.skipped() {
            0 => "the same input".to_owned(),
            earlier => format!(
                "an input that has the name's {earlier} earlier operations before these lines"
            ),
        };
        Failure(
            status,
            format!("{done}: {why}. To continue, use --resume with {input}"),
        )
    }
}
