//! Checks a password that arrives in the clear, by PLAIN (RFC 4616) or HTTP Basic.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, mem};

use super::{AuthError, Credentials, Login, check_authzid, utf8};
use crate::credential::{DEFAULT_ITERATIONS, salt_from};
use crate::{Principal, ScramCredential, ScramMechanism, Secret, SecretBytes, random};

/// The capacity of each of the password cache's two sets. The cache therefore holds at most twice
/// this many passwords.
const GENERATION_LEN: usize = 5_000;

/// The state that all logins at one node share.
#[derive(Debug)]
pub struct Verifier {
    false_salt_key: SecretBytes,
    cache_key: SecretBytes,
    cache: Mutex<Cache>,
}

/// A cache of passwords that were verified as correct, stored as keyed digests. It has two sets:
/// when the newer one is full, it replaces the older one.
#[derive(Default)]
struct Cache {
    newer: HashSet<Vec<u8>>,
    older: HashSet<Vec<u8>>,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub enum PasswordCheck {
    Done(Result<Login, AuthError>),
    Derive(Derivation),
}

/// A pending password check that needs a key derivation. It takes milliseconds of CPU, so run it
/// off the async runtime.
#[derive(Debug)]
pub struct Derivation {
    verifier: Arc<Verifier>,
    /// The user name, or `None` if the user is unknown. The password is then checked against a fake
    /// credential, so that the timing does not reveal which users exist.
    user: Option<String>,
    password: Secret,
    mechanism: ScramMechanism,
    credential: ScramCredential,
}

impl Verifier {
    /// Creates a verifier. `false_salt_key` derives the fake SCRAM salts that are sent for unknown
    /// users. It should be secret, and the same on every node and across restarts. Otherwise a peer
    /// can tell fake salts from real ones, and learn which users exist.
    pub fn new(false_salt_key: &[u8]) -> Arc<Self> {
        Arc::new(Self {
            false_salt_key: false_salt_key.to_vec().into(),
            cache_key: random::<32>().to_vec().into(),
            cache: Mutex::default(),
        })
    }

    /// Checks a password against the user's entry in `plain_users`. If the user has no entry there,
    /// checks it against the user's SCRAM credential.
    pub fn check_password(
        self: &Arc<Self>,
        user: &str,
        password: Secret,
        plain_users: &BTreeMap<String, Secret>,
        credentials: &dyn Credentials,
    ) -> PasswordCheck {
        if user.is_empty() || password.expose().is_empty() {
            return PasswordCheck::Done(Err(AuthError::Malformed("empty user name or password")));
        }
        if let Some(expected) = plain_users.get(user) {
            return PasswordCheck::Done(if *expected == password {
                Ok(Login::new(user, None))
            } else {
                Err(AuthError::WrongPassword(Principal::user(user)))
            });
        }
        let strongest = ScramMechanism::Sha512;
        let stored = [strongest, ScramMechanism::Sha256]
            .into_iter()
            .find_map(|mechanism| Some((mechanism, credentials.scram(user, mechanism)?)));
        let known_user = stored.is_some().then(|| user.to_owned());
        let (mechanism, credential) = stored.unwrap_or_else(|| {
            (
                strongest,
                self.false_credential(user, strongest, credentials),
            )
        });

        let digest = self.digest(&password, &credential);
        let cache = self.cache();
        if known_user.is_some() && (cache.newer.contains(&digest) || cache.older.contains(&digest))
        {
            return PasswordCheck::Done(Ok(Login::with_credential(user, mechanism, &credential)));
        }
        let verifier = Arc::clone(self);
        PasswordCheck::Derive(Derivation {
            verifier,
            user: known_user,
            password,
            mechanism,
            credential,
        })
    }

    /// Returns a stand-in credential for an unknown user. Its salt is stable, and no password
    /// matches it.
    pub(super) fn false_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        credentials: &dyn Credentials,
    ) -> ScramCredential {
        let key: &SecretBytes = match credentials.false_salt_key() {
            Some(key) => &Secret::new(key.expose().as_bytes().to_vec()),
            None => &self.false_salt_key,
        };
        let no_key = Secret::new(vec![0; mechanism.key_len()]);
        ScramCredential {
            salt: salt_from(mechanism.hmac(key, user.as_bytes()).expose()).into(),
            stored_key: no_key.clone(),
            server_key: no_key,
            iterations: DEFAULT_ITERATIONS,
        }
    }

    /// Returns the digest under which a verified password is cached. The digest also depends on the
    /// `StoredKey` of the user's SCRAM credential, so old cache entries stop matching when the
    /// credential changes.
    fn digest(&self, password: &Secret, credential: &ScramCredential) -> Vec<u8> {
        let key = ScramMechanism::Sha256.hmac(&self.cache_key, credential.stored_key.expose());
        ScramMechanism::Sha256
            .hmac(&key, password.expose().as_bytes())
            .expose()
            .clone()
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Derivation {
    pub fn run(self) -> Result<Login, AuthError> {
        let Self {
            verifier,
            user,
            password,
            mechanism,
            credential,
        } = self;
        let salted =
            mechanism.salt_password(&password, credential.salt.expose(), credential.iterations);
        let stored_key = mechanism.hash(&mechanism.hmac(&salted, b"Client Key"));
        let user = user.ok_or(AuthError::UnknownUser)?;
        if stored_key != credential.stored_key {
            return Err(AuthError::WrongPassword(Principal::user(&user)));
        }
        let digest = verifier.digest(&password, &credential);
        let mut cache = verifier.cache();
        if cache.newer.len() >= GENERATION_LEN {
            cache.older = mem::take(&mut cache.newer);
        }
        cache.newer.insert(digest);
        Ok(Login::with_credential(&user, mechanism, &credential))
    }
}

/// Returns the user and the password of a PLAIN message.
pub(super) fn parse_plain(message: &[u8]) -> Result<(&str, Secret), AuthError> {
    let fields: Vec<&str> = utf8(message)?.splitn(4, '\0').collect();
    let [authzid, user, password] = fields[..] else {
        return Err(AuthError::Malformed(
            "PLAIN needs three fields separated by NUL",
        ));
    };
    check_authzid(Some(authzid).filter(|id| !id.is_empty()), user)?;
    Ok((user, password.into()))
}
