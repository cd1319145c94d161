//! An encoded response, made of in-memory bytes interleaved with file ranges.
//!
//! Invariant: if a response cannot be sent completely, its connection is closed.

use std::fmt::Debug;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use bytes::Bytes;
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest};

use crate::framed::write_all;
use crate::tcp::{Accepting, TcpStream};
use crate::tls::Stream;

/// The size of the buffer through which file ranges are copied when `sendfile` cannot be used.
const COPY_BUFFER: usize = 64 * 1024;

/// The copy buffer starts in the middle of a page. rustls copies each record to five bytes past the
/// start of a page, and on AMD processors `memcpy` is twenty times slower if its destination is only
/// a few bytes further into a page than its source.
const PAGE: usize = 4096;

/// A file range. On plaintext connections, the kernel sends it without copying.
pub trait FilePart: Debug + Send + Sync {
    /// Returns the size of the range, in bytes.
    fn size(&self) -> usize;

    /// Sends this file range to the socket `to`, starting `sent` bytes into the range, for as many
    /// bytes as the socket accepts. Returns the number sent, or 0 at end of file.
    fn send(&self, to: BorrowedFd<'_>, sent: usize) -> io::Result<usize>;

    /// Reads this file range into the buffer `into`, starting `sent` bytes into the range. The
    /// buffer must not be longer than the rest of the range. Returns the number of bytes read, or 0
    /// at end of file.
    fn read(&self, into: &mut [u8], sent: usize) -> io::Result<usize>;
}

/// An encoded response, including its length prefix, in one or more parts.
#[derive(Debug, Default)]
pub struct Response {
    pub parts: Vec<Bytes>,
    /// The rest of the response, sent after `parts`. Each element is a file range, together with
    /// the in-memory bytes that are sent right after that range.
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
    pub fn size(&self) -> usize {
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

    pub(crate) async fn send<L: Accepting>(self, to: &mut Stream<L::Stream>) -> io::Result<()> {
        if self.files.is_empty() {
            return write_all(to, self.parts).await;
        }
        let Some(to) = to.as_plaintext().and_then(L::as_tcp) else {
            return self.copy(to).await;
        };
        // Set `TCP_CORK`, so that the kernel combines the parts into full packets. Otherwise each
        // small part would be sent as a separate packet and wake the receiver.
        cork(to, true)?;
        write_all(to, self.parts).await?;
        for (file, after) in self.files {
            send_file(to, &*file).await?;
            write_all(to, after).await?;
        }
        cork(to, false)
    }

    /// Sends the response by copying all its parts, including file ranges, through one buffer.
    /// Small parts thus share one write and one TLS record.
    async fn copy(self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let size = self.size().min(COPY_BUFFER);
        let mut buffer = vec![0; size + PAGE];
        let start = (PAGE / 2).wrapping_sub(buffer.as_ptr().addr()) % PAGE;
        let mut copier = Copier {
            buffer: &mut buffer[start..start + size],
            filled: 0,
            to,
        };
        copier.push_parts(&self.parts).await?;
        for (file, after) in &self.files {
            copier
                .push(file.size(), |into, sent| file.read(into, sent))
                .await?;
            copier.push_parts(after).await?;
        }
        copier.to.write_all(&copier.buffer[..copier.filled]).await?;
        copier.to.flush().await
    }
}

/// A write buffer that is filled in place.
struct Copier<'a, W> {
    buffer: &'a mut [u8],
    filled: usize,
    to: W,
}

impl<W: AsyncWrite + Unpin> Copier<'_, W> {
    async fn push_parts(&mut self, parts: &[Bytes]) -> io::Result<()> {
        for part in parts {
            let read = |into: &mut [u8], sent: usize| io::Read::read(&mut &part[sent..], into);
            self.push(part.len(), read).await?;
        }
        Ok(())
    }

    async fn push(
        &mut self,
        size: usize,
        read: impl Fn(&mut [u8], usize) -> io::Result<usize>,
    ) -> io::Result<()> {
        let mut sent = 0;
        while sent < size {
            if self.filled == self.buffer.len() {
                self.to.write_all(self.buffer).await?;
                self.filled = 0;
            }
            let end = self.buffer.len().min(self.filled + size - sent);
            let more = read(&mut self.buffer[self.filled..end], sent)?;
            if more == 0 {
                return Err(truncated());
            }
            self.filled += more;
            sent += more;
        }
        Ok(())
    }
}

fn truncated() -> io::Error {
    io::Error::other("a log was truncated while it was being sent")
}

async fn send_file(to: &TcpStream, file: &dyn FilePart) -> io::Result<()> {
    let mut sent = 0;
    while sent < file.size() {
        let send = || file.send(to.as_fd(), sent);
        match to.async_io(Interest::WRITABLE, send).await? {
            0 => return Err(truncated()),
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
