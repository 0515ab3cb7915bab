//! One client: its pipeline, its transaction, and the commands that change its connection.

use std::io;
use std::sync::Arc;

use constant_time_eq::constant_time_eq;
use tokio::net::TcpStream;
use twostep_engine::client::{PoolError, SessionPool};
use twostep_engine::store::key_value::transaction::{Action, Step};

use super::commands;
use super::introspection::{self, REDIS_VERSION, unknown_subcommand};
use super::plan::{Plan, Shape};
use super::resp::{Command, Parser, Reply, SYNTAX_ERROR, Version, word};
use super::scan::{self, Cursors};
use super::socket::Socket;
use super::store::{Store, TOO_LARGE, TRANSACTION_BYTES_MAX};

/// The most commands that wait together, in a pipeline or after MULTI.
const PLANS_MAX: usize = 4096;
/// These run after all earlier commands, and before all later ones.
const BARRIERS: [&str; 11] = [
    "multi", "exec", "discard", "watch", "hello", "auth", "client", "reset", "quit", "scan", "keys",
];

pub struct Shared {
    store: Store,
    cursors: Cursors,
    password: Option<Vec<u8>>,
}

impl Shared {
    pub fn new(sessions: Arc<SessionPool>, password: Option<Vec<u8>>) -> Shared {
        Shared {
            store: Store::new(sessions),
            cursors: Cursors::default(),
            password,
        }
    }
}

pub struct Connection {
    id: i64,
    shared: Arc<Shared>,
    socket: Socket,
    pipeline: Vec<Plan>,
    state: State,
}

/// What RESET forgets.
#[derive(Default)]
struct State {
    version: Version,
    name: Option<Vec<u8>>,
    has_authenticated: bool,
    transaction: Transaction,
}

#[derive(Default)]
struct Transaction {
    /// One for each watched key.
    guards: Vec<Plan>,
    /// The commands since MULTI.
    queued: Option<Vec<Plan>>,
    /// The bytes in the arguments of WATCH and of the queued commands.
    bytes: usize,
    is_aborted: bool,
}

impl Connection {
    pub fn new(id: i64, stream: TcpStream, shared: Arc<Shared>) -> Connection {
        Connection {
            id,
            shared,
            socket: Socket::new(stream),
            pipeline: Vec::new(),
            state: State::default(),
        }
    }

    pub async fn serve(mut self) -> io::Result<()> {
        let (mut parser, mut input, mut goes_on) = (Parser::default(), Vec::new(), true);
        while goes_on && self.socket.receive(&mut input).await? {
            let mut rest = &input[..];
            while goes_on
                && let Some(parsed) = parser
                    .next(&mut rest, self.check_authenticated().is_ok())
                    .transpose()
            {
                goes_on = match parsed {
                    Ok(command) => self.on_command(&command).await?,
                    Err(why) => {
                        self.pipeline
                            .push(Plan::fixed(Reply::error(format!("Protocol error: {why}"))));
                        false
                    }
                };
            }
            if rest.len() < input.len() {
                input = rest.to_vec();
            }
            self.flush().await?;
        }
        self.socket.send_down_to(0).await
    }

    /// Returns whether the connection goes on.
    async fn on_command(&mut self, command: &Command) -> io::Result<bool> {
        let (name, arguments) = (&*word(&command[0]), &command[1..]);
        if matches!(name, "post" | "host:") {
            // A web page can make a browser send this, with commands in the body.
            return Ok(false);
        }
        let plan = if let Err(error) = self.admit(name, arguments) {
            let transaction = &mut self.state.transaction;
            transaction.is_aborted |= transaction.queued.is_some();
            Plan::fixed(error)
        } else if BARRIERS.contains(&name) {
            self.flush().await?;
            // Idle connections do not pay for this large future.
            let (Ok(reply) | Err(reply)) = Box::pin(self.on_barrier(name, arguments)).await;
            Plan::fixed(reply)
        } else {
            self.plan(name, arguments)
        };
        self.pipeline.push(plan);
        // The reply of COMMAND is large, and that of EXEC may end the connection.
        if self.pipeline.len() == PLANS_MAX || matches!(name, "command" | "exec") {
            self.flush().await?;
        }
        Ok(name != "quit")
    }

