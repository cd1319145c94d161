//! Requests a token over HTTP, with OAuth's client credentials grant.
//!
//! Invariant: redirects are not followed, so the client secret goes only to the configured host.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use kuorum_security::TokenEndpoint;
use kuorum_security::oauth::{self, MAX_RESPONSE_LEN, Token};
use kuorum_transport::tcp;
use kuorum_transport::tls::{self, Connector};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;

use super::{connector, no_token};
use crate::config::security::BoxError;
use crate::error::ClientError;

pub(super) struct Endpoint {
    options: TokenEndpoint,
    is_https: bool,
    /// The value of the `Host` header, which has a port only if the URL has one.
    host: String,
    address: String,
    path: String,
    connector: OnceCell<Connector>,
}

/// Shows only the address, because the rest of a URL may carry a credential.
impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

impl TryFrom<&TokenEndpoint> for Endpoint {
    type Error = ClientError;

    fn try_from(options: &TokenEndpoint) -> Result<Self, ClientError> {
        let invalid = || no_token("sasl.oauthbearer.token.endpoint.url is not a valid URL");
        let uri: Uri = options.url.parse().map_err(|_| invalid())?;
        let is_https = uri.scheme_str() == Some("https");
        let authority = uri.authority().ok_or_else(invalid)?.as_str();
        let host = authority.rsplit('@').next().unwrap_or(authority);
        let address = match (uri.host() == Some(host), is_https) {
            (true, true) => format!("{host}:443"),
            (true, false) => format!("{host}:80"),
            (false, _) => uri.port().map(|_| host.to_owned()).ok_or_else(invalid)?,
        };
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Self {
            options: options.clone(),
            is_https,
            host: host.to_owned(),
            address,
            path: format!("{}{}", uri.path(), query.unwrap_or_default()),
            connector: OnceCell::new(),
        })
    }
}

impl Endpoint {
    /// Requests an OAuth token from the token endpoint. If the endpoint is unavailable, the error
    /// is retriable. If it rejects the request, the error is `Authentication`, which is not
    /// retried.
    pub(super) async fn fetch(&self, now_ms: i64) -> Result<Token, ClientError> {
        let open = || connector((*self.options.tls).clone());
        let connector = match self.is_https {
            true => Some(self.connector.get_or_try_init(open).await?),
            false => None,
        };
        let address = &self.address;
        let (why, is_retriable) = match self.send(connector).await {
            Ok((status, body)) => match oauth::parse_token_response(status, &body, now_ms) {
                Ok(token) => return Ok(token),
                Err(error) => (error.to_string(), error.is_retriable()),
            },
            Err(error) => {
                let io = error.downcast_ref::<std::io::Error>();
                let is_rejected = tls::explain(&*error).is_some()
                    || io.is_some_and(|io| io.kind() == std::io::ErrorKind::PermissionDenied);
                (error.to_string(), !is_rejected)
            }
        };
        let error = no_token(format_args!("{address}: {why}"));
        match is_retriable {
            true => Err(ClientError::cannot_connect(error)),
            false => Err(error),
        }
    }

    async fn send(&self, connector: Option<&Connector>) -> Result<(u16, Bytes), BoxError> {
        let stream = tcp::connect(&self.address).await?;
        match connector {
            Some(tls) => self.post(tls.handshake(&self.address, stream).await?).await,
            None => self.post(stream).await,
        }
    }

    async fn post<S>(&self, stream: S) -> Result<(u16, Bytes), BoxError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let form = oauth::token_request(&self.options);
        let request = Request::post(&self.path)
            .header(HOST, &self.host)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, oauth::CONTENT_TYPE)
            .header(AUTHORIZATION, form.authorization.expose())
            .body(Full::new(Bytes::from(form.body)))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // Drive the HTTP connection in its own task, which ends when the request and the response
        // are dropped.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_LEN).collect().await?;
        Ok((head.status.as_u16(), body.to_bytes()))
    }
}
