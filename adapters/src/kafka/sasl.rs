//! SASL PLAIN. Any user name is valid, because the gateway acts as one client.

use std::io::IoSlice;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use twostep_engine::__private::{Admission, Secrets};

use super::api::{Answer, Close, Request, code, text};
use super::memory::Memory;
use super::metrics::KafkaMetrics;
use super::socket::{Input, Output};

const FRAME_BYTES_MAX: usize = 1 << 10;
const MECHANISM: &str = "PLAIN";
/// As in Kafka, it slows a client that retries at once.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);
const WRONG_PASSWORD: &str =
    "Authentication failed: this password is not in the gateway's --kafka-password-file";

/// A connection whose client has yet to show a password.
pub(super) struct Stranger<'a> {
    pub input: &'a mut Input,
    pub output: &'a mut Output,
    pub memory: &'a Memory,
    pub metrics: &'a KafkaMetrics,
}

impl Stranger<'_> {
    pub async fn authenticate(mut self, passwords: &Secrets) -> Result<Admission, Close> {
        let wrong = || Close::Because("its password is wrong".to_owned());
        if self.shake_hands().await? == 0 {
            // This version sends bare tokens, and has no answer for a failure.
            let admission = admit(passwords, &self.frame().await?).await;
            let admission = admission.ok_or_else(wrong)?;
            self.output.send(&mut [IoSlice::new(&[0; 4])]).await?;
            return Ok(admission);
        }
        let request = self.request(ApiKey::SaslAuthenticate).await?;
        let token = request.decode::<SaslAuthenticateRequest>()?.auth_bytes;
        let admission = admit(passwords, &token).await;
        let error = (admission.is_none()).then_some(ResponseError::SaslAuthenticationFailed);
        let response = SaslAuthenticateResponse::default()
            .with_error_code(code(error))
            .with_error_message(error.map(|_| text(WRONG_PASSWORD)));
        self.send(&request, request.answer(&response, error))
            .await?;
        admission.ok_or_else(wrong)
    }

    /// Returns the version of the handshake.
    async fn shake_hands(&mut self) -> Result<i16, Close> {
        let request = self.request(ApiKey::SaslHandshake).await?;
        let is_plain = *request.decode::<SaslHandshakeRequest>()?.mechanism == *MECHANISM;
        let error = (!is_plain).then_some(ResponseError::UnsupportedSaslMechanism);
        let response = SaslHandshakeResponse::default()
            .with_error_code(code(error))
            .with_mechanisms(vec![text(MECHANISM)]);
        self.send(&request, request.answer(&response, error))
            .await?;
        is_plain.then_some(request.version).ok_or(Close::Quietly)
    }

    /// Answers requests for the versions meanwhile.
    async fn request(&mut self, expected: ApiKey) -> Result<Request, Close> {
        loop {
            let request = Request::parse(self.frame().await?)?;
            match request.api {
                ApiKey::ApiVersions => self.send(&request, request.versions()).await?,
                api if api == expected => return Ok(request),
                api => {
                    return Err(Close::Because(format!(
                        "it sent {api:?} before a password; give the client a security.protocol with SASL, and the mechanism PLAIN"
                    )));
                }
            }
        }
    }

    async fn frame(&mut self) -> Result<Bytes, Close> {
        Ok(self.input.frame(FRAME_BYTES_MAX, self.memory).await?.0)
    }

    async fn send(&mut self, request: &Request, answer: Answer) -> Result<(), Close> {
        self.metrics.count(request.api, answer.error);
        Ok(self.output.send(&mut answer.slices()).await?)
    }
}

/// The answer on a port without passwords, or after the client has shown one.
pub(super) fn refuse(request: &Request) -> Answer {
    let error = Some(ResponseError::IllegalSaslState);
    if request.api == ApiKey::SaslHandshake {
        let response = SaslHandshakeResponse::default().with_error_code(code(error));
        return request.answer(&response, error);
    }
    let response = SaslAuthenticateResponse::default()
        .with_error_code(code(error))
        .with_error_message(Some(text("this connection needs no further password")));
    request.answer(&response, error)
}

/// A token is `identity NUL user NUL password` (RFC 4616).
async fn admit(passwords: &Secrets, token: &[u8]) -> Option<Admission> {
    let password = token.splitn(3, |byte| *byte == 0).nth(2);
    let admission = password.and_then(|it| passwords.admit(it));
    if admission.is_none() {
        tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
    }
    admission
}
