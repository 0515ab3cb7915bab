//! Byzantine nodes and clients in real processes: `twostep node --misbehave NAME`, a command to a
//! running node, and `twostep bench --misbehave NAME`.
//!
//! The node runs the same [`ByzantineReplica`] as in the simulator. Without a strategy it is
//! correct and costs nothing. Besides those of [`super::STRATEGIES`] there are strategies that need
//! a real clock:
//!
//! | strategy | what it does |
//! |---|---|
//! | `flooder:N` | sends N useless messages for each one of its replica: votes, gathers, far decrees, statuses, with bad signatures |
//! | `regency-flooder:N` | the same with a `NewRegency` of forged reports each time |
//! | `burner:P` | burns P percent of a core and sends nothing: the baseline for a flood |
//! | `censoring-leader` | as in the simulator, but it always ignores the first client that it meets |
//!
//! `A+B` plays two strategies. If both want to change the same message, the first one does.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use twostep_crypto::Signed;
use twostep_engine::client::ClientSetup;
use twostep_engine::client::host::OutgoingHook;
use twostep_engine::configuration::Roles;
use twostep_engine::machine::{Effects, Input, Machine, To};
use twostep_engine::message::{
    Message, NewRegency, ProofOfLeadership, RegencyVote, Report, ReportedVote, Status,
};
use twostep_engine::node::status::Misbehaviour;
use twostep_engine::node::{Hosted, NodeConfig, cpu_seconds};
use twostep_engine::protocol::{Replica, Setup};
use twostep_engine::types::{ClientId, NodeId, NodeSet, Party, Regency, Time};
use twostep_net::pool::Pool;

use super::clients::{CLIENT_STRATEGIES, ClientSendHook, client_by_name};
use super::collusion::Collusion;
use super::greedy::{GREEDY_CLIENTS, Greedy, greedy_by_name};
use super::replica::{ByzantineReplica, Context, LocalNode, Strategies};
use super::voting::invented_value;
use super::{SIMULATED, STRATEGIES, Strategy, any, proposal, proposer};
use crate::random::Random;

/// Memory for the bodies that strategies make up.
const POOL_BYTES: usize = 16 << 20;

/// A strategy that needs a real clock. A number may follow its name after a colon.
struct LiveEntry {
    name: &'static str,
    fits: fn(&Roles) -> bool,
    number_default: u64,
    number_max: u64,
    make: fn(u64) -> Box<dyn Strategy>,
}

const LIVE: [LiveEntry; 4] = [
    entry("flooder", any, 10, 1000, |times| Flood::boxed(times, false)),
    entry("regency-flooder", any, 10, 1000, |times| {
        Flood::boxed(times, true)
    }),
    entry("burner", any, 50, 100, |percent| {
        Box::new(Burner {
            percent,
            ..Burner::default()
        })
    }),
    entry("censoring-leader", proposer, 0, 0, |_| {
        Box::<Censor>::default()
    }),
];

const fn entry(
    name: &'static str,
    fits: fn(&Roles) -> bool,
    number_default: u64,
    number_max: u64,
    make: fn(u64) -> Box<dyn Strategy>,
) -> LiveEntry {
    LiveEntry {
        name,
        fits,
        number_default,
        number_max,
        make,
    }
}

/// The names of all strategies that a real node can play.
pub fn names() -> Vec<&'static str> {
    let playable = STRATEGIES.iter().map(|entry| entry.name);
    let mut names: Vec<&str> = playable
        .filter(|name| !SIMULATED.contains(name))
        .chain(LIVE.iter().map(|entry| entry.name))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Whether only leaders can play a part of this strategy.
pub fn is_for_leaders(strategy: &str) -> bool {
    strategy.split('+').any(|one| {
        let name = one.split(':').next().unwrap_or(one);
        let fits = |roles: &Roles| parse(name, roles).is_ok();
        fits(&Roles::ALL) && !fits(&Roles::ACCEPTOR) && !fits(&Roles::LEARNER)
    })
}

/// The strategies of this name for a node with these roles.
/// An error says which name or number is wrong and which ones there are.
pub fn parse(strategy: &str, roles: &Roles) -> Result<Strategies, String> {
    strategy
        .split('+')
        .map(|one| parse_one(one, roles))
        .collect()
}

