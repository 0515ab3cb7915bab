//! What a wallet hears, given the learners' verdicts on its transaction.
//!
//! One holder may bring a transaction into a block. So a refusal needs the word of each learner that got it.

use tendermint_proto::v0_38::abci::ExecTxResult;
use twostep_engine::__private::EqualAnswers;
use twostep_engine::NodeId;

use super::learners::decode;
use super::request::RpcError;
use crate::abci::direct::{READ_ONLY, Verdict};
use crate::abci::mempool::DUPLICATE;

type Answer = Result<ExecTxResult, RpcError>;

pub struct Verdicts {
    all: EqualAnswers<Verdict>,
    quorum: usize,
}

impl Verdicts {
    pub fn new(quorum: usize) -> Verdicts {
        Verdicts {
            all: EqualAnswers::default(),
            quorum,
        }
    }

    pub fn add(&mut self, node: NodeId, verdict: Verdict) {
        self.all.add(node, verdict);
    }

    /// The answer, if the `unanswered` learners cannot change it.
    ///
    /// An acceptance outranks a refusal. A learner that was too busy for one transaction refuses the next
    /// ones of its signer, and the others execute them all the same.
    pub fn early_answer(&self, unanswered: usize) -> Option<Answer> {
        let Verdicts { all, quorum } = self;
        if let Some((verdict, _)) = all.agreed(*quorum, |one| accepts(one).then_some(one)) {
            Some(result(verdict))
        } else if all.senders(accepts).len() + unanswered >= *quorum {
            (unanswered == 0).then(|| Ok(ExecTxResult::default()))
        } else {
            (all.senders(is_duplicate).len() >= *quorum).then(|| Err(RpcError::internal(DUPLICATE)))
        }
    }

    /// The `silent` learners may have got the transaction. `refusal` is why f+1 learners gave no verdict.
    pub fn last_answer(&self, silent: usize, refusal: Option<&str>) -> Answer {
        if let Some(answer) = self.early_answer(0) {
            return answer;
        }
        let holders = self.all.senders(|one| accepts(one) || is_duplicate(one));
        let is_never = holders.is_empty() && silent == 0;
        let why = match self.agreed_refusal() {
            Some(answer) if is_never => return answer,
            Some(Ok(ExecTxResult { code, log, .. })) => {
                format!("CheckTx gives code {code} ({log}), but not all learners confirm that")
            }
            Some(Err(error)) => format!("{}, but not all learners confirm that", error.text()),
            None => refusal
                .unwrap_or(
                    "too few nodes are reachable, or the applications give no answer to CheckTx in time, or no f+1 equal ones",
                )
                .to_owned(),
        };
        let fate = match refusal {
            _ if !is_never => {
                "The transaction may still be executed; check `twostep status --dir NODE-DIR`"
            }
            Some(READ_ONLY) => "Send the transaction to another gateway",
            _ => {
                "The transaction was not sent; check `twostep status --dir NODE-DIR`, and send it \
                 again"
            }
        };
        Err(RpcError::Internal(format!("{why}. {fate}")))
    }

    fn agreed_refusal(&self) -> Option<Answer> {
        if let Some((verdict, _)) = self.all.agreed(self.quorum, Some) {
            return Some(result(verdict));
        }
        // Logs and gas may depend on the moment.
        let code_of = |one: &Verdict| result(one).ok().map(|one| (one.code, one.codespace));
        let ((code, codespace), _) = self.all.agreed(self.quorum, code_of)?;
        Some(Ok(ExecTxResult {
            code,
            codespace,
            ..ExecTxResult::default()
        }))
    }
}

fn accepts(verdict: &Verdict) -> bool {
    result(verdict).is_ok_and(|checked| checked.code == 0)
}

fn is_duplicate(verdict: &Verdict) -> bool {
    verdict.as_ref().is_err_and(|why| why == DUPLICATE)
}

fn result(verdict: &Verdict) -> Answer {
    decode(verdict.as_ref().map_err(RpcError::internal)?)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// A letter for each verdict: yes, no, duplicate, full.
    fn verdicts(letters: &str) -> Verdicts {
        let checked = |code| {
            Ok(ExecTxResult {
                code,
                ..ExecTxResult::default()
            }
            .encode_to_vec()
            .into())
        };
        let mut all = Verdicts::new(2);
        for (node, letter) in (0..).map(NodeId).zip(letters.chars()) {
            let verdict = match letter {
                'y' => checked(0),
                'n' => checked(32),
                'd' => Err(DUPLICATE.to_owned()),
                _ => Err("mempool is full".to_owned()),
            };
            all.add(node, verdict);
        }
        all
    }

    #[test]
    fn learners_that_missed_a_transaction_do_not_outrun_those_that_accept_the_next() {
        let code = |letters: &str| {
            Some(
                verdicts(letters)
                    .early_answer(4 - letters.len())?
                    .unwrap()
                    .code,
            )
        };
        assert_eq!(["nn", "nny", "nnn"].map(code), [None; 3]);
        assert_eq!(["nnyy", "yy"].map(code), [Some(0); 2]);
    }

    #[test]
    fn a_wallet_hears_no_only_if_no_learner_can_hold_the_transaction() {
        let told = |letters, silent| match verdicts(letters).last_answer(silent, None) {
            Ok(checked) => checked.code.to_string(),
            Err(error) => error.text().to_string(),
        };
        assert_eq!(
            [told("nnnn", 0), told("nnn", 0), told("ddy", 1)],
            ["32", "32", DUPLICATE]
        );
        assert_eq!(told("ffff", 0), "mempool is full");
        assert!(told("", 0).contains("was not sent"));
        for (letters, silent) in [
            ("nnny", 0),
            ("nnnd", 0),
            ("fffy", 0),
            ("nnn", 1),
            ("y", 0),
            ("", 1),
        ] {
            assert!(
                told(letters, silent).contains("may still be executed"),
                "{letters}"
            );
        }
    }
}
