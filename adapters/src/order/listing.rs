//! A list as an answer. Its text takes its memory from the budget, from the first page until the
//! socket has the last byte.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::problem::Problem;
use crate::budget::{Account, USED_UP};
use crate::exchange::Exchange;

/// One buffer that doubles would need up to three times the memory.
const CHUNK_BYTES: usize = 16 << 10;

/// A JSON object whose only field is an array.
pub(super) struct Listing {
    chunks: Vec<Bytes>,
    /// The bytes of `chunks`.
    bytes: usize,
    rest: Vec<u8>,
    has_elements: bool,
    account: Account,
}

impl Listing {
    pub fn new(field: &str, request: &Parts) -> Listing {
        let exchange = request.extensions.get::<Exchange>();
        Listing {
            chunks: Vec::new(),
            bytes: 0,
            rest: format!("{{\"{field}\":[").into(),
            has_elements: false,
            account: exchange.map(Exchange::account).unwrap_or_default(),
        }
    }

    /// Lists leave half of the budget to appends.
    pub fn extend(&mut self, elements: impl Iterator<Item = Value>) -> Result<(), Problem> {
        for element in elements {
            if std::mem::replace(&mut self.has_elements, true) {
                self.rest.push(b',');
            }
            serde_json::to_writer(&mut self.rest, &element).expect("memory takes any value");
            if self.rest.len() >= CHUNK_BYTES {
                self.end_chunk();
                if !self.account.hold_within_half(self.bytes) {
                    return Err(Problem::unavailable(USED_UP));
                }
            }
        }
        Ok(())
    }

    fn end_chunk(&mut self) {
        self.bytes += self.rest.len();
        self.chunks.push(Bytes::copy_from_slice(&self.rest));
        self.rest.clear();
    }
}

impl IntoResponse for Listing {
    fn into_response(mut self) -> Response {
        self.rest.extend_from_slice(b"]}");
        self.end_chunk();
        let (mut account, mut left) = (self.account, self.bytes);
        // The socket charges the budget for the chunks that it has taken.
        let chunks = self.chunks.into_iter().map(move |chunk| {
            left -= chunk.len();
            account.shrink_to(left);
            Ok::<_, Infallible>(chunk)
        });
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        let kind = [(CONTENT_TYPE, "application/json")];
        (kind, [(CONTENT_LENGTH, self.bytes)], body).into_response()
    }
}
