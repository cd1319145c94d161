//! An encoded response, made of in-memory bytes interleaved with file ranges.
//!
//! Invariant: if a response cannot be sent completely, its connection is closed.

use std::fmt::Debug;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use bytes::Bytes;
use tokio::io::Interest;

use crate::framed::write_all;
use crate::tcp::{Accepting, TcpStream};

/// A file range that the kernel sends without copying.
pub trait FilePart: Debug + Send + Sync {
    /// Returns the size of the range, in bytes.
    fn size(&self) -> usize;

    /// Sends as many bytes as the socket accepts, skipping the first `sent`. Returns the number
    /// sent, or 0 at end of file.
    fn send(&self, to: BorrowedFd<'_>, sent: usize) -> io::Result<usize>;
}

/// An encoded response, including its length prefix, in one or more parts.
#[derive(Debug, Default)]
pub struct Response {
    pub parts: Vec<Bytes>,
    /// The file ranges that follow `parts`, each paired with the bytes that follow it.
    pub files: Vec<(Box<dyn FilePart>, Vec<Bytes>)>,
}

impl From<Bytes> for Response {
    fn from(whole: Bytes) -> Self {
        vec![whole].into()
    }
}

impl From<Vec<Bytes>> for Response {
    fn from(parts: Vec<Bytes>) -> Self {
        let files = Vec::new();
        Self { parts, files }
    }
}

impl Response {
    /// Returns the size on the wire, in bytes.
    pub(crate) fn size(&self) -> usize {
        let size = |parts: &[Bytes]| parts.iter().map(Bytes::len).sum::<usize>();
        let files = self.files.iter();
        let rest = files.map(|(file, after)| file.size() + size(after));
        size(&self.parts) + rest.sum::<usize>()
    }

    /// Appends the next response, so that both are sent together.
    pub(crate) fn append(&mut self, next: Self) {
        let last = self
            .files
            .last_mut()
            .map_or(&mut self.parts, |(_, after)| after);
        last.extend(next.parts);
        self.files.extend(next.files);
    }

    pub(crate) async fn send<L: Accepting>(self, to: &mut L::Stream) -> io::Result<()> {
        if self.files.is_empty() {
            return write_all(to, self.parts).await;
        }
        let to = L::as_tcp(to).ok_or(io::ErrorKind::Unsupported)?;
        // Without corking, each small part would be a separate packet and wake the reader.
        cork(to, true)?;
        write_all(to, self.parts).await?;
        for (file, after) in self.files {
            send_file(to, &*file).await?;
            write_all(to, after).await?;
        }
        cork(to, false)
    }
}

async fn send_file(to: &TcpStream, file: &dyn FilePart) -> io::Result<()> {
    let mut sent = 0;
    while sent < file.size() {
        let send = || file.send(to.as_fd(), sent);
        match to.async_io(Interest::WRITABLE, send).await? {
            0 => return Err(io::Error::other("a log was cut while it was being sent")),
            more => sent += more,
        }
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn cork(socket: &TcpStream, corked: bool) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_cork(socket, corked)?)
}

/// Does nothing: `TCP_CORK` is Linux-only, but clients use this crate on other systems too.
#[cfg(not(target_os = "linux"))]
fn cork(_: &TcpStream, _: bool) -> io::Result<()> {
    Ok(())
}
