//! Several hosts on one machine: network namespaces on a bridge, with this process as the clients'
//! host.
//!
//! A link is cut by giving it an unused hardware address, which drops packets silently in one
//! direction and needs only `ip`.

use std::io::{BufRead, BufReader};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

const BRIDGE: &str = "kuorum-chaos";
const NOBODY: &str = "02:00:00:00:00:99";
/// The host of the clients.
pub const CLIENTS: &str = "10.77.0.254";
/// The number of the host on which the clients run.
pub const CLIENTS_HOST: i32 = 254;

/// The host numbers of the first cluster: one for each of its three nodes, and two for brokers
/// that a scenario may add.
pub const FIRST_SITE: RangeInclusive<i32> = 1..=5;
/// The nodes of a second cluster, which exist only if a scenario adds them.
pub const SECOND_SITE: RangeInclusive<i32> = 6..=8;

/// The subnet that contains every node's address, but not the clients' address.
const NODES: &str = "10.77.0.0/28";
const DELAY_DEVICE: &str = "delay0";
/// The source of the program that delays packets, which the benchmarks use too. It is written in C,
/// because attaching to a TUN device from Rust would need `unsafe`.
const DELAY_SOURCE: &str = include_str!("../../bench/peer/delay.c");

/// The running processes that delay packets between nodes. Dropping this value kills them, and the
/// nodes can then no longer reach each other.
#[derive(Debug)]
#[must_use]
pub struct DelayedLinks(Vec<Child>);

impl Drop for DelayedLinks {
    fn drop(&mut self) {
        for program in &mut self.0 {
            // Ignore errors, because the process may have exited already.
            drop(program.kill());
            drop(program.wait());
        }
    }
}

/// The hosts, numbered from 1.
#[derive(Debug)]
pub struct Network {
    prefix: String,
}

impl Network {
    /// Makes the hosts of the first site.
    ///
    /// # Errors
    /// When this process may not, or `ip` is missing.
    pub fn build() -> Result<Self> {
        let network = Self {
            prefix: format!("kuorum-{}-", std::process::id()),
        };
        ip(&format!("link add {BRIDGE} type bridge"))?;
        ip(&format!("addr add {CLIENTS}/24 dev {BRIDGE}"))?;
        ip(&format!("link set {BRIDGE} up"))?;
        network.add(FIRST_SITE)?;
        Ok(network)
    }