fn parse_one(strategy: &str, roles: &Roles) -> Result<(&'static str, Box<dyn Strategy>), String> {
    let (name, number) = match strategy.split_once(':') {
        Some((name, number)) => (name, Some(number)),
        None => (strategy, None),
    };
    let check_roles = |fits: fn(&Roles) -> bool| {
        let misfit = || format!("strategy `{name}` is for nodes with another role than this one's");
        fits(roles).then_some(()).ok_or_else(misfit)
    };
    if let Some(entry) = LIVE.iter().find(|entry| entry.name == name) {
        let most = entry.number_max;
        let number = number.map_or(Some(entry.number_default), |text| text.parse().ok());
        let number = number.filter(|number| *number <= most).ok_or_else(|| {
            format!("`{strategy}`: expected a number from 0 to {most} after the colon")
        })?;
        check_roles(entry.fits)?;
        return Ok((entry.name, (entry.make)(number)));
    }
    let mut playable = STRATEGIES
        .iter()
        .filter(|entry| !SIMULATED.contains(&entry.name));
    let entry = playable
        .find(|entry| entry.name == strategy)
        .ok_or_else(|| {
            let names = names().join(", ");
            format!("there is no strategy `{strategy}`; there are {names}")
        })?;
    check_roles(entry.fits)?;
    Ok((entry.name, (entry.make)()))
}

/// Makes the hook of a Byzantine client for `bench --misbehave NAME`. `lies` counts its false
/// messages.
/// An error lists the strategies of clients if there is none of this name.
pub fn client_hook(
    strategy: &str,
    setup: &ClientSetup,
    lies: Arc<AtomicU64>,
) -> Result<Box<dyn OutgoingHook>, String> {
    let (configuration, identity) = (&setup.configuration, &setup.identity);
    if let Some(entry) = greedy_by_name(strategy) {
        return Ok(Box::new(Greedy::new(entry, configuration, identity, lies)));
    }
    if client_by_name(strategy).is_none() {
        let names = CLIENT_STRATEGIES.iter().map(|entry| entry.name);
        let greedy = GREEDY_CLIENTS.iter().map(|entry| entry.name);
        let names: Vec<&str> = names.chain(greedy).collect();
        let names = names.join(", ");
        return Err(format!(
            "there is no strategy `{strategy}` of clients; there are {names}"
        ));
    }
    Ok(Box::new(LyingClient {
        hook: ClientSendHook::new(strategy, 0, configuration, identity).alone(),
        pool: Pool::new(POOL_BYTES),
        lies,
    }))
}

/// A client with a strategy of [`super::clients`].
struct LyingClient {
    hook: ClientSendHook,
    pool: Pool,
    lies: Arc<AtomicU64>,
}

impl OutgoingHook for LyingClient {
    fn alter(
        &mut self,
        leader: NodeId,
        to: NodeSet,
        message: &Message<'_>,
        send: &mut dyn FnMut(NodeSet, &[u8]),
    ) {
        for message in self.hook.alter(to, message, leader, &self.pool) {
            send(message.to, &message.bytes);
        }
        self.lies.store(self.hook.lies().1.sent, Ordering::Relaxed);
    }
}

/// Wraps the replica of a real node, for
/// [`NodeBuilder::machine`](twostep_engine::node::NodeBuilder::machine).
pub fn hook(
    config: &NodeConfig,
    strategy: Option<&str>,
) -> impl FnOnce(Replica) -> Box<dyn Hosted> + use<> + 'static {
    let node = LocalNode::new(
        Arc::clone(&config.cluster.configuration),
        config.node,
        config.options.tuning().t0,
        Arc::clone(&config.identity),
        Pool::new(POOL_BYTES),
    );
    let strategy = strategy.map(str::to_owned);
    move |replica| {
        let mut liar = LiveLiar::around(replica, node);
        liar.misbehave(strategy.as_deref())
            .expect("the strategy was checked");
        Box::new(liar)
    }
}

/// The replica of a real node. It goes on lying in each later epoch.
struct LiveLiar {
    replica: ByzantineReplica,
    /// As the operator wrote it.
    strategy: Option<String>,
    earlier_lies: u64,
}

impl LiveLiar {
    fn around(replica: Replica, node: LocalNode) -> LiveLiar {
        let collusion = Arc::new(Mutex::new(Collusion::alone(node.me)));
        let random = Random::fork(u64::from(std::process::id()), "live");
        LiveLiar {
            replica: ByzantineReplica::around(replica, node, collusion, random),
            strategy: None,
            earlier_lies: 0,
        }
    }
}

impl Machine for LiveLiar {
    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        self.replica.step(now, input, fx);
    }

    fn deadline(&self) -> Option<Time> {
        self.replica.deadline()
    }
}

