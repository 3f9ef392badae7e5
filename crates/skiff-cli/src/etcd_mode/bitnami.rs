//! Adapts to a service that was written for Bitnami's image of etcd.
//!
//! That image sets the directory itself, so such a service names none, and mounts its volume below
//! `/bitnami`. In etcd's default directory, the data would be lost with the container.

use std::path::Path;

use super::{input::Input, value::Value};
use crate::config::Source;

/// Bitnami's image does not start without this variable, unless it is given a password for `root`.
pub(super) const VARIABLE: &str = "ALLOW_NONE_AUTHENTICATION";

/// For a process with [`VARIABLE`]. `root` is `/`, except in tests.
pub(super) fn choose_directory(input: &mut Input, root: &Path) {
    if input.get("data-dir").is_some() {
        return;
    }
    let default = input.data_dir().text;
    // A node that has its data in the default directory must not start empty elsewhere.
    if root.join("bitnami").is_dir() && !Path::new(&default).exists() {
        let dir = root.join("bitnami/etcd/data");
        let source = Source::Variable(VARIABLE.to_owned());
        input.values.insert("data-dir", Value::new(&dir.to_string_lossy(), source));
        return;
    }
    input.warnings.push(format!(
        "{VARIABLE} is a setting of Bitnami's image, but the data is in {default}, and not on a \
         volume at /bitnami; set ETCD_DATA_DIR to a directory that outlasts the container"
    ));
}

/// That image also listens on all addresses, so such a service may name no listener.
pub(super) fn check_listeners(input: &mut Input) {
    if input.get("listen-client-urls").is_none() {
        input.warnings.push(format!(
            "{VARIABLE} is a setting of Bitnami's image, but this node listens only on localhost; \
             for other containers, set ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_without_a_listener_gets_a_warning() {
        let mut input = Input::default();
        check_listeners(&mut input);
        input.values.insert("listen-client-urls", Value::by_default("http://0.0.0.0:2379"));
        check_listeners(&mut input);
        assert!(matches!(&input.warnings[..], [one] if one.contains("ETCD_LISTEN_CLIENT_URLS")));
    }

    #[test]
    fn the_volume_is_used_if_it_exists_and_no_directory_is_named() {
        let root = tempfile::tempdir().unwrap();
        let mut input = Input::default();
        choose_directory(&mut input, root.path());
        assert_eq!(input.data_dir().text, "default.etcd");
        assert!(input.warnings[0].contains("ETCD_DATA_DIR"));

        std::fs::create_dir(root.path().join("bitnami")).unwrap();
        choose_directory(&mut input, root.path());
        assert_eq!(Path::new(&input.data_dir().text), root.path().join("bitnami/etcd/data"));

        input.values.insert("data-dir", Value::by_default("named"));
        choose_directory(&mut input, root.path());
        assert_eq!(input.data_dir().text, "named");
    }
}
