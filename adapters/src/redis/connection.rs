//! One client: what it may hold, and the commands that change its connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;
use twostep_engine::__private::{Admission, Secrets};
use twostep_engine::client::SessionPool;

use super::introspection::{self, REDIS_VERSION, unknown_subcommand};
use super::optimistic::Optimist;
use super::pipeline::Pipeline;
use super::reply::{Reply, SYNTAX_ERROR, Version};
use super::resp::{Command, Parser, word};
use super::scan::{self, Cursors};
use super::scripts::Scripts;
use super::socket::Socket;
use super::store::{Store, is_unknown};
use super::transaction::Transaction;
use super::work::Work;
use crate::budget::{Account, USED_UP};
use crate::peer::OpenPeer;

const CONNECTIONS_MAX: usize = 16_384;
/// While connections are scarce, a client has about this long to send the password.
const STRANGER_PATIENCE: Duration = Duration::from_secs(2);
/// While memory is short, a client has about this long to send the rest of a command.
const PATIENCE: Duration = Duration::from_secs(30);
const NAME_BYTES_MAX: usize = 1024;
/// These run after all earlier commands, and before all later ones.
const BARRIERS: [&str; 13] = [
    "multi", "exec", "discard", "watch", "hello", "auth", "client", "reset", "quit", "scan",
    "keys", "flushdb", "flushall",
];

pub struct Shared {
    optimist: Arc<Optimist>,
    scripts: Scripts,
    cursors: Cursors,
    passwords: Option<Secrets>,
    pub connections: Arc<Semaphore>,
}

impl Shared {
    pub fn new(sessions: Arc<SessionPool>, passwords: Option<Secrets>) -> Shared {
        Shared {
            optimist: Arc::new(Optimist::new(Store::new(sessions))),
            scripts: Scripts::default(),
            cursors: Cursors::default(),
            passwords,
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }
}

pub struct Connection {
    id: i64,
    shared: Arc<Shared>,
    socket: Socket,
    pipeline: Pipeline,
    /// The bytes of commands that are not in the pipeline yet.
    unparsed: usize,
    account: Account,
    state: State,
}

/// What RESET forgets.
#[derive(Default)]
struct State {
    version: Version,
    name: Option<Vec<u8>>,
    admission: Option<Admission>,
    transaction: Transaction,
}

impl Connection {
    pub fn new(id: i64, peer: OpenPeer, shared: Arc<Shared>) -> Connection {
        Connection {
            id,
            shared,
            account: Account::of(&peer.0),
            socket: Socket::new(peer),
            pipeline: Pipeline::default(),
            unparsed: 0,
            state: State::default(),
        }
    }

    pub async fn serve(mut self) -> io::Result<()> {
        let (mut parser, mut input, mut goes_on) = (Parser::default(), Vec::new(), true);
        while goes_on && self.receive(&mut input).await? {
            let mut rest = &input[..];
            while goes_on && let Some(parsed) = parser.next(&mut rest, self.is_known()).transpose()
            {
                goes_on = match parsed {
                    Ok(command) => self.on_command(command).await?,
                    Err(why) => self.end_with(Reply::error(format!("Protocol error: {why}"))),
                };
            }
            if rest.len() < input.len() {
                input = rest.to_vec();
            }
            self.flush().await?;
            // A whole command is copied once more.
            self.unparsed = 2 * (input.len() + parser.held());
            if goes_on && !self.hold() {
                goes_on = self.end_with(Reply::coded("OOM", USED_UP));
            }
        }
        drop((parser, input));
        self.unparsed = 0;
        self.flush().await?;
        self.socket.send_down_to(0).await?;
        drop(self.account);
        self.socket.close().await
    }

    fn end_with(&mut self, error: Reply) -> bool {
        self.pipeline.push(Work::fixed(error));
        false
    }