impl Hosted for LiveLiar {
    fn replica(&self) -> &Replica {
        self.replica.replica()
    }

    fn misbehave(&mut self, strategy: Option<&str>) -> Result<(), String> {
        self.replica.misbehave(strategy)?;
        self.strategy = strategy.map(str::to_owned);
        Ok(())
    }

    fn succeed(&mut self, replica: Replica, setup: &Setup) -> Box<dyn Hosted> {
        let node = LocalNode::new(
            Arc::clone(&setup.configuration),
            setup.me,
            setup.tuning.t0,
            Arc::clone(&setup.identity),
            Pool::new(POOL_BYTES),
        );
        let mut next = LiveLiar {
            strategy: self.strategy.take(),
            earlier_lies: self.misbehaviour().map_or(0, |so_far| so_far.lies),
            ..LiveLiar::around(replica, node)
        };
        // The strategy rests during an epoch in which the node lacks the role for it.
        let _ = next.replica.misbehave(next.strategy.as_deref());
        Box::new(next)
    }

    fn misbehaviour(&self) -> Option<Misbehaviour> {
        let mut misbehaviour = self.replica.misbehaviour()?;
        misbehaviour.lies += self.earlier_lies;
        Some(misbehaviour)
    }
}

impl Hosted for ByzantineReplica {
    fn replica(&self) -> &Replica {
        &self.inner
    }

    fn misbehave(&mut self, strategy: Option<&str>) -> Result<(), String> {
        let node = &self.node;
        let member = node.configuration.member(node.me);
        let roles = member.map(|member| member.roles).unwrap_or_default();
        let strategies = strategy
            .map(|strategy| parse(strategy, &roles))
            .transpose()?;
        self.play(strategies.unwrap_or_default());
        Ok(())
    }

    fn misbehaviour(&self) -> Option<Misbehaviour> {
        let names = self.plays();
        let collusion = self
            .collusion
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        Some(Misbehaviour {
            strategy: (!names.is_empty()).then(|| names.join("+")),
            lies: collusion.lies.values().map(|lies| lies.sent).sum(),
        })
    }
}

/// Ignores the requests of one client while it leads.
#[derive(Default)]
struct Censor(Option<ClientId>);

impl Strategy for Censor {
    fn on_receive(&mut self, _from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let client = match message {
            Message::Submit { bundle, .. } if ctx.node.leads() => ctx.node.client_of(bundle),
            _ => None,
        };
        let Some(client) = client else { return true };
        let censored = *self.0.get_or_insert(client) == client;
        if censored {
            ctx.withhold(To::Client(client));
        }
        !censored
    }
}

/// Sends many useless messages for each one that its replica sends.
#[derive(Default)]
struct Flood {
    times: u64,
    vouchers: bool,
    /// Messages to send at the next tick.
    owed: u64,
    /// Rises with each message, so that no two are equal.
    number: u64,
    /// A valid signature of this node over another content than those that it will stand under.
    signature: Option<Signed<RegencyVote>>,
}

/// Messages in one tick. The links' buffers are bounded as well.
const FLOOD_MAX: u64 = 512;

impl Flood {
    fn boxed(times: u64, vouchers: bool) -> Box<dyn Strategy> {
        Box::new(Flood {
            times,
            vouchers,
            ..Flood::default()
        })
    }

    /// A vote in the name of `signer`. The receiver must check the whole signature to refuse it.
    fn forged_vote(&self, signer: Party, regency: Regency) -> Option<Signed<RegencyVote>> {
        let mut vote = self.signature.clone()?;
        vote.signer = signer;
        vote.content = RegencyVote { regency };
        Some(vote)
    }

    fn forged_proof(&self, regency: Regency, ctx: &Context<'_>) -> Option<ProofOfLeadership> {
        let configuration = &ctx.node.configuration;
        let voters = configuration
            .proposers()
            .iter()
            .take(2 * configuration.f() + 1);
        let votes = voters.map(|node| self.forged_vote(Party::Node(*node), regency));
        Some(ProofOfLeadership {
            votes: votes.collect::<Option<_>>()?,
        })
    }

    /// A later regency that this node would lead.
    fn own_regency(&self, ctx: &Context<'_>) -> Regency {
        ctx.node
            .own_regency(ctx.node.round() + 1 + self.number % 1000)
    }

