//! Tokens are signed with a replicated key, so they work on every node without a log entry.
//!
//! A node records the last use of up to 262,144 tokens. At that limit, it forgets the uses of the
//! older half.

use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, SystemTime},
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use prost::Message;
use ring::hmac::{self, HMAC_SHA256, Key};

use crate::{
    lock,
    proto::{Claims, Secrets},
};

/// The most tokens whose last use is recorded. A login with a remembered password is cheap, so its
/// cost does not bound their number.
const USES_MAX: usize = 1 << 18;

type Signature = [u8; 32];

#[derive(Debug)]
pub(crate) struct Tokens {
    /// A token expires after this long without use.
    ttl: Duration,
    /// A token also expires this long after its login.
    lifetime: Option<Duration>,
    /// When each token was last used on this node.
    used_at: Mutex<HashMap<Signature, Duration>>,
}

/// A token whose signature is not checked yet.
pub(super) struct Token {
    pub(super) claims: Claims,
    signature: Signature,
}

/// Unix time.
pub(super) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn key(secrets: &Secrets) -> Key {
    Key::new(HMAC_SHA256, &secrets.token_key)
}

impl Token {
    pub(super) fn issue(secrets: &Secrets, claims: &Claims) -> String {
        let claims = claims.encode_to_vec();
        BASE64.encode([&claims, hmac::sign(&key(secrets), &claims).as_ref()].concat())
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let bytes = BASE64.decode(text.strip_prefix(b"Bearer ").unwrap_or(text)).ok()?;
        let (claims, &signature) = bytes.split_last_chunk()?;
        Some(Self { claims: Claims::decode(claims).ok()?, signature })
    }
}

impl Tokens {
    pub(crate) fn new(ttl: Duration, lifetime: Option<Duration>) -> Self {
        Self { ttl, lifetime, used_at: Mutex::default() }
    }

    /// Returns whether the token is genuine and has not expired, and renews it if so.
    pub(super) fn accept(&self, secrets: &Secrets, token: &Token, now: Duration) -> bool {
        let claims = token.claims.encode_to_vec();
        hmac::verify(&key(secrets), &claims, &token.signature).is_ok() && self.renew(token, now)
    }

    /// Records a use of a genuine token, unless it has expired. Returns whether it has not.
    ///
    /// This cannot undo a revocation: each call checks the signature and the password's generation.
    pub(super) fn renew(&self, token: &Token, now: Duration) -> bool {
        let Token { claims, signature } = token;
        let mut used_at = lock(&self.used_at);
        let issued_at = Duration::from_millis(claims.issued_at);
        if self.lifetime.is_some_and(|lifetime| now.saturating_sub(issued_at) >= lifetime) {
            return false;
        }
        let is_recent = |at: &Duration| now.saturating_sub(*at) < self.ttl;
        if let Some(last) = used_at.get_mut(signature).filter(|last| is_recent(last)) {
            *last = now;
        } else if is_recent(&issued_at) {
            // Expired tokens are removed only when the map would otherwise have to grow.
            if used_at.len() == used_at.capacity() {
                used_at.retain(|_, last| is_recent(last));
                // Without free space, the next few tokens would each repeat the search.
                let count = used_at.len();
                used_at.reserve(count / 2);
            }
            if used_at.len() >= USES_MAX {
                forget_older_half(&mut used_at);
            }
            used_at.insert(*signature, now);
        } else {
            return false;
        }
        true
    }
}

/// A token whose use is forgotten lasts only from its login, as after a restart.
fn forget_older_half(used_at: &mut HashMap<Signature, Duration>) {
    let mut times: Vec<Duration> = used_at.values().copied().collect();
    let (_, &mut median, _) = times.select_nth_unstable(used_at.len() / 2);
    used_at.retain(|_, last| *last > median);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_while_it_is_used_and_cannot_be_altered() {
        let [secrets, other] = [1, 1].map(|id| Secrets::generate(id).unwrap());
        let claims = Claims { name: "a".into(), ..Claims::default() };
        let token = || Token::parse(Token::issue(&secrets, &claims).as_bytes()).unwrap();
        let [busy, idle] = [10, 10].map(|ttl| Tokens::new(Duration::from_secs(ttl), None));
        let altered = Token { claims: Claims { name: "root".into(), ..claims }, ..token() };
        assert!(!busy.accept(&secrets, &altered, Duration::ZERO));
        assert!(!busy.accept(&other, &token(), Duration::ZERO));
        let accepts = |node: &Tokens, at| node.accept(&secrets, &token(), Duration::from_secs(at));
        assert_eq!([9, 18, 28, 29].map(|at| accepts(&busy, at)), [true, true, false, false]);
        assert!(!accepts(&idle, 10));
    }

    #[test]
    fn use_does_not_prolong_a_lifetime() {
        let tokens = Tokens::new(Duration::from_secs(10), Some(Duration::from_secs(20)));
        let token = Token { claims: Claims::default(), signature: Signature::default() };
        let renews = |at| tokens.renew(&token, Duration::from_secs(at));
        assert_eq!([9, 18, 19, 20].map(renews), [true, true, true, false]);
    }

    #[test]
    fn at_the_limit_the_least_recently_used_tokens_are_forgotten() {
        let tokens = Tokens::new(Duration::from_secs(1), None);
        let token = |number: usize| {
            let mut signature = Signature::default();
            signature[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
            Token { claims: Claims::default(), signature }
        };
        for number in 0..=USES_MAX {
            assert!(tokens.renew(&token(number), Duration::from_micros(number as u64)));
        }
        assert_eq!(lock(&tokens.used_at).len(), USES_MAX / 2);
        assert!(!tokens.renew(&token(1), Duration::from_secs(1)));
        assert!(tokens.renew(&token(USES_MAX - 1), Duration::from_secs(1)));
    }
}
