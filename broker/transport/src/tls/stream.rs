//! A connection that is either plaintext or TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use super::error::{explain, is_certificate_alert};
use crate::connection::AuthenticationError;

#[derive(Debug)]
pub(crate) enum Stream<S> {
    Plaintext {
        stream: S,
        /// The connection's first byte, which was consumed to detect whether the peer speaks TLS.
        /// The next read returns it.
        first: Option<u8>,
    },
    Tls(Box<TlsStream<S>>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream<S> {
    pub(crate) fn plaintext(stream: S) -> Self {
        Self::Plaintext {
            stream,
            first: None,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    pub(crate) fn as_plaintext(&mut self) -> Option<&mut S> {
        match self {
            Self::Plaintext { stream, .. } => Some(stream),
            Self::Tls(_) => None,
        }
    }

    /// Closes the connection. On a TLS connection, first sends the `close_notify` alert if that is
    /// possible without waiting, because OpenSSL clients report an error if they do not receive it.
    pub(crate) fn close_notify(self) {
        if let Self::Tls(mut stream) = self {
            let _ = Pin::new(&mut stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plaintext { stream, first } => match first.take_if(|_| buf.remaining() > 0) {
                Some(byte) => {
                    buf.put_slice(&[byte]);
                    Poll::Ready(Ok(()))
                }
                None => Pin::new(stream).poll_read(cx, buf),
            },
            Self::Tls(stream) => Poll::Ready(match ready!(Pin::new(stream).poll_read(cx, buf)) {
                // Treat a missing TLS `close_notify` alert as a normal end of stream, because many
                // clients omit it. Requests carry their own length, so truncation is still
                // detected.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                Err(error) if is_certificate_alert(&error) => {
                    Err(AuthenticationError::io(explain(&error).unwrap_or_default()))
                }
                result => result,
            }),
        }
    }
}

macro_rules! delegate {
    ($self:ident.$method:ident($($argument:expr),*)) => {
        match $self.get_mut() {
            Self::Plaintext { stream, .. } => Pin::new(stream).$method($($argument),*),
            Self::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plaintext { stream, .. } => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(cx))
    }
}
