//! Network addresses in config files.

use super::table::FromValue;
use super::value::items;

/// A host and port to listen on or connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenAddress {
    pub host: String,
    pub port: u16,
}

impl ListenAddress {
    /// Parses `host:port`. An IPv6 host is enclosed in brackets.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        Some(Self {
            host: Some(host).filter(|host| !host.is_empty())?.to_owned(),
            port: port.parse().ok()?,
        })
    }

    /// Like [`Self::parse`], for an address to listen on. An empty host means all interfaces.
    pub fn parse_bound(text: &str) -> Option<Self> {
        match text.trim().rsplit_once(':')? {
            ("", port) => Self::parse(&format!("[::]:{port}")),
            _ => Self::parse(text),
        }
    }

    /// Whether the address is reachable only from this machine.
    pub fn is_loopback(&self) -> bool {
        kuorum_security::is_loopback_host(&self.host)
    }

    /// Whether this is a wildcard address such as `0.0.0.0`, which cannot be advertised.
    pub fn is_unspecified(&self) -> bool {
        self.host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
    }
}

impl std::fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The addresses at which a single-process cluster reaches its own listeners. Such a cluster
/// accepts no other process as a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SingleNode {
    pub controller: String,
    pub inter_broker: String,
    pub http: String,
}

impl SingleNode {
    /// The reason that a single-process cluster gives when it refuses another node.
    pub const NO_OTHERS: &'static str = "this is a single node, which no other node can join; \
        docs/server.md gives the settings for a node that others can join";
}

/// One controller of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The controller's `node.id`.
    pub id: u64,
    /// The controller's `controller.listener`.
    pub address: ListenAddress,
}

impl FromValue for ListenAddress {
    fn from_value(name: &str, text: &str) -> Result<Self, String> {
        Self::parse_bound(text).ok_or_else(|| format!("{name} must be host:port, not `{text}`"))
    }
}

impl FromValue for Vec<ListenAddress> {
    fn from_value(name: &str, text: &str) -> Result<Self, String> {
        let parse = |item: &str| {
            let address = ListenAddress::parse(item).filter(|it| !it.host.contains(['@', '/']));
            address.ok_or_else(|| format!("{name}: `{item}` is not host:port"))
        };
        items(text).map(parse).collect()
    }
}

impl FromValue for Vec<Voter> {
    fn from_value(name: &str, text: &str) -> Result<Self, String> {
        let mut voters = Self::new();
        for item in items(text) {
            let voter = item.split_once('@').and_then(|(id, address)| {
                let id = id.trim().parse().ok()?;
                let address = ListenAddress::parse(address)?;
                Some(Voter { id, address })
            });
            let voter = voter.ok_or_else(|| format!("{name}: `{item}` is not id@host:port"))?;
            if voters.iter().any(|known| known.id == voter.id) {
                return Err(format!("{name} lists controller {} twice", voter.id));
            }
            voters.push(voter);
        }
        Ok(voters)
    }
}

/// The value of `max.connections.per.ip.overrides`: a limit for each host name or IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionOverrides(pub Vec<(String, usize)>);

impl std::str::FromStr for ConnectionOverrides {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |item: &str| {
            let (host, count) = item.rsplit_once(':')?;
            let host =
                Some(host.trim().trim_matches(['[', ']'])).filter(|host| !host.is_empty())?;
            Some((host.to_owned(), count.trim().parse().ok()?))
        };
        let overrides = items(text)
            .map(|item| parse(item).ok_or_else(|| format!("`{item}` is not host:count")));
        overrides.collect::<Result<_, _>>().map(Self)
    }
}

impl FromValue for ConnectionOverrides {
    fn from_value(name: &str, text: &str) -> Result<Self, String> {
        text.parse().map_err(|why| format!("{name}: {why}"))
    }
}
