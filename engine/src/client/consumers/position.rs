//! What the cluster knows of a named consumer, and of the ends of its order.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::client::cursor::Cursor;
use crate::client::facade::Client;
use crate::execution::members::Owner;
use crate::execution::producers::wire::Place;
use crate::execution::retention::wire::ConsumerState;
use crate::platform::wall_clock;
use crate::types::{ClientId, Decree};

/// Where a named consumer stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerPosition {
    pub(super) state: ConsumerState,
    cursor: Cursor,
    digest_cursor: Option<Cursor>,
    lag: Duration,
    owner: Option<Owner>,
    pub(super) offset: Option<u64>,
    pub(super) lag_operations: Option<u64>,
}

impl ConsumerPosition {
    pub(super) fn new(
        client: &Client,
        state: ConsumerState,
        owner: Option<Owner>,
    ) -> ConsumerPosition {
        let cursor = |place: Place| client.cursor(Decree(place.decree), place.index);
        let now = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
        let since = state.waiting_since.map(Duration::from_nanos);
        ConsumerPosition {
            cursor: cursor(state.place),
            digest_cursor: state.report.as_ref().map(|report| cursor(report.place)),
            lag: since.map_or(Duration::ZERO, |since| now.saturating_sub(since)),
            state,
            owner,
            offset: None,
            lag_operations: None,
        }
    }

    /// The client that owns it.
    pub fn client(&self) -> ClientId {
        ClientId(self.state.id.client)
    }

    /// Consumers of one name at different clients are replicas of one application.
    pub fn name(&self) -> &str {
        &self.state.id.name
    }

    /// It needs everything after this cursor.
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// The newest digest that it has reported, and the cursor of that report.
    pub fn digest(&self) -> Option<(&str, Cursor)> {
        Some((&self.state.report.as_ref()?.digest, self.digest_cursor?))
    }

    /// The decrees from its cursor to the newest operation.
    pub fn lag_decrees(&self) -> u64 {
        self.state.lag_decrees
    }

    /// The offset of the next operation that it needs. None if that is from before protocol version 5,
    /// or gone.
    pub fn offset(&self) -> Option<u64> {
        self.offset
    }

    /// How many operations follow its cursor. None if it has no [`offset`](Self::offset).
    pub fn lag_operations(&self) -> Option<u64> {
        self.lag_operations
    }

    /// About the age of the next operation, by this machine's clock.
    pub fn lag(&self) -> Duration {
        self.lag
    }

    /// What the cluster keeps for it beyond the retention.
    pub fn held_bytes(&self) -> u64 {
        self.state.held_bytes
    }

    /// Whether retention has passed its cursor.
    pub fn is_overrun(&self) -> bool {
        self.state.is_overrun
    }

    /// Whether as many or more replicas have reported another digest for the same cursor.
    pub fn is_diverged(&self) -> bool {
        self.state.is_diverged
    }
}

/// The form that the gateway and the command share.
pub fn consumer_json(one: &ConsumerPosition) -> Value {
    let (digest, digest_cursor) = one.digest().unzip();
    let mut all = json!({
        "client": one.client().to_string(),
        "name": one.name(),
        "cursor": one.cursor().to_string(),
        "lag_decrees": one.lag_decrees(),
        "offset": one.offset().map(|offset| offset.to_string()),
        "lag_operations": one.lag_operations(),
        "lag_seconds": one.lag().as_secs(),
        "held_bytes": one.held_bytes(),
        "is_overrun": one.is_overrun(),
        "is_diverged": one.is_diverged(),
        "digest": digest,
        "digest_cursor": digest_cursor.map(|cursor| cursor.to_string()),
    });
    if let Some(Owner { member, label }) = &one.owner {
        all["member"] = member.as_str().into();
        if let Some(label) = label {
            all["label"] = label.as_str().into();
        }
    }
    all
}

/// The member of its client, if there is one.
pub fn consumer_owner(one: &ConsumerPosition) -> Option<&Owner> {
    one.owner.as_ref()
}

/// The two ends of the order that the cluster keeps. They are equal if it keeps no operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderEnds {
    pub(super) oldest: Cursor,
    pub(super) newest: Cursor,
    pub(super) oldest_offset: Option<u64>,
    pub(super) next_offset: Option<u64>,
}

impl OrderEnds {
    /// All kept operations follow this cursor.
    pub fn oldest(&self) -> Cursor {
        self.oldest
    }

    /// No operation that was acknowledged before the request follows this cursor.
    pub fn newest(&self) -> Cursor {
        self.newest
    }

    /// The first offset after [`oldest`](Self::oldest). None before protocol version 5, and if the
    /// retention has just passed that cursor.
    pub fn oldest_offset(&self) -> Option<u64> {
        self.oldest_offset
    }

    /// The offset that follows [`newest`](Self::newest). None before protocol version 5.
    pub fn next_offset(&self) -> Option<u64> {
        self.next_offset
    }
}
