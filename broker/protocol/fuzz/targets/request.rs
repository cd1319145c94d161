//! Fuzzes request bodies: two bytes select the API and the version, and the rest is the body. A
//! body that decodes must survive a round trip.

#![no_main]

use bytes::Bytes;
use kuorum_protocol::messages::Request;
use kuorum_protocol::{ApiKey, Encoder};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let [api, version, body @ ..] = data else {
        return;
    };
    let api = ApiKey::ALL[usize::from(*api) % ApiKey::ALL.len()];
    let (lowest, highest) = api.versions().into_inner();
    let version = lowest + i16::from(*version) % (highest - lowest + 1);
    let Ok(message) = Request::decode(api, version, Bytes::copy_from_slice(body)) else {
        return;
    };
    let mut out = Encoder::new();
    message
        .encode(version, &mut out)
        .expect("what was read can be written");
    let again = Request::decode(api, version, out.finish());
    assert_eq!(again, Ok(message));
});
