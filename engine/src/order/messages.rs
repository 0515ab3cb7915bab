//! Questions about the order, and their answers. They belong to no epoch.
//!
//! ```text
//! question  TAG | id u64 | topic u8 | decree u64 | count u64 | offset u64 | bytes_max u32
//! answer    TAG | id u64 | executed u64 | 0 | bytes …
//!                                       | 1 | the next decree that it keeps u64
//!                                       | 2                                         withheld
//!                                       | 3                                         busy
//! throttled TAG | 0 u64 | 0 u64 | 4                  a leader sends it unasked; release 0.4.0 ignores it
//! ```

/// No message of the protocol begins with it.
pub(crate) const TAG: u8 = 0x7e;
/// Tells a client that the gate slows it.
pub(crate) const THROTTLED: [u8; 18] = {
    let mut notice = [0; 18];
    notice[0] = TAG;
    notice[17] = 4;
    notice
};
/// The most bytes of one answer.
pub const PIECE_BYTES_MAX: usize = 1 << 20;
/// The most decrees of one answer.
pub const DECREES_MAX: u64 = 1024;
/// The digest of a note, and its length.
pub const DIGEST_BYTES: usize = 32 + 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// For each decree: `digest of the note [32] | its length u32`.
    Digests,
    /// For each decree: `length of the body u32 | note | body`. An answer ends with a decree, unless
    /// the first one does not fit.
    Decrees,
    /// The oldest checkpoint certificate from the decree on.
    Certificate,
    /// The certificate of the snapshot after the decree; of the newest one for decree 0.
    Snapshot,
    /// The manifest of the snapshot after the decree.
    Manifest,
    /// Its chunks, one after the other.
    Chunks,
}

const TOPICS: [Topic; 6] = [
    Topic::Digests,
    Topic::Decrees,
    Topic::Certificate,
    Topic::Snapshot,
    Topic::Manifest,
    Topic::Chunks,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub topic: Topic,
    pub decree: u64,
    /// The most decrees.
    pub count: u64,
    /// How many bytes the asker has already. For `Digests`: the first decree whose operations it wants,
    /// so that it gets none that have expired; or 0.
    pub offset: u64,
    pub bytes_max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The newest decree of the learner.
    pub executed: u64,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Empty if the learner has not come so far, or still repairs it.
    Bytes(Vec<u8>),
    /// The learner's retention has removed it, or no copy is left. The order continues at this decree.
    Lacks(u64),
    /// Admins have withheld the order from this client.
    Withheld,
    Busy,
}

/// Whether a message is a question or an answer.
pub fn is_about_order(message: &[u8]) -> bool {
    message.first() == Some(&TAG)
}

/// Gives an encoded question its id.
pub fn set_id(question: &mut [u8], id: u64) {
    question[1..9].copy_from_slice(&id.to_le_bytes());
}

pub(super) fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*number))
}

/// The parts that all requests have.
pub(super) struct Envelope<'a> {
    pub id: u64,
    pub kind: u8,
    pub body: &'a [u8],
}

impl<'a> Envelope<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Envelope<'a>> {
        let mut body = message.strip_prefix(&[TAG])?;
        let id = number(&mut body)?;
        let kind = *body.split_off_first()?;
        Some(Envelope { id, kind, body })
    }
}

impl Question {
    pub fn about(topic: Topic, decree: u64) -> Question {
        Question {
            topic,
            decree,
            count: DECREES_MAX,
            offset: 0,
            bytes_max: PIECE_BYTES_MAX,
        }
    }

    /// The question for digests of a reader that can read compressed batches. Learners do not use the
    /// `bytes_max` of this topic, and readers of earlier releases name the largest one.
    pub(crate) fn for_digests(decree: u64) -> Question {
        Question {
            bytes_max: PIECE_BYTES_MAX - 1,
            ..Question::about(Topic::Digests, decree)
        }
    }

    /// Whether it comes from a reader that would omit compressed batches in silence.
    pub(crate) fn is_of_earlier_reader(self) -> bool {
        self.topic == Topic::Digests && self.bytes_max != Question::for_digests(0).bytes_max
    }

