//! Lets a rustls server verify its clients with a `Trust`.

use std::sync::{Arc, OnceLock};

use kuorum_security::{ClientAuth, TlsVersion};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::Side;
use super::trust::Trust;
use super::{signatures, subject};

tokio::task_local! {
    /// The subject of the certificate that this task's handshake refused. Rustls keeps only
    /// accepted certificates.
    pub(super) static REFUSED_SUBJECT: Arc<OnceLock<String>>;
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<Trust>,
    client_auth: ClientAuth,
    subjects: Vec<DistinguishedName>,
}

impl ClientVerifier {
    pub(super) fn new(trust: Arc<Trust>, client_auth: ClientAuth) -> Self {
        Self {
            subjects: trust.subjects(),
            trust,
            client_auth,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify(certificate, intermediates, Side::Client, now)
            .inspect_err(|_| {
                if let Some(subject) = subject::format(certificate) {
                    let _ = REFUSED_SUBJECT.try_with(|it| it.set(subject));
                }
            })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = self.trust.parse(certificate)?;
        signatures::verify(TlsVersion::Tls12, message, &certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = self.trust.parse(certificate)?;
        signatures::verify(TlsVersion::Tls13, message, &certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signatures::schemes()
    }
}
