//! Converts the certificates of [`skiff_test_support::pki`] to the credentials of the transport.

use skiff_tcp::tls::{Pem, Tls};
use skiff_test_support::pki::{Ca, Holder, bundle};

pub(crate) trait CaExt {
    /// Issues credentials that trust only this CA. `path` is `ROLE/NAME`.
    fn tls(&self, path: &str) -> Tls;
}

impl CaExt for Ca {
    fn tls(&self, path: &str) -> Tls {
        Tls::from_pem(self.issue(path).pem(&[self])).unwrap()
    }
}

pub(crate) trait HolderExt {
    /// The certificate and its key, with the CAs that the holder trusts.
    fn pem(&self, trusted: &[&Ca]) -> Pem;
}

impl HolderExt for Holder {
    fn pem(&self, trusted: &[&Ca]) -> Pem {
        Pem::new(bundle(trusted), &*self.cert, &*self.key)
    }
}
