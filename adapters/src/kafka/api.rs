//! The APIs that the gateway serves, and the bounds within which it decodes their requests.

use std::io::IoSlice;
use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

/// None of these versions has tagged fields.
const APIS: [(ApiKey, RangeInclusive<i16>); 20] = [
    (ApiKey::Produce, 3..=8),
    (ApiKey::Fetch, 4..=11),
    (ApiKey::ListOffsets, 1..=5),
    (ApiKey::Metadata, 0..=8),
    (ApiKey::OffsetCommit, 2..=6),
    (ApiKey::OffsetFetch, 1..=5),
    (ApiKey::FindCoordinator, 0..=2),
    (ApiKey::JoinGroup, 0..=4),
    (ApiKey::Heartbeat, 0..=2),
    (ApiKey::LeaveGroup, 0..=2),
    (ApiKey::SyncGroup, 0..=2),
    (ApiKey::DescribeGroups, 0..=3),
    (ApiKey::ListGroups, 0..=2),
    (ApiKey::SaslHandshake, 0..=1),
    (ApiKey::ApiVersions, 0..=2),
    (ApiKey::CreateTopics, 2..=4),
    (ApiKey::InitProducerId, 0..=1),
    (ApiKey::DescribeConfigs, 1..=2),
    (ApiKey::SaslAuthenticate, 0..=1),
    (ApiKey::DeleteGroups, 0..=1),
];
const FITS: &str = "a response has only fields of its version, and each text fits its field";
/// The length of a frame, and the id of its request.
const HEAD_BYTES: usize = 2 * size_of::<i32>();
/// A decoded field can take 36 times its length. So this bounds the memory of a request.
const FIELDS_MAX: usize = 16_384;

/// Why the gateway closes a connection.
#[derive(Debug)]
pub(super) enum Close {
    /// The peer has gone, or has got an error that explains it.
    Quietly,
    /// For the log, because the protocol has no answer for it.
    Because(String),
}

pub(super) struct Request {
    pub api: ApiKey,
    pub version: i16,
    correlation_id: i32,
    pub client_id: Bytes,
    body: Bytes,
}

/// A frame for the client.
pub(super) struct Answer {
    frame: Vec<u8>,
    /// They leave at this place of the frame. A copy would double the memory of a fetch.
    records: (usize, Vec<Vec<u8>>),
    /// Its first error, for the metrics.
    pub error: Option<ResponseError>,
}

/// A body that seems to end once it has given [`FIELDS_MAX`] fields. The decoder refuses a count that
/// exceeds the rest, so it allocates for no more elements than that.
struct Bounded {
    bytes: Bytes,
    fields_left: usize,
}

impl Request {
    /// A newer request for the versions is valid, because it gets an answer.
    pub fn parse(mut frame: Bytes) -> Result<Request, Close> {
        let short = |_| Close::Because("its request ends within the header".to_owned());
        let key = frame.try_get_i16().map_err(short)?;
        let version = frame.try_get_i16().map_err(short)?;
        let correlation_id = frame.try_get_i32().map_err(short)?;
        let api = ApiKey::try_from(key).ok();
        let Some(api) = api.filter(|api| *api == ApiKey::ApiVersions || serves(*api, version))
        else {
            let name = api.map_or_else(|| format!("API {key}"), |api| format!("{api:?}"));
            return Err(Close::Because(format!(
                "this gateway does not serve {name} in version {version}; docs/kafka.md lists what it lacks"
            )));
        };
        let length = frame.try_get_i16().map_err(short)?;
        let client_id = frame.try_get_bytes(usize::try_from(length).unwrap_or(0));
        Ok(Request {
            api,
            version,
            correlation_id,
            client_id: client_id.map_err(|_| malformed(api))?,
            body: frame,
        })
    }

    pub fn decode<T: Decodable>(&self) -> Result<T, Close> {
        let mut body = Bounded {
            bytes: self.body.clone(),
            fields_left: FIELDS_MAX,
        };
        T::decode(&mut body, self.version).map_err(|_| malformed(self.api))
    }

    pub fn answer(&self, response: &impl Encodable, error: Option<ResponseError>) -> Answer {
        self.answer_in(self.version, response, error)
    }

    /// The length of the frame that this response would give.
    pub fn frame_bytes(&self, response: &impl Encodable) -> usize {
        HEAD_BYTES + response.compute_size(self.version).expect(FITS)
    }

    /// The answer to a request for the versions.
    pub fn versions(&self) -> Answer {
        let apis = APIS.map(|(api, versions)| {
            // An older librdkafka does not compress unless it sees version 0.
            let first = if api == ApiKey::Produce {
                0
            } else {
                *versions.start()
            };
            ApiVersion::default()
                .with_api_key(api as i16)
                .with_min_version(first)
                .with_max_version(*versions.end())
        });
        let response = ApiVersionsResponse::default().with_api_keys(apis.into());
        if serves(self.api, self.version) {
            return self.answer(&response, None);
        }
        let error = Some(ResponseError::UnsupportedVersion);
        self.answer_in(0, &response.with_error_code(code(error)), error)
    }

