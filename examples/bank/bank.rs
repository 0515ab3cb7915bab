//! A replicated bank: its state, its node, its client and its test. `docs/embedding.md` explains it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use twostep_engine::{
    Application, CallError, Client, ClientFolder, Context, Freshness, Node, Replicated, decode,
    encode,
};

#[derive(Default, Serialize, Deserialize)]
struct Bank {
    balances: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
enum Operation {
    Deposit {
        to: String,
        amount: u32,
    },
    Transfer {
        from: String,
        to: String,
        amount: u32,
    },
}

impl Application for Bank {
    type Operation = Operation;
    /// The name of an account.
    type Question = String;
    /// The balance of the receiving account, or why nothing changed.
    type Reply = Result<u64, String>;

    fn execute(&mut self, _: &Context, operation: Operation) -> Self::Reply {
        let (to, amount) = match operation {
            Operation::Deposit { to, amount } => (to, amount),
            Operation::Transfer { from, to, amount } => {
                let balance = self.balances.get_mut(&from).ok_or("no such account")?;
                *balance = balance
                    .checked_sub(amount.into())
                    .ok_or("insufficient funds")?;
                (to, amount)
            }
        };
        let balance = self.balances.entry(to).or_default();
        *balance = balance.saturating_add(amount.into());
        Ok(*balance)
    }

    fn query(&self, account: String) -> Self::Reply {
        Ok(self.balances.get(&account).copied().unwrap_or(0))
    }
}

/// Runs one replica, with the flags, signals and metrics of `twostep node`.
fn run_node(flags: &[&str]) -> ExitCode {
    Node::main(flags, Replicated(Bank::default()))
}

async fn run_client(folder: &str, words: &[&str]) -> Result<()> {
    let mut options = ClientFolder::load(folder.as_ref())?.options()?;
    options.setup.tuning.deadline = Duration::from_secs(5);
    let client = Client::connect(options).await?;
    let reply = match *words {
        ["balance", account] => client.read(encode(&account), Freshness::Fresh).await?.reply,
        ["deposit", to, amount] => {
            let (to, amount) = (to.into(), amount.parse()?);
            call(&client, &Operation::Deposit { to, amount }).await?
        }
        ["transfer", from, to, amount] => {
            let (from, to, amount) = (from.into(), to.into(), amount.parse()?);
            call(&client, &Operation::Transfer { from, to, amount }).await?
        }
        _ => bail!("expected balance ACCOUNT, deposit TO AMOUNT, or transfer FROM TO AMOUNT"),
    };
    println!("{}", decode::<Bank>(&reply)?.map_err(anyhow::Error::msg)?);
    Ok(())
}

/// After a time-out the money may have moved. A new call could move it twice, so this repeats the old number.
async fn call(client: &Client, operation: &Operation) -> Result<Vec<u8>> {
    let session = client.session().await?;
    let mut outcome = session.call(encode(operation)).await;
    while let Err(CallError::Unknown { seq, .. }) = outcome {
        eprintln!("no answer yet; asking again");
        outcome = session.call_again(seq, encode(operation)).await;
    }
    Ok(outcome?.reply)
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match &words[..] {
        ["node", flags @ ..] => Ok(run_node(flags)),
        ["client", folder, words @ ..] => {
            let runtime = tokio::runtime::Builder::new_current_thread().build()?;
            runtime.block_on(run_client(folder, words))?;
            Ok(ExitCode::SUCCESS)
        }
        _ => bail!("usage: bank node --config NODE/config.toml, or bank client CLIENT COMMAND"),
    }
}

#[test]
fn all_replicas_of_the_bank_agree() -> Result<()> {
    let draw = |random: &mut twostep_sim::Random| {
        let (from, to) = (random.below(5).to_string(), random.below(5).to_string());
        let amount = *random.pick(&[1, 20, u32::MAX]);
        encode(&if random.chance(200) {
            Operation::Deposit { to, amount }
        } else {
            Operation::Transfer { from, to, amount }
        })
    };
    Ok(twostep_sim::simulate(
        0..10,
        Replicated::<Bank>::default,
        draw,
    )?)
}
