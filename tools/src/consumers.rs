//! `twostep consumers`: lists, sets and deletes named consumers.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tokio::time::timeout;
use twostep_crypto::ClientId;
use twostep_engine::__private::consumers::{consumer_json, consumer_owner, release, rewind};
use twostep_engine::__private::members::{Names, read_members};
use twostep_engine::__private::streams::parse_offset;
use twostep_engine::{
    ConsumerError, ConsumerPosition, Cursor, FollowError, OffsetError, SessionPool,
};

use crate::admin::grace_in_words;
use crate::connection::Connection;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct ConsumersArgs {
    #[command(subcommand)]
    what: Option<ConsumersCommand>,
    /// Print one line of JSON per listed consumer
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    columns: Columns,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
struct Columns {
    /// Add two columns: the offset of each consumer's next operation, and how many operations wait
    /// for it. --json always has both
    #[arg(long)]
    offsets: bool,
}

#[derive(Subcommand)]
enum ConsumersCommand {
    /// List the consumers of all clients, with their lag. This is the default command
    List(Columns),
    /// Commit a cursor for one of this client's consumers, and print it. The first commit creates
    /// the consumer; later commits only move it forwards, unless you pass --rewind
    Set {
        /// The consumer's name
        name: String,
        /// The position after which the consumer continues: a cursor, `oldest` or `newest`. With
        /// `offset:N`, the operation with that offset is its next one
        #[arg(value_parser = target)]
        cursor: Target,
        /// A digest of the consumer's state at that cursor. Use it to detect diverged replicas: the
        /// cluster compares the digests of all consumers with this name
        #[arg(long, value_name = "TEXT")]
        digest: Option<String>,
        /// Allow a cursor before the consumer's current one, so that it reads operations again
        #[arg(long, conflicts_with = "digest")]
        rewind: bool,
    },
    /// Delete a consumer. The cluster stops retaining operations for it; with members, only after a
    /// grace period
    Delete {
        /// The consumer's name
        name: String,
        /// The id of the client that owns the consumer, as shown by `twostep consumers list`. Only
        /// an admin can delete another client's consumer, and none of another member
        #[arg(long, value_name = "CLIENT")]
        client: Option<ClientId>,
        /// Release its backlog at once. This also ends the grace period of a deleted consumer
        #[arg(long)]
        now: bool,
    },
}

#[derive(Clone, Copy)]
enum Target {
    Oldest,
    Newest,
    After(Cursor),
    Offset(u64),
}

fn target(text: &str) -> Result<Target, &'static str> {
    match (text, text.parse()) {
        ("oldest", _) => Ok(Target::Oldest),
        ("newest", _) => Ok(Target::Newest),
        (_, Ok(cursor)) => Ok(Target::After(cursor)),
        _ => parse_offset(text).map(Target::Offset).ok_or("expected oldest, newest, or a cursor such as 5f3a09c1-17.0, or an offset such as offset:42"),
    }
}

