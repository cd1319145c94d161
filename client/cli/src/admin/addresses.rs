//! Name lookups for reqwest. On its own, it discards a lookup when a request times out, and it
//! tries a name's addresses one after another, so that a silent one can use up the timeout.

use std::collections::BTreeMap;

use kuorum_transport::{Resolver, tcp};
use parking_lot::Mutex;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// The port of the latest request to each host, which reqwest does not pass on.
    ports: Mutex<BTreeMap<String, u16>>,
}

impl Addresses {
    pub(super) fn note_request(&self, url: &str) {
        if let Ok(url) = Url::parse(url)
            && let Some((host, port)) = url.domain().zip(url.port_or_known_default())
        {
            self.ports.lock().insert(host.to_owned(), port);
        }
    }
}

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        let port = self.ports.lock().get(name.as_str()).copied();
        Box::pin(async move {
            let host = name.as_str();
            let mut addresses = Resolver::system().resolve(host).await?;
            // reqwest already tries one IPv4 and one IPv6 address in parallel.
            let ipv4 = addresses.iter().filter(|it| it.is_ipv4()).count();
            if let Some(port) = port.filter(|_| ipv4.max(addresses.len() - ipv4) > 1) {
                let answering = tcp::connect(&format!("{host}:{port}")).await?.peer_addr()?;
                addresses.sort_by_key(|it| it.ip() != answering.ip());
            }
            let addresses: Addrs = Box::new(addresses.into_iter());
            Ok(addresses)
        })
    }
}
