//! Checks a settled tail as if f of the backups lied (protocol.md section 17, "Lying backups").
//!
//! The settlement believes each backup, so true ones restore all that they have. The audit then stops the restore where a
//! lie could have forged an operation or displaced one.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rangemap::RangeSet;
use twostep_crypto::{PublicIdentity, Signed};
use twostep_protocol::__private::{Rule, by_keys};

use super::hearing::names;
use super::settlement::{Choices, Evidence, Pick, Settlement, Unconfirmed};
use super::source::Source;
use crate::configuration::{Admission, Configuration, Origin};
use crate::message::batch::{Authenticator, Batch, BundleClaim, BundleView};
use crate::node::setup::file::FileError;
use crate::platform;
use crate::protocol::ordering::learner::chain;
use crate::quorum::FaultModel;
use crate::types::{Party, Timestamp};

/// What the clients' signatures say of a batch, from the best case to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Signatures {
    Good,
    Missing,
    Bad,
}

struct Audit<'a, 'b> {
    evidence: &'a mut Evidence<'b>,
    choices: &'a Choices,
    /// Whether there are n − f backups, so that a correct one has each acknowledged decree.
    has_quorum: bool,
    /// The newest decree whose time a correct node has checked.
    confirmed: Option<(u64, Pick)>,
}

/// Shortens `tail` by votes that nobody can check, and notes which decrees rest on few backups.
///
/// # Errors
/// If a backup lies, or nobody can tell whether it does.
pub(super) fn audit(
    evidence: &mut Evidence<'_>,
    tail: &mut Settlement,
    choices: &Choices,
) -> Result<(), FileError> {
    let newest = evidence.newest_epoch();
    if newest.model().liars(newest.f()) == 0 {
        return Ok(());
    }
    compare_orders(evidence, tail)?;
    let has_quorum = evidence.has_quorum();
    let mut proved = evidence.proved().into_keys();
    let proved = proved.rfind(|it| *it <= tail.end.decree.0).unwrap_or(0);
    let mut audit = Audit {
        evidence,
        choices,
        has_quorum,
        confirmed: None,
    };
    let mut before = tail.start;
    for (place, pick) in tail.picks.clone().into_iter().enumerate() {
        let decree = before.decree.next();
        let folder = &audit.evidence.sources[pick.source].folder;
        let blame = |why: io::Error| FileError::whole(folder, why.to_string());
        if decree.0 <= proved {
            audit.confirmed = Some((decree.0, pick));
        } else if !audit
            .takes(decree.0, pick, &mut tail.unconfirmed)
            .map_err(blame)?
        {
            tail.untrusted += (tail.picks.len() - place) as u64;
            tail.picks.truncate(place);
            tail.end = before;
            tail.dispute = None;
            break;
        }
        let scope = audit.evidence.epoch(decree.0).scope();
        let chain = chain(&scope, before.chain, decree, pick.value);
        before = Origin { decree, chain };
    }
    Ok(())
}

/// Checks the decrees up to the snapshot that no backup links to its certificate, such as those of protocol version 2.
fn compare_orders(evidence: &mut Evidence<'_>, tail: &mut Settlement) -> Result<(), FileError> {
    let sources = evidence.sources;
    if sources.len() == 1 {
        return Ok(());
    }
    let proved = RangeSet::from_iter(sources.iter().filter_map(Source::proved_values));
    let before = 0..tail.start.decree.0 + 1;
    let held = RangeSet::from_iter(sources.iter().flat_map(|it| it.held.iter().cloned()));
    let unproved = RangeSet::from_iter(proved.gaps(&before));
    for decree in unproved.intersection(&held).flatten() {
        let mut first = None;
        let mut backups = Vec::new();
        for (place, source) in sources.iter().enumerate() {
            if !source.held.contains(&decree) {
                continue;
            }
            let blame = |why: String| FileError::whole(&source.folder, why);
            let batch = evidence.in_order(place, decree);
            let value = batch.map_err(|why| blame(why.to_string()))?.value();
            if *first.get_or_insert(value) != value {
                return Err(blame(format!(
                    "this backup differs from {} in decree {decree}, so one of their nodes was faulty; leave out the backup \
                     that you distrust",
                    names(&backups)
                )));
            }
            backups.push(source.folder.clone());
        }
        if backups.len() <= evidence.newest_epoch().f() {
            note_unconfirmed(&mut tail.unconfirmed, decree, backups, None);
        }
    }
    Ok(())
}