    /// False at the end.
    async fn receive(&mut self, input: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            let patience = match self.is_known() {
                false => STRANGER_PATIENCE,
                true if self.unparsed == 0 && self.socket.unsent.is_empty() => {
                    return self.socket.receive(input).await;
                }
                true => PATIENCE,
            };
            if let Ok(received) = timeout(patience, self.socket.receive(input)).await {
                return received;
            }
            if self.is_known() {
                self.socket.send_down_to(0).await?;
                // A stalled command is in the way of others only while memory is short.
                if !self.hold() || !Account::default().hold_within_half(self.unparsed) {
                    return Ok(self.end_with(Reply::coded("OOM", USED_UP)));
                }
            } else if self.shared.connections.available_permits() < CONNECTIONS_MAX / 4 {
                return Ok(false);
            }
        }
    }

    fn held(&self) -> usize {
        self.unparsed + self.pipeline.bytes + self.socket.unsent.capacity()
    }

    /// Whether the budget has room for all that it holds.
    fn hold(&mut self) -> bool {
        match self.is_known() {
            true => self.account.hold(self.held()),
            false => self.account.hold_as_stranger(self.held()),
        }
    }

    /// Whether it has room to collect more.
    fn may_collect(&mut self) -> bool {
        self.is_known() && self.account.hold_within_half(self.held())
    }

    /// Returns whether the connection goes on.
    async fn on_command(&mut self, command: Command) -> io::Result<bool> {
        let name = &*word(&command[0]);
        if matches!(name, "post" | "host:") {
            // A web page can make a browser send this, with commands in the body.
            return Ok(false);
        }
        let withdrawn = self.state.admission.take_if(|it| it.is_withdrawn());
        if withdrawn.is_some() && !matches!(name, "auth" | "hello") {
            // A pool sends its new password only on a new connection.
            let why = "this password was withdrawn; reconnect with a current one";
            return Ok(self.end_with(Reply::coded("NOAUTH", why)));
        }
        let work = if let Err(error) = self.admit(name, &command) {
            if self.state.transaction.is_open() {
                self.state.transaction.abort();
            }
            Work::fixed(error)
        } else if BARRIERS.contains(&name) {
            self.flush().await?;
            // Idle connections do not pay for this large future.
            let (Ok(reply) | Err(reply)) = Box::pin(self.on_barrier(name, &command[1..])).await;
            Work::fixed(reply)
        } else {
            self.work(name, &command[1..])
        };
        drop(command);
        self.pipeline.push(work);
        // The reply of EXEC may end the connection.
        if self.pipeline.is_full() || name == "exec" || !self.may_collect() {
            self.flush().await?;
        }
        Ok(name != "quit")
    }

    fn admit(&mut self, name: &str, command: &Command) -> Result<(), Reply> {
        introspection::check(name, command)?;
        if !matches!(name, "auth" | "hello" | "quit" | "reset") {
            self.check_authenticated()?;
            self.shared.optimist.store.check_listed()?;
        }
        let is_barred = matches!(
            name,
            "hello" | "auth" | "client" | "command" | "scan" | "keys" | "flushdb" | "flushall"
        );
        if is_barred && self.state.transaction.is_open() {
            return Err(Reply::error("Command not allowed inside a transaction"));
        }
        Ok(())
    }

    fn work(&mut self, name: &str, arguments: &[Vec<u8>]) -> Work {
        let work = match arguments {
            [first, rest @ ..] if name == "script" || name.starts_with("eval") => self
                .shared
                .scripts
                .work(name, first, rest)
                .unwrap_or_else(Work::fixed),
            _ => Work::new(name, arguments, self.shared.optimist.store.rules()),
        };
        if self.state.transaction.is_open() {
            let (Ok(reply) | Err(reply)) = self.state.transaction.queue(work);
            return Work::fixed(reply);
        }
        if name == "unwatch" {
            self.state.transaction = Transaction::default();
        }
        work
    }

