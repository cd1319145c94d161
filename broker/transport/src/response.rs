//! An answer on its way to the socket: bytes in memory, and between them ranges of files.
//! Law: an answer that cannot be sent whole ends its connection.

use std::fmt::Debug;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use bytes::Bytes;
use tokio::io::Interest;

use crate::framed::write_all;
use crate::tcp::{Accepting, TcpStream};

/// Bytes of a file that the kernel sends without a copy.
pub trait FilePart: Debug + Send + Sync {
    /// How many there are.
    fn size(&self) -> usize;

    /// Sends as many as the socket takes of those after the first `sent`; 0 if the file has ended.
    fn send(&self, to: BorrowedFd<'_>, sent: usize) -> io::Result<usize>;
}

/// An answer as it goes on the wire, its length field included, in as many pieces as it was made
/// of.
#[derive(Debug, Default)]
pub struct Response {
    pub parts: Vec<Bytes>,
    /// What follows `parts`: ranges of files, each with the bytes after it.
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
    /// In bytes on the wire.
    pub(crate) fn size(&self) -> usize {
        let size = |parts: &[Bytes]| parts.iter().map(Bytes::len).sum::<usize>();
        let files = self.files.iter();
        let rest = files.map(|(file, after)| file.size() + size(after));
        size(&self.parts) + rest.sum::<usize>()
    }

    /// Adds the next answer, so that both leave together.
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
        // Uncorked, each small piece would be a packet of its own and wake the reader.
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

/// Clients use this crate on other systems too.
#[cfg(not(target_os = "linux"))]
fn cork(_: &TcpStream, _: bool) -> io::Result<()> {
    Ok(())
}
