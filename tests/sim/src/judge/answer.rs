//! What an answer says about a call, as the manual reads it.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Answer {
    /// All its operations are in the order. With a key, an earlier call may have appended them.
    Appended,
    /// The operations of its receipts are in the order. The fate of the others is unknown.
    Partial,
    /// It appends nothing, now or later.
    Never(Scope),
    /// It appends nothing, because other bytes were appended under its key.
    KeyTaken,
    /// Also stands for a call that got no answer.
    #[default]
    Unknown,
}

/// What a *never* covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Another call with its key may have appended the same bytes, or may still do so.
    Request,
    /// No earlier call with its key appends these bytes either.
    Key,
}

impl Answer {
    /// Reads the status of `POST /order` or `/order/batch`. None if docs/answers.md lacks it.
    pub fn of_http_status(status: u16) -> Option<Answer> {
        match status {
            200 => Some(Answer::Appended),
            400 | 401 | 403 | 404 | 405 | 408 | 413 | 415 | 501 | 503 => {
                Some(Answer::Never(Scope::Request))
            }
            422 => Some(Answer::KeyTaken),
            502 | 504 => Some(Answer::Unknown),
            _ => None,
        }
    }

    /// Reads the exit status of `twostep client`. None if docs/scripting.md lacks it.
    pub fn of_exit_status(status: i32) -> Option<Answer> {
        match status {
            0 => Some(Answer::Appended),
            2 | 65 | 69 => Some(Answer::Never(Scope::Request)),
            74 | 78 => Some(Answer::Unknown),
            _ => None,
        }
    }
}
