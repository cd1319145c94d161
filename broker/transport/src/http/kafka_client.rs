//! Rejects a Kafka client that has connected to an HTTP listener. This happens when a Kafka tool is
//! run with `--bootstrap-controller`.
//!
//! An HTTP error response would not help: the client would read the bytes `HTTP` as a message size
//! of 1.2 GB, and run out of memory. Instead, the server sends an ApiVersions response that lists
//! no API. The client then fails at once with a clear message.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};

const API_VERSIONS: i16 = 18;

/// Reads a Kafka client's first request, whose first byte the caller has already consumed. If it is
/// ApiVersions, replies that no API is supported.
pub(super) async fn refuse(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    stream.read_exact(&mut [0; 3]).await?;
    let (api, version) = (stream.read_i16().await?, stream.read_i16().await?);
    let correlation_id = stream.read_i32().await?;
    if api == API_VERSIONS {
        // The response body: no error and an empty array of APIs. Version 1 adds the throttle time,
        // and version 3 adds an empty list of tagged fields.
        let body: &[u8] = match version {
            ..=0 => &[0; 6],
            1..=2 => &[0; 10],
            _ => &[0, 0, 1, 0, 0, 0, 0, 0],
        };
        let size = 4 + body.len() as i32;
        stream
            .write_all(&[&size.to_be_bytes(), &correlation_id.to_be_bytes(), body].concat())
            .await?;
        stream.flush().await?;
        // Wait for the client to close the connection. If the server closed first, the client could
        // lose the response.
        copy(stream, &mut sink()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_api_versions_gets_a_response() {
        for (api, expected) in [
            (18, &b"\0\0\0\x0c\0\0\0\x07\0\0\x01\0\0\0\0\0"[..]),
            (3, b""),
        ] {
            let (request, mut response) = ([0, 0, 9, 0, api, 0, 4, 0, 0, 0, 7, 0], Vec::new());
            refuse(&mut tokio::io::join(&request[..], &mut response))
                .await
                .unwrap();
            assert_eq!(response, expected);
        }
    }
}
