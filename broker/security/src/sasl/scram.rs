//! The messages of SCRAM (RFC 5802 and RFC 7677).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{
    AuthError, ClientError, Credentials, Login, Verifier, check_authzid, escape_name,
    split_gs2_header, unescape_name, utf8,
};
use crate::credential::ITERATIONS;
use crate::{Principal, ScramCredential, ScramMechanism, Secret, SecretBytes};

/// The size limit of a SCRAM message. It is small, because the first message stays in memory until
/// the second arrives.
const MAX_MESSAGE_LEN: usize = 16 * 1024;
/// The highest iteration count that a client accepts. It exceeds Kafka's limit, since other servers
/// allow more, but keeps a server from occupying the client for minutes.
const MAX_CLIENT_ITERATIONS: u32 = 1_000_000;
/// The GS2 header `n,,` (no channel binding, no authorization id) in base64.
const PLAIN_HEADER: &str = "biws";

/// The server's side of a SCRAM exchange, after it has sent its first message.
#[derive(Debug)]
pub(super) struct Server {
    mechanism: ScramMechanism,
    /// The user name, or `None` if the user is unknown. That login fails only at the last step, so
    /// that it looks like a wrong password.
    user: Option<String>,
    credential: ScramCredential,
    header: String,
    client_nonce: String,
    nonce: String,
    transcript: Secret,
}

impl Server {
    pub(super) fn start(
        mechanism: ScramMechanism,
        message: &[u8],
        server_nonce: &str,
        verifier: &Verifier,
        credentials: &dyn Credentials,
    ) -> Result<(Self, SecretBytes), AuthError> {
        if message.len() > MAX_MESSAGE_LEN {
            return Err(AuthError::Malformed("the SCRAM message is too long"));
        }
        let message = utf8(message)?;
        let (authzid, bare) = split_gs2_header(message)?;
        let mut fields = bare.split(',');
        let (Some(user), Some(client_nonce)) = (field(&mut fields, "n="), field(&mut fields, "r="))
        else {
            return Err(AuthError::Malformed("expected n=user,r=nonce"));
        };
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(AuthError::DelegationToken);
        }
        let user = unescape_name(user)?;
        check_authzid(authzid.as_deref(), &user)?;

        let false_credential = verifier.false_credential(&user, mechanism, credentials);
        let (user, credential) = match credentials.scram(&user, mechanism) {
            Some(credential) => (Some(user), credential),
            None => (None, false_credential),
        };
        let nonce = format!("{client_nonce}{server_nonce}");
        let salt = BASE64_STANDARD.encode(credential.salt.expose());
        let response = format!("r={nonce},s={salt},i={}", credential.iterations);
        let server = Self {
            mechanism,
            user,
            credential,
            header: BASE64_STANDARD.encode(&message[..message.len() - bare.len()]),
            client_nonce: client_nonce.to_owned(),
            nonce,
            transcript: format!("{bare},{response}").into(),
        };
        Ok((server, response.into_bytes().into()))
    }

    pub(super) fn finish(self, message: &[u8]) -> Result<(Login, SecretBytes), AuthError> {
        let malformed = || AuthError::Malformed("expected c=header,r=nonce,p=proof");
        let (signed, proof) = utf8(message)?.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof = Secret::new(BASE64_STANDARD.decode(proof).map_err(|_| malformed())?);
        let mut fields = signed.split(',');
        let header = field(&mut fields, "c=").ok_or_else(malformed)?;
        let nonce = field(&mut fields, "r=").ok_or_else(malformed)?;
        // In SCRAM, the `c=` field of the client's final message repeats the header of its first
        // message. Also accept the header with the authorization id left out. Some clients may send
        // it that way, because Kafka does not check the field.
        if header != self.header && header != PLAIN_HEADER {
            return Err(AuthError::Malformed("c= does not repeat the header"));
        }
        // The client must repeat the nonce that the server sent. Also accept it with the client's
        // own nonce prepended once more, which is what librdkafka before 2.6.1 sends.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(AuthError::Nonce);
        }

        let Self {
            mechanism,
            credential,
            ..
        } = &self;
        let transcript = format!("{},{signed}", self.transcript.expose());
        let signature = mechanism.hmac(&credential.stored_key, transcript.as_bytes());
        let proven = proof.expose().len() == mechanism.key_len()
            && mechanism.hash(&xor(&proof, &signature)) == credential.stored_key;
        let user = self.user.as_deref().ok_or(AuthError::UnknownUser)?;
        if !proven {
            return Err(AuthError::WrongPassword(Principal::user(user)));
        }
        let response = server_final(*mechanism, &credential.server_key, &transcript);
        Ok((
            Login::with_credential(user, *mechanism, credential),
            response,
        ))
    }
}

/// The client's side of a SCRAM exchange, after it has sent its first message.
#[derive(Debug)]
pub(super) struct Client {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    bare: String,
}

impl Client {
    pub(super) fn start(
        mechanism: ScramMechanism,
        user: &str,
        password: &Secret,
        nonce: &str,
    ) -> (Self, SecretBytes) {
        let bare = format!("n={},r={nonce}", escape_name(user));
        let message = format!("n,,{bare}").into_bytes().into();
        (
            Self {
                mechanism,
                password: password.clone(),
                nonce: nonce.to_owned(),
                bare,
            },
            message,
        )
    }

    /// Answers the server's challenge. Returns the client's final message, and the reply that the
    /// server must send to prove that it knows the credential too.
    pub(super) fn prove(
        &self,
        challenge: &[u8],
    ) -> Result<(SecretBytes, SecretBytes), ClientError> {
        let challenge = str::from_utf8(challenge).map_err(|_| ClientError::Malformed)?;
        let mut fields = challenge.split(',');
        let mut next = |name| field(&mut fields, name).ok_or(ClientError::Malformed);
        let nonce = next("r=")?;
        let salt = BASE64_STANDARD
            .decode(next("s=")?)
            .map_err(|_| ClientError::Malformed)?;
        let iterations: u32 = next("i=")?.parse().map_err(|_| ClientError::Malformed)?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ClientError::Nonce);
        }
        if !(*ITERATIONS.start()..=MAX_CLIENT_ITERATIONS).contains(&iterations) {
            return Err(ClientError::Iterations(iterations));
        }

        let mechanism = self.mechanism;
        let signed = format!("c={PLAIN_HEADER},r={nonce}");
        let transcript = format!("{},{challenge},{signed}", self.bare);
        let salted = mechanism.salt_password(&self.password, &salt, iterations);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&client_key), transcript.as_bytes());
        let proof = BASE64_STANDARD.encode(xor(&client_key, &signature).expose());
        let expected = server_final(
            mechanism,
            &mechanism.hmac(&salted, b"Server Key"),
            &transcript,
        );
        Ok((format!("{signed},p={proof}").into_bytes().into(), expected))
    }
}

fn server_final(mechanism: ScramMechanism, key: &SecretBytes, transcript: &str) -> SecretBytes {
    let signature = mechanism.hmac(key, transcript.as_bytes());
    format!("v={}", BASE64_STANDARD.encode(signature.expose()))
        .into_bytes()
        .into()
}

/// The next field's value, if the field has this name and is not empty.
fn field<'a>(fields: &mut impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    fields
        .next()?
        .strip_prefix(name)
        .filter(|value| !value.is_empty())
}

fn xor(left: &SecretBytes, right: &SecretBytes) -> SecretBytes {
    Secret::new(
        left.expose()
            .iter()
            .zip(right.expose())
            .map(|(a, b)| a ^ b)
            .collect(),
    )
}
