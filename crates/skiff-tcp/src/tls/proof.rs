//! A remote party's verified certificate, and whether it is still acceptable.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use rustls::pki_types::{CertificateDer, UnixTime};
use skiff_transport::{Cause, CertificateStatus, Envelope};

use super::{
    Identity, Mode, Role,
    authorize::authorize,
    certificate::{Chain, date, describe_holder, parse, seconds, summarize},
    credentials::Credentials,
    hosts,
};
use crate::refusal::Verdict;

/// What the remote party of a socket proved in the handshake.
#[derive(Debug)]
pub(crate) struct Proof {
    identity: Identity,
    /// Whether the certificate names hosts instead of an identity.
    pub(super) names_hosts: bool,
    pub(super) summary: CertificateStatus,
    pub(super) chain: Chain,
    /// The earliest expiry in the chain.
    expires: i64,
    /// The chain that this side presented.
    own_chain: Chain,
    /// Whether the remote party accepted the socket.
    is_server: bool,
    /// The time at which the handshake found the chain valid. A check against reloaded credentials
    /// uses this time too, so that a reload does not end a connection because of expiry.
    verified_at: UnixTime,
    /// The generation of the credentials that last verified the chain.
    generation: AtomicU64,
    /// How many trusted CAs had expired when the chain was last checked against them.
    expired_cas: AtomicUsize,
}

impl Proof {
    /// Checks the identity in a chain that the handshake, begun at `began`, has verified.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        is_server: bool,
        began: UnixTime,
        own: &Credentials,
    ) -> Result<Self, String> {
        let refused = |reason| format!("the remote certificate is unusable: {reason}");
        let holder = if own.names_hosts {
            hosts::describe_holder(chain, &own.identity.cluster)
        } else {
            describe_holder(chain)
        };
        let (identity, summary) = holder.map_err(refused)?;
        if identity.cluster != own.identity.cluster {
            return Err(format!(
                "the remote certificate belongs to cluster `{}`, the local one to `{}`",
                identity.cluster, own.identity.cluster
            ));
        }
        if is_server && identity.role != Role::Peer {
            return Err(format!(
                "the remote certificate {identity} is a client's and cannot serve"
            ));
        }
        let others = chain.iter().filter_map(|der| Some(summarize(&parse(der).ok()?)));
        let (starts, expires) = others.fold((i64::MIN, i64::MAX), |(starts, expires), one| {
            (starts.max(one.not_before), expires.min(one.not_after))
        });
        // The chain may have become valid only during the handshake.
        let starts = Duration::from_secs(starts.try_into().unwrap_or(0));
        let verified_at = began.max(UnixTime::since_unix_epoch(starts).min(UnixTime::now()));
        let trusted = if own.names_hosts {
            // rustls has checked only one usage, which would admit every client of the CA.
            own.verify(chain, is_server, verified_at)
        } else {
            // rustls does not check whether the trusted CA itself has expired.
            own.trust.check(chain, is_server, verified_at)
        };
        trusted.map_err(|reason| format!("the remote certificate {reason}"))?;
        // `describe_holder` has refused an empty chain.
        let allowed = own.rules.check_names(&chain[0]);
        allowed.map_err(|reason| format!("the remote certificate {reason}"))?;
        Ok(Self {
            identity,
            names_hosts: own.names_hosts,
            summary,
            chain: chain.into(),
            expires,
            own_chain: Arc::clone(&own.chain),
            is_server,
            verified_at,
            generation: AtomicU64::new(own.generation),
            expired_cas: AtomicUsize::new(own.trust.expired_count(seconds(verified_at))),
        })
    }

    pub(crate) fn uri(&self) -> &str {
        &self.summary.subject
    }

    pub(crate) fn is_client(&self) -> bool {
        self.identity.role != Role::Peer
    }

    pub(crate) fn authorize(&self, envelope: &Envelope) -> Verdict {
        if self.names_hosts {
            hosts::authorize(&self.chain, envelope)
        } else {
            authorize(&self.identity, envelope)
        }
    }

    /// Whether this side would present another certificate now, or none.
    pub(super) fn is_outdated(&self, own: &Credentials) -> bool {
        self.own_chain != own.chain || (self.is_server && own.pem.mode == Mode::Accept)
    }

    /// Whether [`check`](Self::check) has to verify signatures.
    pub(super) fn needs_verification(&self, own: &Credentials) -> bool {
        self.generation.load(Ordering::Relaxed) < own.generation
    }

    /// Checks that the socket may stay open. Expiry ends only a client's connections: ending those
    /// between members would turn a late renewal into an outage.
    pub(super) fn check(&self, own: &Credentials, now: i64) -> Result<(), String> {
        let uri = self.uri();
        if self.is_client() && self.expires < now {
            return Err(format!("the certificate {uri} {} {}", Cause::Expiry, date(self.expires)));
        }
        let expired = own.trust.expired_count(now);
        // Verifying signatures is expensive, so the chain is checked only when the number of
        // expired CAs has changed.
        if self.is_client() && self.expired_cas.load(Ordering::Relaxed) != expired {
            let trusted = own.trust.check(&self.chain, false, UnixTime::now());
            trusted.map_err(|reason| format!("the certificate {uri} {reason}"))?;
            self.expired_cas.store(expired, Ordering::Relaxed);
        }
        if self.needs_verification(own) {
            own.verify(&self.chain, self.is_server, self.verified_at)
                .map_err(|reason| format!("the certificate {uri} {reason}"))?;
            self.generation.store(own.generation, Ordering::Relaxed);
        }
        Ok(())
    }
}