    fn admit(&mut self, name: &str, arguments: &[Vec<u8>]) -> Result<(), Reply> {
        introspection::check(name, arguments)?;
        if !matches!(name, "auth" | "hello" | "quit" | "reset") {
            self.check_authenticated()?;
        }
        let Transaction {
            guards,
            queued,
            bytes,
            ..
        } = &mut self.state.transaction;
        match (name, queued) {
            ("hello" | "auth" | "client" | "command" | "scan" | "keys", Some(_)) => {
                Err(Reply::error("Command not allowed inside a transaction"))
            }
            ("exec" | "discard" | "reset" | "quit", _) => Ok(()),
            ("watch", queued) | (_, queued @ Some(_)) => {
                *bytes += arguments.iter().map(|one| one.len() + 1).sum::<usize>();
                let fits = *bytes <= TRANSACTION_BYTES_MAX
                    && guards.len() + queued.as_ref().map_or(0, Vec::len) < PLANS_MAX;
                self.state.transaction.is_aborted |= !fits;
                fits.then_some(()).ok_or_else(|| Reply::error(TOO_LARGE))
            }
            _ => Ok(()),
        }
    }

    fn plan(&mut self, name: &str, arguments: &[Vec<u8>]) -> Plan {
        let value_bytes_max = self.shared.store.limits.reply_bytes_max as usize - 1;
        let plan = commands::plan(name, arguments, value_bytes_max).unwrap_or_else(Plan::fixed);
        if let Some(queued) = &mut self.state.transaction.queued {
            queued.push(plan);
            return Plan::fixed(Reply::Status("QUEUED"));
        }
        if name == "unwatch" {
            self.state.transaction = Transaction::default();
        }
        plan
    }

