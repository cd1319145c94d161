//! Frame encoding: a four-byte size, a header and a body. This module handles the headers; the
//! bodies are defined in `messages`.
//!
//! A request header ends with tagged fields if the API version is flexible, but its client id is
//! always a legacy string. A response header has tagged fields under the same condition, except for
//! ApiVersions, which a client must decode before it knows the broker's versions.

use bytes::Bytes;

use crate::api_key::ApiKey;
use crate::error_code::ErrorCode;
use crate::message::{Message, RequestMessage};
use crate::messages::api_versions::{ApiVersion, ApiVersionsResponse};
use crate::wire::{Decoder, Encoder, Tagged, WireError};

/// The length of the size prefix of every frame, in bytes.
pub const SIZE_LENGTH: usize = 4;

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The request's API.
    pub api_key: ApiKey,
    /// The API version of the body. The header can be decoded even if this version is unknown.
    pub api_version: i16,
    /// An id chosen by the client and echoed in the response.
    pub correlation_id: i32,
    /// The client's human-readable id.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Encodes the header in the format that its API and version require.
    pub fn encode(&self, out: &mut Encoder) -> Result<(), WireError> {
        out.put_i16(self.api_key.key());
        out.put_i16(self.api_version);
        out.put_i32(self.correlation_id);
        out.put_legacy_string(self.client_id.as_deref())?;
        if self.api_key.is_flexible(self.api_version) {
            Tagged::new().write(out);
        }
        Ok(())
    }

    /// Decodes a header, leaving the body in `input`. An unknown API key is an error.
    pub fn decode(input: &mut Decoder) -> Result<Self, WireError> {
        input.set_lossy_utf8(true);
        let header = Self {
            api_key: ApiKey::try_from(input.get_i16()?)?,
            api_version: input.get_i16()?,
            correlation_id: input.get_i32()?,
            client_id: input.get_legacy_string()?,
        };
        input.set_lossy_utf8(false);
        if header.api_key.is_flexible(header.api_version) {
            input.get_tagged(|_, _| Ok(false))?;
        }
        Ok(header)
    }
}

/// Whether the response header ends with tagged fields.
fn response_header_is_flexible(api: ApiKey, version: i16) -> bool {
    api != ApiKey::ApiVersions && api.is_flexible(version)
}

/// Encodes a complete request frame, including the size prefix, at the header's version.
pub fn encode_request<M: RequestMessage>(
    header: &RequestHeader,
    message: &M,
) -> Result<Bytes, WireError> {
    Ok(request(header, message)?.finish())
}

/// Encodes a complete request frame. The frame is returned as several buffers, so that records are
/// not copied.
pub fn encode_request_parts<M: RequestMessage>(
    header: &RequestHeader,
    message: &M,
) -> Result<Vec<Bytes>, WireError> {
    Ok(request(header, message)?.finish_parts())
}

fn request<M: RequestMessage>(header: &RequestHeader, message: &M) -> Result<Encoder, WireError> {
    assert_eq!(
        header.api_key,
        M::API,
        "the header's API key must match the body"
    );
    let mut out = start(message.size_hint());
    header.encode(&mut out)?;
    message.encode(header.api_version, &mut out)?;
    end(&mut out)?;
    Ok(out)
}

/// Encodes a complete response frame, including the size prefix. The frame is returned as several
/// buffers, so that records are not copied.
pub fn encode_response<M: Message>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    message: &M,
) -> Result<Vec<Bytes>, WireError> {
    assert_eq!(api, M::API, "the response's API key must match the request");
    response(version, correlation_id, message, Vec::new()).map(Encoder::finish_parts)
}

/// Encodes a response frame, leaving gaps for records that the caller sends directly from files.
/// `gaps` has one entry for each bytes field of the message, in order: the length of the gap to
/// leave, or `None` to encode the field normally. Returns the runs of buffers between the gaps, so
/// the caller sends the first run, the first gap's records, the second run, and so on.
pub fn encode_response_with_gaps<M: Message>(
    version: i16,
    correlation_id: i32,
    message: &M,
    gaps: Vec<Option<usize>>,
) -> Result<Vec<Vec<Bytes>>, WireError> {
    response(version, correlation_id, message, gaps).map(Encoder::finish_runs)
}

fn response<M: Message>(
    version: i16,
    correlation_id: i32,
    message: &M,
    gaps: Vec<Option<usize>>,
) -> Result<Encoder, WireError> {
    let mut out = start(message.size_hint());
    out.leave_gaps(gaps);
    out.put_i32(correlation_id);
    if response_header_is_flexible(M::API, version) {
        Tagged::new().write(&mut out);
    }
    message.encode(version, &mut out)?;
    end(&mut out)?;
    Ok(out)
}

fn start(body: usize) -> Encoder {
    let mut out = Encoder::with_capacity(SIZE_LENGTH + 64 + body);
    out.put_i32(0);
    out
}

fn end(out: &mut Encoder) -> Result<(), WireError> {
    let size = out.len() - SIZE_LENGTH;
    out.set_first_i32(i32::try_from(size).map_err(|_| WireError::TooLong(size))?);
    Ok(())
}

/// Decodes the header of a request frame without its size prefix, leaving the body in `frame`.
pub fn decode_request_header(frame: &mut Bytes) -> Result<RequestHeader, WireError> {
    let mut input = Decoder::new(frame.clone());
    let header = RequestHeader::decode(&mut input)?;
    *frame = input.into_rest();
    Ok(header)
}

/// Decodes the header of a response frame without its size prefix, leaving the body in `frame`.
/// Returns the correlation id.
pub fn decode_response_header(
    api: ApiKey,
    version: i16,
    frame: &mut Bytes,
) -> Result<i32, WireError> {
    let mut input = Decoder::new(frame.clone());
    let correlation_id = input.get_i32()?;
    if response_header_is_flexible(api, version) {
        input.get_tagged(|_, _| Ok(false))?;
    }
    *frame = input.into_rest();
    Ok(correlation_id)
}

/// Decodes a message body. Trailing bytes are an error.
pub fn decode_body<M: Message>(version: i16, body: Bytes) -> Result<M, WireError> {
    let mut input = Decoder::new(body);
    let message = M::decode(version, &mut input)?;
    input.finish()?;
    Ok(message)
}

/// Decodes the body of an ApiVersions response. A broker that does not support the requested
/// version responds in version 0 with UNSUPPORTED_VERSION and the versions that it does support
/// (KIP-511).
pub fn decode_api_versions_body(
    version: i16,
    body: Bytes,
) -> Result<ApiVersionsResponse, WireError> {
    let error = Decoder::new(body.clone()).get_i16()?;
    let refused = ErrorCode::from(error) == ErrorCode::UnsupportedVersion;
    decode_body(if refused { 0 } else { version }, body)
}

/// Builds the response to an ApiVersions request of an unknown version, whose body must not be
/// decoded (KIP-511). The response uses version 0, carries UNSUPPORTED_VERSION, and lists only
/// ApiVersions, so that the client knows which version to retry with.
pub fn api_versions_fallback(correlation_id: i32) -> Bytes {
    let message = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![ApiVersion::advertise(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    };
    encode_response(ApiKey::ApiVersions, 0, correlation_id, &message)
        .expect("a single entry can be encoded in version 0")
        .concat()
        .into()
}

#[cfg(test)]
mod tests;
