//! The limits that all nodes of a cluster share.

use serde::{Deserialize, Serialize};

use crate::types::Decree;

/// The limits that all nodes of a cluster share. Protocol.md section 5.8 lists the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// W: acceptors vote only for decrees in `(low, low + window]`.
    pub window: u64,
    /// K: learners sign a checkpoint every K decrees. `window` must be at least 2·K.
    pub checkpoint_every: u64,
    /// S: learners sign a snapshot every S decrees. S must be a multiple of K.
    pub snapshot_every: u64,
    /// Learners also sign a snapshot at the next multiple of K once the bodies since the last one
    /// have this length: journals run out of bytes, not of decrees. Bytes. See also
    /// [`Limits::BY_STATE`].
    pub snapshot_every_bytes: u64,
    /// E: learners drop a session that executed nothing for E decrees.
    pub session_decrees: u64,
    /// The most open sessions. A new one replaces the session that was idle longest.
    pub sessions_max: u32,
    /// The most open sessions of one client, so that no client closes the sessions of others. At
    /// most `sessions_max`.
    pub sessions_per_client_max: u32,
    /// The largest body of a batch. Bytes.
    pub body_bytes_max: u32,
    /// The largest operation of one request. Bytes.
    pub request_bytes_max: u32,
    /// The largest reply of one request. Bytes.
    pub reply_bytes_max: u32,
    /// The most reply bytes that one decree, or one answer to a retry, sends in full. Learners send
    /// digests of further replies, and a retry fetches these replies. At least `reply_bytes_max` +
    /// 64. Bytes.
    pub decree_reply_bytes_max: u32,
    /// The most reply bytes that one session keeps for retries. At least `reply_bytes_max`. Bytes.
    pub session_reply_bytes_max: u32,
    /// The most reply bytes that all sessions together keep. Bytes.
    pub reply_bytes_total_max: u64,
    /// D: how far apart the wall clocks of correct nodes may be. Acceptors vote for no batch whose time
    /// is further ahead of their own clocks. Microseconds.
    pub clock_error_max_us: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            window: 256,
            checkpoint_every: 128,
            snapshot_every: 16_384,
            snapshot_every_bytes: 512 << 20,
            session_decrees: 1 << 22,
            sessions_max: 65_536,
            sessions_per_client_max: 4096,
            body_bytes_max: 1 << 20,
            request_bytes_max: 256 << 10,
            reply_bytes_max: 64 << 10,
            decree_reply_bytes_max: 1 << 20,
            session_reply_bytes_max: 256 << 10,
            reply_bytes_total_max: 1 << 30,
            clock_error_max_us: 1_000_000,
        }
    }
}

/// Room for the headers of a bundle and the largest authenticator: 16 bytes for each of
/// [`NODES_MAX`](crate::types::NODES_MAX) nodes.
const BUNDLE_OVERHEAD_BYTES: u32 = 3072;

impl Limits {
    /// With this `snapshot_every_bytes`, or more, the state spaces the snapshots: the bodies between
    /// two of them are at least as long as the state. It needs protocol version 2.
    pub const BY_STATE: u64 = 1 << 40;

    /// What the commands give a new cluster. A cluster file that names no limit means the defaults.
    pub fn of_new_cluster() -> Limits {
        let limits = Limits {
            snapshot_every_bytes: Limits::BY_STATE,
            reply_bytes_max: 1 << 20,
            ..Limits::default()
        };
        limits.with_room()
    }

    /// Raises the limits that must have room for the largest request or reply.
    #[must_use]
    pub fn with_room(self) -> Limits {
        let (request, reply) = (self.request_bytes_max, self.reply_bytes_max);
        Limits {
            body_bytes_max: self
                .body_bytes_max
                .max(request.saturating_add(BUNDLE_OVERHEAD_BYTES)),
            decree_reply_bytes_max: self.decree_reply_bytes_max.max(reply.saturating_add(64)),
            session_reply_bytes_max: self.session_reply_bytes_max.max(reply),
            ..self
        }
    }

    /// How many bytes of bodies make a snapshot due, unless a larger state delays it.
    pub fn snapshot_bytes_usual(&self) -> u64 {
        match self.snapshot_every_bytes {
            Limits::BY_STATE.. => Limits::default().snapshot_every_bytes,
            bytes => bytes,
        }
    }

    /// Where an epoch ends whose successor is ready since this decree. No acceptor that may not know the end votes
    /// above it (protocol.md section 9).
    pub fn end_of_epoch(&self, since: Decree) -> Decree {
        Decree((since.0 + self.window).next_multiple_of(self.checkpoint_every))
    }

    /// Checks that the limits fit each other. The error says what is wrong.
    pub(super) fn check(&self) -> Result<(), String> {
        let (window, every) = (self.window, self.checkpoint_every);
        let (body, request) = (self.body_bytes_max, self.request_bytes_max);
        let (reply, decree_reply) = (self.reply_bytes_max, self.decree_reply_bytes_max);
        let (share, sessions) = (self.sessions_per_client_max, self.sessions_max);
        let wrong = if every == 0 || window < every.saturating_mul(2) {
            format!(
                "window {window} must be at least twice checkpoint_every {every}, which must be at least 1"
            )
        } else if window > 1 << 16 {
            format!("window {window} is above the 65536 decrees that a report can carry")
        } else if self.snapshot_every == 0 || !self.snapshot_every.is_multiple_of(every) {
            let snapshot_every = self.snapshot_every;
            format!(
                "snapshot_every {snapshot_every} must be a multiple of checkpoint_every {every}"
            )
        } else if !(4096..=1 << 26).contains(&body) {
            format!("body_bytes_max {body} must be between 4096 and 67108864 bytes")
        } else if request.saturating_add(BUNDLE_OVERHEAD_BYTES) > body {
            format!(
                "request_bytes_max {request} leaves no room for its authenticator in body_bytes_max {body}"
            )
        } else if decree_reply < reply.saturating_add(64) {
            format!(
                "decree_reply_bytes_max {decree_reply} has no room for the largest reply: raise it to at least reply_bytes_max {reply} + 64"
            )
        } else if self.session_reply_bytes_max < reply {
            let session_reply = self.session_reply_bytes_max;
            format!(
                "session_reply_bytes_max {session_reply} has no room for the largest reply, so that no retry could get it: raise it to at least reply_bytes_max {reply}"
            )
        } else if sessions == 0 || self.session_decrees == 0 {
            "sessions_max and session_decrees must be at least 1".to_owned()
        } else if share == 0 || share > sessions {
            format!("sessions_per_client_max {share} must be between 1 and sessions_max {sessions}")
        } else {
            return Ok(());
        };
        Err(wrong)
    }
}