fn note_unconfirmed(
    all: &mut Vec<Unconfirmed>,
    decree: u64,
    backups: Vec<PathBuf>,
    doubt: Option<&'static str>,
) {
    match all.last_mut() {
        Some(last)
            if last.decrees.end == decree && last.backups == backups && last.doubt == doubt =>
        {
            last.decrees.end += 1;
        }
        _ => all.push(Unconfirmed {
            decrees: decree..decree + 1,
            backups,
            doubt,
        }),
    }
}

impl Audit<'_, '_> {
    /// Returns false if the order ends before this decree.
    fn takes(&mut self, decree: u64, pick: Pick, few: &mut Vec<Unconfirmed>) -> io::Result<bool> {
        let hearing = self.evidence.hear(decree)?;
        let epoch = self.evidence.epoch(decree).clone();
        let candidates = hearing.candidates();
        let backups = hearing.backups(pick.value);
        if self.has_quorum
            && !self.choices.disputed.contains_key(&decree)
            && let Some(rival) = candidates.iter().find(|it| **it != pick.value)
        {
            let one = names(&backups);
            let other = names(&hearing.backups(*rival));
            return Err(io::Error::other(format!(
                "the backups conflict in decree {decree}: {one} and {other} have different values, and either may have been \
                 acknowledged. Add the backup of another node, or leave out the one that you distrust"
            )));
        }
        if hearing.confirms(pick.value) {
            self.confirmed = Some((decree, pick));
            return Ok(true);
        }
        let batch = self.evidence.batch(decree, pick)?;
        let signatures = signatures(&batch, &epoch);
        let is_unsigned = signatures == Signatures::Missing && self.has_quorum;
        let is_trusted = self.choices.trusts_votes;
        if is_unsigned && pick.is_vote && candidates.is_empty() && !is_trusted {
            return Ok(false);
        }
        let doubt = if signatures == Signatures::Bad {
            Some(
                "a request has a wrong signature, from that node or from one that sent it the decree",
            )
        } else if is_unsigned {
            Some("a request has no signature that a restore could check")
        } else if self.has_quorum && batch.time() > self.latest_time(&epoch)? {
            Some("the time is later than this machine's clock")
        } else {
            None
        };
        if let Some(doubt) = doubt.filter(|_| !is_trusted) {
            let names = names(&backups);
            return Err(io::Error::other(format!(
                "decree {decree} rests on the word of {names}, and {doubt}. Restore without that backup, or add \
                 --trust-votes if you trust its node"
            )));
        }
        note_unconfirmed(few, decree, backups, doubt);
        Ok(true)
    }

    /// No correct acceptor has voted for a later time.
    fn latest_time(&mut self, epoch: &Configuration) -> io::Result<Timestamp> {
        let clock = platform::wall_clock().duration_since(SystemTime::UNIX_EPOCH);
        let mut latest = Timestamp(0) + clock.unwrap_or(Duration::ZERO);
        if let Some((decree, pick)) = self.confirmed {
            latest = latest.max(self.evidence.batch(decree, pick)?.time());
        }
        Ok(latest + Duration::from_micros(epoch.limits().clock_error_max_us) * 2)
    }
}

fn signatures(batch: &Batch, epoch: &Configuration) -> Signatures {
    let each = batch.bundles().map(|bundle| signature(&bundle, epoch));
    each.max().unwrap_or(Signatures::Good)
}

fn signature(bundle: &BundleView<'_>, epoch: &Configuration) -> Signatures {
    let has_marks = Rule::Members.holds_in(epoch.version());
    let bundle = if has_marks { by_keys(*bundle) } else { *bundle };
    let is_lean = epoch.model() == FaultModel::Lean;
    let (public, signature) = match bundle.authenticator {
        Authenticator::Identified {
            identity,
            signature,
            ..
        } => match PublicIdentity::from_bytes(identity) {
            Ok(public) if public.client_id() == bundle.client => (public, signature),
            _ => return Signatures::Bad,
        },
        _ if is_lean => return Signatures::Bad,
        Authenticator::Signature(signature) => match epoch.clients().get(bundle.client) {
            Some(entry) => (entry.public, signature),
            // Only the state knows the keys of a client that admins have added.
            None => return Signatures::Missing,
        },
        _ if epoch.admission() == Admission::Signed => return Signatures::Bad,
        Authenticator::None | Authenticator::Mac(_) => return Signatures::Missing,
    };
    let signed = Signed {
        signer: Party::Client(bundle.client),
        content: BundleClaim(bundle.digest(&epoch.scope())),
        signature,
    };
    match signed.check(&epoch.scope(), &public.sign) {
        Ok(()) => Signatures::Good,
        Err(_) => Signatures::Bad,
    }
}
