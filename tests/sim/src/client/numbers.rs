//! Lets a client count its reads from 1 on the wire, as one of release 0.1 does.

use twostep_engine::message::Message;

/// How far the numbers of the core are above those on the wire. None before the first read of a run.
#[derive(Debug, Default)]
pub(super) struct OldNumbers(Option<u64>);

impl OldNumbers {
    /// The message for the wire, if it differs.
    pub fn outgoing<'a>(&mut self, message: &Message<'a>) -> Option<Message<'a>> {
        let (mut message, old) = (of_read(message)?, &mut self.0);
        let number = number_of(&mut message)?;
        *number -= *old.get_or_insert(*number - 1);
        Some(message)
    }

    /// The message for the core, if it differs.
    pub fn incoming<'a>(&self, message: &Message<'a>) -> Option<Message<'a>> {
        let mut message = of_read(message)?;
        let number = number_of(&mut message)?;
        *number = number.wrapping_add(self.0?);
        Some(message)
    }
}

fn of_read<'a>(message: &Message<'a>) -> Option<Message<'a>> {
    use Message::{Answer, AskFrontier, Frontier, Query};
    matches!(
        message,
        Query { .. } | AskFrontier { .. } | Answer { .. } | Frontier { .. }
    )
    .then(|| message.clone())
}

fn number_of<'m>(message: &'m mut Message<'_>) -> Option<&'m mut u64> {
    match message {
        Message::Query { number, .. }
        | Message::AskFrontier { number }
        | Message::Answer { number, .. }
        | Message::Frontier { number, .. } => Some(number),
        _ => None,
    }
}
