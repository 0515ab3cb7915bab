//! Encodes vouchers, and in mode `lean` what referees say of them.

use twostep_crypto::{Context, Party, Scope, Signable, Signed};

use super::bounds::Bounds;
use super::proofs::{read_proof, read_signed_report, write_proof, write_signed_report};
use super::tags::{DISPUTE, VERDICT};
use crate::message::reader::{Reader, count, length, read_ascending};
use crate::message::{Message, NewRegency, Report, Verdict, WireError};
use crate::types::{Decree, Digest, Regency, Value};

const WHAT: &str = "a verdict";
const GENUINE_BYTES: usize = 8 + 32;
const VERDICT_BYTES_MIN: usize = 2 + 32 + 4 + 64;

/// The digest by which a [`Verdict`] names its voucher.
pub fn voucher_digest(scope: &Scope, voucher: &[Signed<Report>]) -> Digest {
    let mut bytes = Vec::new();
    write_voucher(voucher, &mut bytes);
    scope.digest(Context::Voucher, &bytes)
}

impl Signable for Verdict {
    const CONTEXT: Context = Context::Verdict;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.voucher.0);
        out.extend_from_slice(&length(self.genuine.len()).to_le_bytes());
        for (decree, value) in &self.genuine {
            out.extend_from_slice(&decree.0.to_le_bytes());
            out.extend_from_slice(&value.0.0);
        }
    }
}

pub(super) fn write_new_regency(new: &NewRegency, out: &mut Vec<u8>) {
    out.extend_from_slice(&new.regency.0.to_le_bytes());
    write_proof(&new.proof, out);
    write_voucher(&new.voucher, out);
    if !new.verdicts.is_empty() {
        write_verdicts(&new.verdicts, out);
    }
}

fn write_voucher(voucher: &[Signed<Report>], out: &mut Vec<u8>) {
    out.extend_from_slice(&count(voucher.len()).to_le_bytes());
    for report in voucher {
        write_signed_report(report, out);
    }
}

fn read_voucher(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Vec<Signed<Report>>, WireError> {
    const WHAT: &str = "the reports of a voucher";
    // A report without low and votes.
    const REPORT_BYTES_MIN: usize = 2 + 8 + 1 + 4 + 64;
    let count = reader.count_u16(WHAT, bounds.acceptors)?;
    let read = |reader: &mut Reader<'_>| read_signed_report(reader, bounds);
    let key = |report: &Signed<Report>| report.signer;
    read_ascending(reader, count, REPORT_BYTES_MIN, WHAT, read, key)
}

/// `judged`: with verdicts.
pub(super) fn read_new_regency(
    reader: &mut Reader<'_>,
    judged: bool,
    bounds: &Bounds,
) -> Result<NewRegency, WireError> {
    let regency = Regency(reader.u64("NewRegency")?);
    let proof = read_proof(reader, bounds)?;
    let voucher = read_voucher(reader, bounds)?;
    let verdicts = judged.then(|| read_verdicts(reader, bounds));
    Ok(NewRegency {
        regency,
        proof,
        voucher,
        verdicts: verdicts.transpose()?.unwrap_or_default(),
    })
}

/// Appends a `Dispute` or a `Verdict`. Panics on any other message.
pub(super) fn write(message: &Message<'_>, out: &mut Vec<u8>) {
    match message {
        Message::Dispute(voucher) => {
            out.push(DISPUTE);
            write_voucher(voucher, out);
        }
        Message::Verdict(verdict) => {
            out.push(VERDICT);
            write_verdict(verdict, out);
        }
        other => unreachable!("written elsewhere: {other:?}"),
    }
}

pub(super) fn read(
    tag: u8,
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Message<'static>, WireError> {
    Ok(match tag {
        DISPUTE => Message::Dispute(read_voucher(reader, bounds)?),
        VERDICT => Message::Verdict(read_verdict(reader, bounds)?),
        tag => return Err(WireError::Tag(tag)),
    })
}

fn write_verdict(verdict: &Signed<Verdict>, out: &mut Vec<u8>) {
    let signer = verdict.signer.node().expect("acceptors judge");
    out.extend_from_slice(&signer.0.to_le_bytes());
    verdict.content.write_signable(out);
    out.extend_from_slice(&verdict.signature.0);
}

fn read_verdict(reader: &mut Reader<'_>, bounds: &Bounds) -> Result<Signed<Verdict>, WireError> {
    let (signer, voucher) = (reader.node(WHAT)?, reader.digest(WHAT)?);
    let count = reader.count_u32(WHAT, bounds.window.saturating_mul(2))? as usize;
    let read =
        |reader: &mut Reader<'_>| Ok((Decree(reader.u64(WHAT)?), Value(reader.digest(WHAT)?)));
    let genuine = read_ascending(reader, count, GENUINE_BYTES, WHAT, read, |named| *named)?;
    Ok(Signed {
        signer: Party::Node(signer),
        content: Verdict { voucher, genuine },
        signature: reader.signature(WHAT)?,
    })
}

fn write_verdicts(verdicts: &[Signed<Verdict>], out: &mut Vec<u8>) {
    out.extend_from_slice(&count(verdicts.len()).to_le_bytes());
    for verdict in verdicts {
        write_verdict(verdict, out);
    }
}

fn read_verdicts(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Vec<Signed<Verdict>>, WireError> {
    const VERDICTS: &str = "the verdicts on a voucher";
    let count = reader.count_u16(VERDICTS, bounds.acceptors)?;
    if count == 0 {
        let what = "number of verdicts for this tag";
        return Err(WireError::Case { what, found: 0 });
    }
    let read = |reader: &mut Reader<'_>| read_verdict(reader, bounds);
    let key = |verdict: &Signed<Verdict>| verdict.signer;
    read_ascending(reader, count, VERDICT_BYTES_MIN, VERDICTS, read, key)
}
