//! Clients in a world: the messages that they receive, and what the world does with their actions.

use twostep_engine::message::wire;
use twostep_engine::types::Time;
use twostep_net::pool::Body;

use super::queue::ScheduledEvent;
use super::{Observation, Observed, World};
use crate::byzantine::clients::ClientMessage;
use crate::checkers::{Finding, Property, found};
use crate::client::ClientAction;
use crate::describe;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::scenario::OPERATIONS_MIN;
use crate::trace::TraceEvent;

impl World<'_> {
    /// Starts or stops the workload of all clients.
    pub fn set_clients_busy(&mut self, busy: bool) {
        if !busy {
            self.drop_unsent_retention_calls();
        }
        for client in 0..self.scenario.clients.count {
            self.clients[client].busy = busy;
            self.schedule_turn(client, self.now);
        }
    }

    /// Lets a client make this many calls as soon as it can.
    pub fn ask(&mut self, client: usize, calls: u64) {
        self.clients[client].asked += calls;
        self.schedule_turn(client, self.now);
    }

    pub(super) fn schedule_turn(&mut self, client: usize, at: Time) {
        if self.turns_at[client].is_none_or(|turn_at| at < turn_at) {
            self.turns_at[client] = Some(at);
            self.queue.push(at, ScheduledEvent::ClientTurn(client));
        }
    }

    pub(super) fn arrive_at_client(
        &mut self,
        from: End,
        client: usize,
        bytes: &Body,
    ) -> Result<(), Finding> {
        let End::Node(node) = from else {
            unreachable!("clients have links to nodes only");
        };
        self.trace
            .event_of(TraceEvent::Arrived, 1 << 32 | client as u64, bytes);
        let pool = self.pool.clone();
        let Some(message) = self.decode(from, End::Client(client), bytes, &pool)? else {
            return Ok(());
        };
        if self.byzantine.contains(node) {
            self.factory.arrived(node, bytes);
        }
        self.trace
            .line(|| format!("{from} → c{client}: {}", describe::message(&message)));
        self.clients[client].on_message(self.now, node, &message);
        self.apply_actions(client)
    }

    pub(super) fn client_turn(&mut self, client: usize) -> Result<(), Finding> {
        // An earlier turn replaces a later one, which is then void.
        let is_due = self.turns_at[client]
            .take_if(|at| *at == self.now)
            .is_some();
        if !is_due || self.clients[client].gone {
            return Ok(());
        }
        self.trace
            .event_of(TraceEvent::ClientTurn, client as u64, &[]);
        let nodes = self.epochs.members.iter();
        let up = nodes.filter(|node| self.nodes[*node].is_up);
        // The bounds on progress after the faults assume clients that keep retrying.
        if self.committed >= OPERATIONS_MIN * 2 / 3 {
            self.clients[client].become_patient(self.now);
        }
        self.clients[client].turn(self.now, up.collect());
        self.apply_actions(client)
    }

    /// Applies what a client did, and schedules its next turn.
    fn apply_actions(&mut self, client: usize) -> Result<(), Finding> {
        let mut actions = std::mem::take(&mut self.actions);
        self.clients[client].take_actions(&mut actions);
        for action in actions.drain(..) {
            self.apply_action(client, action)?;
        }
        self.actions = actions;
        self.release_producer_bundles(client);
        if let Some(deadline) = self.clients[client].deadline(self.now) {
            let earliest = Time(self.now.0 + self.scenario.turn_ns);
            self.schedule_turn(client, deadline.max(earliest));
        }
        Ok(())
    }

    pub(super) fn apply_action(
        &mut self,
        client: usize,
        action: ClientAction,
    ) -> Result<(), Finding> {
        match action {
            ClientAction::Send(ClientMessage { to, bytes, bundle }) => {
                if let Some(bundle) = &bundle {
                    self.order.submitted(&bundle.view());
                    self.note_maker(client, bundle);
                    self.charge_client(client, bundle);
                    if self.holds_back(client, bundle, &bytes)
                        || self.holds_back_producer(client, bundle, &bytes)
                    {
                        self.clients[client].die_and_return(self.now);
                        return Ok(());
                    }
                }
                self.trace.line(|| {
                    let what = match &bundle {
                        Some(bundle) => format!("Submit {}", bundle.view().count),
                        None => {
                            let message = wire::decode(&bytes, &self.pool, &self.bounds);
                            message.map_or_else(
                                |error| error.to_string(),
                                |one| describe::message(&one),
                            )
                        }
                    };
                    format!("c{client} sends to {}: {what}", describe::nodes(to))
                });
                for node in to.iter() {
                    self.send(
                        End::Client(client),
                        End::Node(node),
                        &bytes,
                        ClientPart::All,
                    );
                }
            }
            // A Byzantine client may get any reply to its own calls.
            ClientAction::Incremented { .. } | ClientAction::WrongReply(_)
                if self.clients[client].is_byzantine() => {}
            ClientAction::Incremented {
                decree,
                counter,
                value,
            } => {
                let id = self.clients[client].id();
                self.history.replied(id, decree, counter, value)?;
            }
            ClientAction::Committed { decree, called } => {
                self.check_least_time(client, decree, called)?;
                self.committed += 1;
                self.answered = self.answered.max(decree);
                self.trace
                    .line(|| format!("c{client} knows that d{decree} did its call"));
                if self.keeps_observed {
                    let what = Observation::Committed {
                        client,
                        decree,
                        called,
                    };
                    self.observed.push(Observed { at: self.now, what });
                }
            }
            // Tentative replies can prove a decree to a client before any correct learner has it.
            ClientAction::Read(decree)
                if decree > self.decrees().max(self.learned).max(self.answered) =>
            {
                let what = format!("c{client} believes in decree {decree}, which nobody has");
                return found(Property::Validity, what);
            }
            ClientAction::Read(_) => {}
            ClientAction::WrongReply(what) => {
                return found(Property::ExactlyOnce, format!("c{client}: {what}"));
            }
        }
        Ok(())
    }
}