    fn forged_voucher(&self, ctx: &mut Context<'_>) -> Option<NewRegency> {
        let regency = self.own_regency(ctx);
        let vote = ReportedVote {
            decree: ctx.node.low.next(),
            psn: Regency(0),
            value: invented_value(ctx),
            seal: None,
        };
        let content = Report {
            regency,
            low: None,
            plan: None,
            votes: vec![vote],
        };
        let signature = self.signature.as_ref()?.signature;
        let configuration = &ctx.node.configuration;
        let signers = configuration
            .acceptors()
            .iter()
            .take(configuration.quorums().report);
        let reports = signers.map(|node| Signed {
            signer: Party::Node(node),
            content: content.clone(),
            signature,
        });
        Some(NewRegency {
            regency,
            proof: self.forged_proof(regency, ctx)?,
            voucher: reports.collect(),
            verdicts: Vec::new(),
        })
    }

    fn next(&mut self, ctx: &mut Context<'_>) -> Option<Message<'static>> {
        self.number += 1;
        if self.vouchers {
            return Some(Message::NewRegency(Box::new(self.forged_voucher(ctx)?)));
        }
        let far = ctx.node.low.plus(1 << (10 + self.number % 50));
        let regency = Regency(ctx.node.regency.0.saturating_add(self.number));
        Some(match self.number % 6 {
            0 => Message::RegencyVote(self.forged_vote(Party::Node(ctx.node.me), regency)?),
            // Valid votes for ever higher regencies: a receiver cannot drop them as repeated.
            1 if self.number % 16 == 1 => {
                Message::RegencyVote(ctx.node.sign(RegencyVote { regency }))
            }
            1 | 2 => {
                let regency = self.own_regency(ctx);
                let proof = self.forged_proof(regency, ctx)?;
                Message::Gather { regency, proof }
            }
            3 => Message::Accepted {
                regency: ctx.node.regency,
                decree: far,
                value: invented_value(ctx),
            },
            4 => proposal(ctx.node.regency, far, &ctx.node.noop()),
            _ => Message::Status(Status {
                learned: far,
                ..Status::default()
            }),
        })
    }
}

impl Strategy for Flood {
    fn on_send(&mut self, _to: To, _message: &Message<'_>, _ctx: &mut Context<'_>) -> bool {
        self.owed = (self.owed + self.times).min(FLOOD_MAX);
        false
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        self.signature.get_or_insert_with(|| {
            let regency = Regency(u64::MAX);
            ctx.node.sign(RegencyVote { regency })
        });
        for _ in 0..std::mem::take(&mut self.owed) {
            let Some(message) = self.next(ctx) else {
                return;
            };
            ctx.lie_to_all(&message);
        }
    }
}

#[derive(Default)]
struct Burner {
    percent: u64,
    since: Option<Time>,
    burnt_s: f64,
    next: Time,
}

/// How often a burner burns, and the longest at a time.
const BURN_EVERY: Duration = Duration::from_millis(2);
const BURN_S_MAX: f64 = 0.002;

impl Strategy for Burner {
    fn tick(&mut self, ctx: &mut Context<'_>) {
        let since = *self.since.get_or_insert(ctx.now);
        self.next = ctx.now + BURN_EVERY;
        #[expect(
            clippy::cast_precision_loss,
            reason = "a share of a core is rounded anyway"
        )]
        let share = self.percent as f64 / 100.0;
        let due_s = ctx.now.since(since).as_secs_f64() * share - self.burnt_s;
        if due_s <= 0.0 {
            return;
        }
        let begun = cpu_seconds();
        let mut spent = 0.0;
        while spent < due_s.min(BURN_S_MAX) {
            std::hint::spin_loop();
            spent = cpu_seconds() - begun;
        }
        self.burnt_s += spent;
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strategies_have_names_and_wrong_names_are_refused() {
        let acceptor = Roles::ACCEPTOR;
        for name in names() {
            let played = parse(name, &Roles::ALL).unwrap();
            assert_eq!(played[0].0, name);
        }
        assert_eq!(parse("flooder:3+silent", &acceptor).unwrap().len(), 2);
        for (wrong, expected) in [
            ("liar", "there is no strategy `liar`; there are "),
            ("silent:3", "there is no strategy `silent:3`"),
            ("burner:101", "expected a number from 0 to 100"),
            ("flooder:x", "expected a number from 0 to 1000"),
            ("equivocating-leader", "is for nodes with another role"),
            ("silent+censoring-leader", "is for nodes with another role"),
        ] {
            let error = parse(wrong, &acceptor).err().expect(wrong);
            assert!(error.contains(expected), "{error}");
        }
    }
}