    fn answer_in(
        &self,
        version: i16,
        response: &impl Encodable,
        error: Option<ResponseError>,
    ) -> Answer {
        let bytes = HEAD_BYTES + response.compute_size(version).expect(FITS);
        let mut frame = Vec::with_capacity(bytes);
        frame.put_slice(&length_of(bytes - size_of::<i32>()));
        frame.put_i32(self.correlation_id);
        response.encode(&mut frame, version).expect(FITS);
        Answer {
            frame,
            records: (0, Vec::new()),
            error,
        }
    }
}

impl Answer {
    /// Fills the empty field that ends at this place of the frame.
    pub fn insert_records(&mut self, place: usize, segments: Vec<Vec<u8>>) {
        let bytes = segments.iter().map(Vec::len).sum();
        let rest_bytes = self.frame.len() - size_of::<i32>() + bytes;
        self.frame[..size_of::<i32>()].copy_from_slice(&length_of(rest_bytes));
        let field = &mut self.frame[place - size_of::<i32>()..place];
        assert_eq!(field, length_of(0), "the field is empty");
        field.copy_from_slice(&length_of(bytes));
        self.records = (place, segments);
    }

    /// Its length without records.
    pub fn frame_bytes(&self) -> usize {
        self.frame.len()
    }

    pub fn slices(&self) -> Vec<IoSlice<'_>> {
        let (place, segments) = &self.records;
        let (before, after) = self.frame.split_at(*place);
        let records = segments.iter().map(Vec::as_slice);
        let all = [before].into_iter().chain(records).chain([after]);
        all.filter(|it| !it.is_empty()).map(IoSlice::new).collect()
    }
}

fn length_of(bytes: usize) -> [u8; 4] {
    let length = i32::try_from(bytes).expect("no record has 2 GiB");
    length.to_be_bytes()
}

pub(super) fn code(error: Option<ResponseError>) -> i16 {
    error.map_or(0, |it| it.code())
}

/// The first error among these codes.
pub(super) fn first_error(mut codes: impl Iterator<Item = i16>) -> Option<ResponseError> {
    codes.find_map(ResponseError::try_from_code)
}

pub(super) fn text(words: impl Into<String>) -> StrBytes {
    StrBytes::from_string(words.into())
}

fn serves(api: ApiKey, version: i16) -> bool {
    (APIS.iter()).any(|(known, versions)| *known == api && versions.contains(&version))
}

fn malformed(api: ApiKey) -> Close {
    Close::Because(format!(
        "its {api:?} request is malformed, or has more than {FIELDS_MAX} fields"
    ))
}

impl From<std::io::Error> for Close {
    fn from(_: std::io::Error) -> Close {
        Close::Quietly
    }
}

impl Buf for Bounded {
    fn remaining(&self) -> usize {
        self.bytes.len().min(self.fields_left)
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes[..self.remaining()]
    }

    fn advance(&mut self, count: usize) {
        self.fields_left = self.fields_left.saturating_sub(1);
        self.bytes.advance(count);
    }
}

impl ByteBuf for Bounded {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.split_to(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        self.bytes.try_get_bytes(size)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest};

    use super::*;

    fn request(api: ApiKey, body: &[u8]) -> Request {
        let head = [
            &(api as i16).to_be_bytes()[..],
            &[0, 1, 0, 0, 0, 7, 0xff, 0xff],
        ]
        .concat();
        Request::parse([&head, body].concat().into()).unwrap()
    }

    #[test]
    fn the_count_of_fields_is_bounded_and_their_length_is_not() {
        let topics = |count: u32| [&count.to_be_bytes()[..], &vec![0; 2 * count as usize]].concat();
        let decode = |count| request(ApiKey::Metadata, &topics(count)).decode::<MetadataRequest>();
        assert_eq!(decode(10_000).unwrap().topics.unwrap().len(), 10_000);
        assert!(decode(20_000).is_err());
        let long = [&100_000_u32.to_be_bytes()[..], &vec![7; 100_000]].concat();
        let decoded = request(ApiKey::SaslAuthenticate, &long).decode::<SaslAuthenticateRequest>();
        assert_eq!(decoded.unwrap().auth_bytes.len(), 100_000);
    }

    #[test]
    fn all_served_versions_have_the_plain_headers() {
        for (api, versions) in APIS {
            for version in versions {
                assert_eq!(api.request_header_version(version), 1, "{api:?}");
                assert_eq!(api.response_header_version(version), 0, "{api:?}");
            }
        }
    }
}
