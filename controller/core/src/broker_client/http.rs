//! Builds HTTP requests that identify the broker they are meant for. If a different broker now has
//! that address, it refuses the request.

use axum::http::Method;
use kuorum_metadata::BrokerImage;
use kuorum_metadata::rpc::HEADER_TO;
use kuorum_transport::http::client::{Client, RequestBuilder};

/// An HTTP client whose methods take a broker instead of an address, so that each request can name
/// its intended recipient.
#[derive(Clone, Debug)]
pub(super) struct BrokerHttp(Client);

impl BrokerHttp {
    pub(super) fn new(client: Client) -> Self {
        Self(client)
    }

    pub(super) fn get(&self, broker: &BrokerImage, path: &str) -> RequestBuilder {
        self.request(Method::GET, broker, path)
    }

    pub(super) fn post(&self, broker: &BrokerImage, path: &str) -> RequestBuilder {
        self.request(Method::POST, broker, path)
    }

    pub(super) fn delete(&self, broker: &BrokerImage, path: &str) -> RequestBuilder {
        self.request(Method::DELETE, broker, path)
    }

    fn request(&self, method: Method, broker: &BrokerImage, path: &str) -> RequestBuilder {
        let request = self.0.request(method, &broker.http, path);
        request.header(HEADER_TO, format!("broker-{}", broker.id))
    }
}
