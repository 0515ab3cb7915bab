//! `twostep producers`: lists and deletes the named producers of one client.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use twostep_engine::__private::producers::{Names, ProducerState, is_valid_name};
use twostep_engine::{Client, Decree, ProducerError};

use crate::connection::Connection;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct ProducersArgs {
    #[command(subcommand)]
    what: Option<ProducersCommand>,
    /// Print one line of JSON per listed producer
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum ProducersCommand {
    /// List this client's producers, and how many operations each has appended. This is the default
    /// command
    List,
    /// Delete one of this client's producers, and fence its holder. Its operations stay in the order.
    /// If you use the name again, it starts from zero
    Delete {
        /// The producer's name
        #[arg(value_parser = name)]
        name: String,
    },
}

pub fn name(text: &str) -> Result<String, ProducerError> {
    is_valid_name(text)
        .then(|| text.to_owned())
        .ok_or(ProducerError::BadName)
}

pub fn run(args: &ProducersArgs) -> Result<ExitCode> {
    args.connection.with_pool(async |pool| {
        let (client, names) = (pool.client(), Names::of(pool));
        match &args.what {
            None | Some(ProducersCommand::List) if args.json => {
                print_json(client, &names.list().await?);
            }
            None | Some(ProducersCommand::List) => print_table(client, &names.list().await?),
            Some(ProducersCommand::Delete { name }) => delete(names, name).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn delete(names: Names<'_>, name: &str) -> Result<()> {
    if !names.delete(name).await? {
        let why = format!("the client has no producer {name:?}. `twostep producers` lists them");
        bail!(Failure(Status::Refused, why));
    }
    print_notice!("producer {name:?} is deleted");
    Ok(())
}

/// The fields are those of the gateway's list.
fn print_json(client: &Client, all: &[ProducerState]) {
    for one in all {
        let (generation, cursor) = (one.generation.to_string(), last_cursor(client, one));
        print_line!(
            "{}",
            json!({"name": one.name, "generation": generation, "next": one.next, "cursor": cursor})
        );
    }
}

fn print_table(client: &Client, all: &[ProducerState]) {
    if all.is_empty() {
        return print_notice!("the client has no named producers");
    }
    print_line!("{:>12}  {:<30}  NAME", "OPERATIONS", "CURSOR");
    for one in all {
        let cursor = last_cursor(client, one);
        let cursor = cursor.as_deref().unwrap_or("-");
        print_line!("{:>12}  {cursor:<30}  {}", one.next, one.name);
    }
}

fn last_cursor(client: &Client, one: &ProducerState) -> Option<String> {
    let last = one.last?;
    Some(client.cursor(Decree(last.decree), last.index).to_string())
}