    pub fn to_bytes(self, id: u64) -> Vec<u8> {
        let mut bytes = [&[TAG][..], &id.to_le_bytes(), &[self.topic as u8]].concat();
        bytes.extend(
            [self.decree, self.count, self.offset]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        bytes.extend(
            u32::try_from(self.bytes_max)
                .unwrap_or(u32::MAX)
                .to_le_bytes(),
        );
        bytes
    }

    /// Returns its id, too. The question keeps to the bounds of an answer.
    pub fn parse(message: &[u8]) -> Option<(u64, Question)> {
        let Envelope { id, kind, body } = Envelope::parse(message)?;
        Some((id, Question::from_body(kind, body)?))
    }

    pub(super) fn from_body(topic: u8, mut body: &[u8]) -> Option<Question> {
        let rest = &mut body;
        Some(Question {
            topic: *TOPICS.get(usize::from(topic))?,
            decree: number(rest)?,
            count: number(rest)?.min(DECREES_MAX),
            offset: number(rest)?,
            bytes_max: PIECE_BYTES_MAX.min(u32::from_le_bytes((*rest).try_into().ok()?) as usize),
        })
    }
}

impl Answer {
    /// The message begins with the first part, and ends with the second.
    pub fn into_parts(self, id: u64) -> (Vec<u8>, Vec<u8>) {
        let (kind, bytes) = match self.content {
            Content::Bytes(bytes) => (0, bytes),
            Content::Lacks(next) => (1, next.to_le_bytes().to_vec()),
            Content::Withheld => (2, Vec::new()),
            Content::Busy => (3, Vec::new()),
        };
        let head = [
            &[TAG][..],
            &id.to_le_bytes(),
            &self.executed.to_le_bytes(),
            &[kind],
        ];
        (head.concat(), bytes)
    }

    /// Returns its id, too.
    pub fn parse(message: &[u8]) -> Option<(u64, Answer)> {
        let rest = &mut message.strip_prefix(&[TAG])?;
        let (id, executed) = (number(rest)?, number(rest)?);
        let content = match rest.split_off_first()? {
            0 if rest.len() <= PIECE_BYTES_MAX => Content::Bytes(rest.to_vec()),
            1 => Content::Lacks(number(rest)?),
            2 => Content::Withheld,
            3 => Content::Busy,
            _ => return None,
        };
        Some((id, Answer { executed, content }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_read_back_and_no_part_of_a_question_is_one() {
        for topic in TOPICS {
            let question = Question::about(topic, 7);
            let bytes = question.to_bytes(3);
            assert_eq!(Question::parse(&bytes), Some((3, question)));
            assert!((0..bytes.len()).all(|len| Question::parse(&bytes[..len]).is_none()));
        }
        for content in [
            Content::Bytes(vec![1, 2]),
            Content::Lacks(9),
            Content::Withheld,
            Content::Busy,
        ] {
            let answer = Answer {
                executed: 8,
                content,
            };
            let (head, bytes) = answer.clone().into_parts(3);
            assert_eq!(Answer::parse(&[head, bytes].concat()), Some((3, answer)));
        }
    }

    #[test]
    fn answers_keep_their_pinned_bytes() {
        for (content, rest) in [
            (Content::Bytes(vec![0xab]), "00ab"),
            (Content::Lacks(9), "010900000000000000"),
            (Content::Withheld, "02"),
            (Content::Busy, "03"),
        ] {
            let executed = 8;
            let (head, bytes) = Answer { executed, content }.into_parts(3);
            let pinned = format!("7e03000000000000000800000000000000{rest}");
            assert_eq!(hex::encode([head, bytes].concat()), pinned);
        }
    }

    #[test]
    fn a_question_cannot_ask_for_more_than_the_bounds() {
        let greedy = Question {
            count: u64::MAX,
            bytes_max: usize::MAX,
            ..Question::about(Topic::Decrees, 1)
        };
        assert_eq!(
            Question::parse(&greedy.to_bytes(0)),
            Some((0, Question::about(Topic::Decrees, 1)))
        );
    }
}
