//! Counts a store's requests and bytes.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A kind of request. Each step of a multipart upload is a `Put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    Get,
    Head,
    Put,
    List,
    Delete,
}

impl Operation {
    const ALL: [Self; 5] = [Self::Get, Self::Head, Self::Put, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Head => "head",
            Self::Put => "put",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// Totals since the node started. A request and its immediate retries count once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// For each operation, the number of requests and how many of them failed.
    pub requests: Vec<(Operation, u64, u64)>,
    pub bytes_read: u64,
    pub bytes_written: u64,
}

#[derive(Debug, Default)]
pub struct Counters {
    requests: [AtomicU64; Operation::ALL.len()],
    failures: [AtomicU64; Operation::ALL.len()],
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
}

impl Counters {
    pub fn add_request(&self, operation: Operation) {
        self.requests[operation as usize].fetch_add(1, Relaxed);
    }

    pub fn add_failure(&self, operation: Operation) {
        self.failures[operation as usize].fetch_add(1, Relaxed);
    }

    pub fn add_read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Relaxed);
    }

    pub fn add_written(&self, bytes: u64) {
        self.bytes_written.fetch_add(bytes, Relaxed);
    }

    pub fn read(&self) -> Stats {
        let requests = Operation::ALL.map(|operation| {
            let total = self.requests[operation as usize].load(Relaxed);
            (
                operation,
                total,
                self.failures[operation as usize].load(Relaxed),
            )
        });
        Stats {
            requests: requests.into(),
            bytes_read: self.bytes_read.load(Relaxed),
            bytes_written: self.bytes_written.load(Relaxed),
        }
    }
}