    /// Executes the pipeline, and queues its replies.
    async fn flush(&mut self) -> io::Result<()> {
        let pipeline = std::mem::take(&mut self.pipeline);
        let mut done = 0;
        while done < pipeline.len() {
            let replies = self.shared.store.execute_some(&pipeline[done..]).await;
            done += replies.len();
            for reply in &replies {
                reply.write(self.state.version, &mut self.socket.unsent);
            }
            if replies.iter().any(is_unknown) {
                // That command could be executed after the next one.
                self.socket.send_down_to(0).await?;
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.socket.wait_for_room().await?;
        }
        Ok(())
    }

    async fn on_barrier(&mut self, name: &str, arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
        let (shared, transaction) = (&self.shared, &mut self.state.transaction);
        let is_open = transaction.queued.is_some();
        match (name, arguments) {
            ("multi", _) if is_open => return Err(Reply::error("MULTI calls can not be nested")),
            ("watch", _) if is_open => {
                return Err(Reply::error("WATCH inside MULTI is not allowed"));
            }
            ("exec" | "discard", _) if !is_open => {
                return Err(Reply::error(format!(
                    "{} without MULTI",
                    name.to_uppercase()
                )));
            }
            ("multi", _) => transaction.queued = Some(Vec::new()),
            ("watch", keys) => transaction.watch(&shared.store, keys).await?,
            ("exec", _) => return std::mem::take(transaction).execute(&shared.store).await,
            ("discard", _) => *transaction = Transaction::default(),
            ("scan", [cursor, options @ ..]) => {
                return shared.cursors.scan(&shared.store, cursor, options).await;
            }
            ("keys", [pattern]) => return scan::keys(&shared.store, pattern).await,
            ("hello", _) => return self.hello(arguments),
            ("auth", [_]) if shared.password.is_none() => {
                return Err(Reply::error(
                    "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            ("auth", [password]) => self.authenticate(b"default", password)?,
            ("auth", [user, password]) => self.authenticate(user, password)?,
            ("client", [subcommand, rest @ ..]) => return self.client(&word(subcommand), rest),
            ("reset", _) => {
                self.state = State::default();
                return Ok(Reply::Status("RESET"));
            }
            ("quit", _) => {}
            _ => return Err(Reply::error(SYNTAX_ERROR)),
        }
        Ok(Reply::OK)
    }

    fn client(&mut self, subcommand: &str, arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
        match (subcommand, arguments) {
            ("id", []) => Ok(Reply::Integer(self.id)),
            ("getname", []) => Ok(self.state.name.clone().map_or(Reply::Null, Reply::Bulk)),
            ("setname", [name]) => {
                self.state.name = Some(name.clone());
                Ok(Reply::OK)
            }
            ("setinfo", [_, _]) => Ok(Reply::OK),
            _ => Err(unknown_subcommand(subcommand)),
        }
    }

    fn hello(&mut self, mut arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
        let version = match arguments.split_off_first().map(Vec::as_slice) {
            None => self.state.version,
            Some(b"2") => Version::Resp2,
            Some(b"3") => Version::Resp3,
            Some(_) => {
                return Err(Reply::Error(
                    "NOPROTO unsupported protocol version".to_owned(),
                ));
            }
        };
        while let [option, values @ ..] = arguments {
            arguments = match (&*word(option), values) {
                ("auth", [user, password, rest @ ..]) => {
                    self.authenticate(user, password).map(|()| rest)?
                }
                ("setname", [_, rest @ ..]) => {
                    self.client("setname", &values[..1]).map(|_| rest)?
                }
                _ => return Err(Reply::error(SYNTAX_ERROR)),
            };
        }
        self.check_authenticated()?;
        self.state.version = version;
        Ok(Reply::Map(vec![
            ("server", Reply::bulk("twostep")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(version as i64)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    fn authenticate(&mut self, user: &[u8], password: &[u8]) -> Result<(), Reply> {
        let expected = self.shared.password.as_ref();
        if user != b"default"
            || expected.is_some_and(|expected| !constant_time_eq(expected, password))
        {
            return Err(Reply::Error(
                "WRONGPASS invalid username-password pair or user is disabled.".to_owned(),
            ));
        }
        self.state.has_authenticated = true;
        Ok(())
    }

    fn check_authenticated(&self) -> Result<(), Reply> {
        let may = self.state.has_authenticated || self.shared.password.is_none();
        may.then_some(())
            .ok_or_else(|| Reply::Error("NOAUTH Authentication required.".to_owned()))
    }
}

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_)) && *reply == Reply::error(PoolError::Unknown)
}

impl Transaction {
    async fn watch(&mut self, store: &Store, keys: &[Vec<u8>]) -> Result<(), Reply> {
        let steps = keys.iter().map(|key| Step::new(key, Action::Fingerprint));
        let fingerprints = store.strings(Plan::new(Shape::All, steps)).await;
        // The client may have sent EXEC already.
        self.is_aborted |= fingerprints.is_err();
        for (key, fingerprint) in keys.iter().zip(fingerprints?) {
            self.guards.push(Plan::new(
                Shape::First,
                [Step::new(key, Action::Guard(&fingerprint))],
            ));
        }
        Ok(())
    }

    async fn execute(self, store: &Store) -> Result<Reply, Reply> {
        if self.is_aborted {
            return Err(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        let (guards, mut plans) = (self.guards.len(), self.guards);
        plans.extend(self.queued.into_iter().flatten());
        let mut replies = store.execute_all(&plans).await?;
        let held = replies
            .iter()
            .take(guards)
            .filter(|reply| **reply == Reply::OK);
        Ok(if held.count() == guards {
            Reply::Array(replies.split_off(guards))
        } else {
            Reply::NullArray
        })
    }
}