pub fn run(args: &ConsumersArgs) -> Result<ExitCode> {
    args.connection.with_pool(async |pool| {
        match &args.what {
            None | Some(ConsumersCommand::List(_)) if args.json => {
                for one in pool.consumers().await? {
                    print_line!("{}", consumer_json(&one));
                }
            }
            None => print_table(&pool.consumers().await?, args.columns.offsets),
            Some(ConsumersCommand::List(columns)) => {
                let has_offsets = args.columns.offsets || columns.offsets;
                print_table(&pool.consumers().await?, has_offsets);
            }
            Some(ConsumersCommand::Set {
                name,
                cursor,
                digest,
                rewind: may_go_back,
            }) => {
                let resolved = resolve(pool, *cursor, args.connection.timeout).await?;
                let stored = match may_go_back {
                    true => rewind(pool, name, resolved).await.map(|()| resolved)?,
                    false => set(pool, name, (*cursor, resolved), digest.as_deref()).await?,
                };
                print_line!("{stored}");
            }
            Some(ConsumersCommand::Delete { name, client, now }) => {
                delete(
                    pool,
                    name,
                    (
                        *client,
                        args.connection.folder()?.identity.public().client_id(),
                    ),
                    *now,
                )
                .await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn resolve(pool: &SessionPool, target: Target, patience: Duration) -> Result<Cursor> {
    Ok(match target {
        Target::Oldest => pool.order_ends().await?.oldest(),
        Target::Newest => pool.order_ends().await?.newest(),
        Target::After(cursor) => cursor,
        Target::Offset(offset) => cursor_before(pool, offset, patience).await?,
    })
}

/// Its failures have the statuses of a cursor that the cluster refuses.
async fn cursor_before(
    pool: &SessionPool,
    offset: u64,
    patience: Duration,
) -> Result<Cursor, Failure> {
    let Ok(found) = timeout(patience, pool.client().cursor_before(offset)).await else {
        let why =
            format!("nothing changed: the cluster has not found offset {offset} within --timeout");
        return Err(Failure(Status::Busy, why));
    };
    found.map_err(|error| match error {
        OffsetError::Follow(FollowError::Read(_)) => Failure(Status::Busy, error.to_string()),
        _ => Failure(Status::Refused, error.to_string()),
    })
}

async fn set(
    pool: &SessionPool,
    name: &str,
    (to, cursor): (Target, Cursor),
    digest: Option<&str>,
) -> Result<Cursor> {
    match (pool.commit_consumer(name, cursor, digest).await, to, digest) {
        // A cursor of progress lies just after the newest operation.
        (Err(ConsumerError::Behind(last)), Target::Newest, None) => Ok(last),
        (committed, ..) => Ok(committed.map(|()| cursor)?),
    }
}

async fn delete(
    pool: &SessionPool,
    name: &str,
    (owner, own_keys): (Option<ClientId>, ClientId),
    at_once: bool,
) -> Result<()> {
    let has_members = !at_once && !read_members(pool).await?.is_empty();
    let cursor = match has_members {
        true => cursor_of(pool, name, owner.unwrap_or(own_keys)).await,
        false => None,
    };
    let cursor = cursor.map_or_else(String::new, |it| format!(" {it}"));
    let deleted = match at_once {
        true => release(pool, name, owner).await,
        false => pool.delete_consumer(name, owner).await,
    };
    if let (Err(ConsumerError::Forbidden), Some(owner)) = (&deleted, owner)
        && (at_once || has_members)
        && let Ok(names) = Names::read(pool).await
    {
        let why = format!(
            "this needs client {}, or an admin of the consumer's member. Otherwise the admins sign `twostep cluster clients release {owner} --consumer NAME --out FILE`",
            names.in_words(owner)
        );
        bail!(Failure(Status::Refused, why));
    }
    let existed = deleted?;
    if !existed {
        let why = format!(
            "the client has no consumer {name:?}. `twostep consumers` lists them; an admin deletes that of another client with --client"
        );
        bail!(Failure(Status::Refused, why));
    }
    print_notice!("consumer {name:?} is deleted");
    if has_members {
        print_notice!(
            "Its backlog stays for {}, within the hold. Setting its cursor{cursor} again undoes this, and --now releases the backlog",
            grace_in_words()
        );
    }
    Ok(())
}

/// None if it is unknown, which must not prevent a deletion.
async fn cursor_of(pool: &SessionPool, name: &str, keys: ClientId) -> Option<Cursor> {
    let client = Names::read(pool).await.ok()?.client_of(keys);
    let all = pool.consumers().await.ok()?;
    let found = all
        .iter()
        .find(|it| it.name() == name && it.client() == client);
    found.map(ConsumerPosition::cursor)
}

fn print_table(all: &[ConsumerPosition], has_offsets: bool) {
    if all.is_empty() {
        return print_notice!("the cluster has no named consumers");
    }
    // The owner stands before the name, so that no name can imitate it.
    let owners = Vec::from_iter(
        all.iter()
            .map(|one| consumer_owner(one).map(ToString::to_string)),
    );
    let width = owners
        .iter()
        .flatten()
        .map(|it| it.chars().count().max("MEMBER".len()))
        .max();
    let cell = |text: &str| width.map_or_else(String::new, |width| format!("{text:<width$}  "));
    let offsets = |offset: &str, lag: &str| match has_offsets {
        true => format!("{offset:>17}  {lag:>14}  "),
        false => String::new(),
    };
    let figure = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |it| it.to_string());
    print_line!(
        "{:<32}  {:<30}  {}LAG DECREES  LAG SECONDS  STATE     {}NAME",
        "CLIENT",
        "CURSOR",
        offsets("OFFSET", "LAG OPERATIONS"),
        cell("MEMBER")
    );
    for (one, owner) in all.iter().zip(&owners) {
        let state = match (one.is_overrun(), one.is_diverged()) {
            (true, true) => "OVERRUN,DIVERGED",
            (true, false) => "OVERRUN",
            (false, true) => "DIVERGED",
            (false, false) => "ok",
        };
        let owner = cell(owner.as_deref().unwrap_or("-"));
        print_line!(
            "{}  {:<30}  {}{:>11}  {:>11}  {state:<8}  {owner}{}",
            one.client(),
            one.cursor().to_string(),
            offsets(&figure(one.offset()), &figure(one.lag_operations())),
            one.lag_decrees(),
            one.lag().as_secs(),
            one.name()
        );
    }
}