    /// Makes the hosts of a site.
    ///
    /// # Errors
    /// When `ip` refuses.
    pub fn add(&self, site: RangeInclusive<i32>) -> Result<()> {
        for id in site {
            let (name, address) = (self.namespace(id), address(id));
            ip(&format!("netns add {name}"))?;
            ip(&format!(
                "link add kuorum-v{id} type veth peer name eth0 netns {name}"
            ))?;
            ip(&format!("link set kuorum-v{id} master {BRIDGE} up"))?;
            ip(&format!("-n {name} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(())
    }

    /// What `deploy/cluster.sh` is told of a site's hosts.
    #[must_use]
    pub fn hosts(&self, site: RangeInclusive<i32>) -> String {
        let words: Vec<String> = site
            .map(|id| format!("{}={}", address(id), self.namespace(id)))
            .collect();
        words.join(" ")
    }

    /// What `from` sends to `to` is lost from now on; the other direction is not touched.
    ///
    /// # Errors
    /// When `ip` refuses.
    pub fn cut(&self, from: i32, to: i32) -> Result<()> {
        let (name, address) = (self.namespace(from), address(to));
        ip(&format!(
            "-n {name} neigh replace {address} lladdr {NOBODY} dev eth0 nud permanent"
        ))
    }

    /// What `from` sends to `to` arrives again.
    ///
    /// # Errors
    /// When `ip` refuses.
    pub fn mend(&self, from: i32, to: i32) -> Result<()> {
        let (name, address) = (self.namespace(from), address(to));
        // Asking anew finds the right hardware address.
        ip(&format!("-n {name} neigh del {address} dev eth0"))
    }

    /// Delays packets between the hosts of [`FIRST_SITE`], so that a round trip takes `round_trip`.
    /// Traffic to the clients is not delayed. Delayed packets still leave through `eth0`, so
    /// simulated network partitions and bandwidth limits apply to them.
    ///
    /// # Errors
    /// If gcc cannot build the program in `directory`, or there is no usable `/dev/net/tun`.
    pub fn delay(&self, round_trip: Duration, directory: &Path) -> Result<DelayedLinks> {
        let program = build_delay_program(directory)?;
        let mut links = DelayedLinks(Vec::new());
        for id in FIRST_SITE {
            let (name, address) = (self.namespace(id), address(id));
            ip(&format!("-n {name} tuntap add {DELAY_DEVICE} mode tun"))
                .context("delayed links need /dev/net/tun")?;
            ip(&format!(
                "-n {name} link set {DELAY_DEVICE} txqueuelen 10000 up"
            ))?;
            // The delay program writes each packet back to the TUN device, so the packet arrives
            // with this host's own source address. Make the kernel accept and forward it.
            ip(&format!(
                "netns exec {name} sysctl -w net.ipv4.ip_forward=1 \
                 net.ipv4.conf.{DELAY_DEVICE}.accept_local=1 \
                 net.ipv4.conf.{DELAY_DEVICE}.rp_filter=0 \
                 net.ipv4.conf.eth0.rp_filter=0 net.ipv4.conf.all.rp_filter=0"
            ))?;
            let mut child = Command::new("ip")
                .args(["netns", "exec", &name])
                .arg(&program)
                .args([DELAY_DEVICE, &(round_trip / 2).as_micros().to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?;
            let output = child.stdout.take().context("no pipe")?;
            links.0.push(child);
            let is_ready = BufReader::new(output).read_line(&mut String::new())? > 0;
            ensure!(is_ready, "the packets of host {id} cannot be delayed");
            ip(&format!(
                "-n {name} route add {NODES} dev {DELAY_DEVICE} src {address} table 1"
            ))?;
            // Route only locally generated packets (`iif lo`) to the delay device. A packet that
            // comes back from that device must not be delayed again.
            ip(&format!("-n {name} rule add iif lo lookup 1"))?;
        }
        Ok(links)
    }

    /// Limits the rate at which `host` sends from `port`. About one second of excess traffic is
    /// queued. Needs the `tc` program.
    ///
    /// # Errors
    /// If `tc` fails.
    pub fn limit_bandwidth(&self, host: i32, port: u16, bits_per_second: u64) -> Result<()> {
        let queue_bytes = bits_per_second / 8;
        for words in [
            "qdisc add dev eth0 root handle 1: htb".to_owned(),
            format!("class add dev eth0 parent 1: classid 1:1 htb rate {bits_per_second}bit"),
            format!("qdisc add dev eth0 parent 1:1 bfifo limit {queue_bytes}"),
            format!(
                "filter add dev eth0 parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1"
            ),
        ] {
            self.tc(host, &words)?;
        }
        Ok(())
    }

    /// Removes the limit that [`Self::limit_bandwidth`] set on `host`.
    ///
    /// # Errors
    /// If `tc` fails.
    pub fn lift_limit(&self, host: i32) -> Result<()> {
        self.tc(host, "qdisc del dev eth0 root")
    }

    fn tc(&self, host: i32, words: &str) -> Result<()> {
        ip(&format!("netns exec {} tc {words}", self.namespace(host)))
    }

    /// Aborts the TCP connections between `host` and the clients, which discards the data that the
    /// host has not delivered yet.
    ///
    /// # Errors
    /// If `ss` fails.
    pub fn reset_client_connections(&self, host: i32) -> Result<()> {
        let name = self.namespace(host);
        ip(&format!(
            "netns exec {name} ss --kill --tcp --numeric dst {CLIENTS}"
        ))
    }

    fn namespace(&self, id: i32) -> String {
        format!("{}{id}", self.prefix)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in FIRST_SITE.chain(SECOND_SITE) {
            let name = self.namespace(id);
            // What is not there any more need not be deleted.
            drop(ip(&format!("link del kuorum-v{id}")));
            drop(ip(&format!("netns del {name}")));
        }
        drop(ip(&format!("link del {BRIDGE}")));
    }
}

fn build_delay_program(directory: &Path) -> Result<PathBuf> {
    let (source, program) = (directory.join("delay.c"), directory.join("delay"));
    std::fs::write(&source, DELAY_SOURCE)?;
    let status = Command::new("gcc")
        .args(["-std=gnu23", "-O2", "-o"])
        .args([&program, &source])
        .status()
        .context("delayed links need gcc")?;
    ensure!(status.success(), "gcc cannot build {}", source.display());
    Ok(program)
}

fn address(id: i32) -> String {
    format!("10.77.0.{id}")
}

fn ip(words: &str) -> Result<()> {
    let output = Command::new("ip")
        .args(words.split_whitespace())
        .output()
        .context("`ip` (iproute2) is needed to make hosts")?;
    if !output.status.success() {
        bail!(
            "ip {words}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}