    /// Executes the pipeline, and queues its replies.
    async fn flush(&mut self) -> io::Result<()> {
        while !self.pipeline.is_empty() {
            let mut is_unsure = false;
            for mut reply in self.pipeline.execute_some(&self.shared.optimist).await {
                if is_unknown(&reply) {
                    is_unsure = true;
                    reply = self.shared.optimist.store.unknown_with_cause();
                }
                let (version, bytes) = (self.state.version, reply.bytes());
                self.socket
                    .unsent
                    .push(bytes, |out| reply.write(version, out));
            }
            if is_unsure {
                // That command could be executed after the next one.
                self.socket.send_down_to(0).await?;
                return Err(io::ErrorKind::TimedOut.into());
            }
            let unsent_max = if self.may_collect() {
                Socket::UNSENT_BYTES_MAX
            } else {
                0
            };
            if self.socket.unsent.len() > unsent_max {
                self.socket.try_send()?;
                if !self.socket.unsent.is_empty() && !self.hold() {
                    return Err(io::Error::other(USED_UP));
                }
                self.socket.send_down_to(unsent_max).await?;
            }
        }
        Ok(())
    }

    async fn on_barrier(&mut self, name: &str, arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
        let (shared, transaction) = (&self.shared, &mut self.state.transaction);
        let (store, is_open) = (&shared.optimist.store, transaction.is_open());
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
            ("multi", _) => transaction.open(),
            ("watch", keys) => transaction.watch(store, keys).await?,
            ("exec", _) => return std::mem::take(transaction).execute(&shared.optimist).await,
            ("discard", _) => *transaction = Transaction::default(),
            ("scan", [cursor, options @ ..]) => {
                return shared.cursors.scan(store, cursor, options).await;
            }
            ("keys", [pattern]) => return scan::keys(store, pattern).await,
            ("flushdb" | "flushall", []) => scan::remove_all(store).await?,
            ("flushdb" | "flushall", [how]) if matches!(&*word(how), "sync" | "async") => {
                scan::remove_all(store).await?;
            }
            ("hello", _) => return self.hello(arguments),
            ("auth", [_]) if shared.passwords.is_none() => {
                return Err(Reply::error(
                    "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            ("auth", [password]) => self.authenticate(b"default", password)?,
            ("auth", [user, password]) => self.authenticate(user, password)?,
            ("client", [subcommand, rest @ ..]) => return self.client(&word(subcommand), rest),
            ("reset", _) => {
                self.state = State::default();
                return Ok(Reply::status("RESET"));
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
            ("setname", [name])
                if name.len() > NAME_BYTES_MAX || !name.iter().all(u8::is_ascii_graphic) =>
            {
                Err(Reply::error(
                    "Client names cannot contain spaces, newlines or special characters.",
                ))
            }
            ("setname", [name]) => {
                self.state.name = Some(name.clone()).filter(|name| !name.is_empty());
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
        let fields = [
            ("server", Reply::bulk("twostep")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(version as i64)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(
            fields
                .map(|(name, value)| [Reply::bulk(name), value])
                .into(),
        ))
    }

    fn authenticate(&mut self, user: &[u8], password: &[u8]) -> Result<(), Reply> {
        let passwords = self.shared.passwords.as_ref();
        let admission = passwords.and_then(|all| all.admit(password));
        if user != b"default" || passwords.is_some() && admission.is_none() {
            return Err(Reply::Error(
                "WRONGPASS invalid username-password pair or user is disabled.".to_owned(),
            ));
        }
        self.state.admission = admission;
        Ok(())
    }

    fn is_known(&self) -> bool {
        self.state.admission.is_some() || self.shared.passwords.is_none()
    }

    fn check_authenticated(&self) -> Result<(), Reply> {
        let refusal = || Reply::coded("NOAUTH", "Authentication required.");
        self.is_known().then_some(()).ok_or_else(refusal)
    }
}
