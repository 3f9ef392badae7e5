//! The commands that start a new instance's only member and add others.

use std::{fmt, path::Path};

use skiff::Address;

use super::quoted;

pub(crate) struct NextSteps<'a> {
    pub(crate) dir: &'a Path,
    /// `None` if the node's address is unknown.
    pub(crate) listen: Option<&'a Address>,
    pub(crate) advertise: Option<&'a Address>,
    pub(crate) cluster: &'a str,
    /// The directory of the node's certificate.
    pub(crate) tls: Option<&'a Path>,
    /// The options for peer certificates of an outside CA, each after a space; empty without them.
    pub(crate) peer_flags: &'a str,
    pub(crate) is_etcd: bool,
    /// The node's file for `skiff serve`.
    pub(crate) config: Option<&'a Path>,
    /// Whether the instance continues the data of another.
    pub(crate) is_restored: bool,
}

impl fmt::Display for NextSteps<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |address: Option<&Address>| quoted(address.map_or("ADDRESS", Address::as_str));
        let dir = quoted(self.dir);
        let listen = text(self.listen);
        let address = text(self.advertise.or(self.listen));
        let advertise = self.advertise.map_or(String::new(), |_| format!(" --advertise {address}"));
        let cluster = match self.cluster {
            "skiff" => String::new(),
            name => format!(" --cluster {}", quoted(name)),
        };
        let tls = match self.tls {
            Some(dir) => Some(format!(" --tls {}", quoted(dir))),
            None if self.peer_flags.is_empty() => None,
            None => Some(self.peer_flags.to_owned()),
        };
        // Without TLS, `skiff serve` refuses an address other than loopback unless it has
        // `--insecure`.
        let is_insecure = tls.is_none() && self.listen.is_some_and(|at| !at.is_loopback());
        let (own, others) = match tls.as_deref() {
            Some(tls) if self.tls.is_some() => (tls, " --tls CERT_DIR"),
            // Each host usually has its own peer certificate at the same path.
            Some(peer_flags) => (peer_flags, peer_flags),
            None if is_insecure => (" --insecure", " --insecure"),
            None => ("", ""),
        };
        let etcd = if self.is_etcd { " --etcd CLIENT_ADDRESS" } else { "" };
        if self.is_restored && !self.is_etcd {
            f.write_str("(if the directory belongs to your own program, start that instead of `skiff serve`;\n \
                 nodes that have a list of peers join without `member add`)\n")?;
        }
        match self.config.map(quoted) {
            Some(file) => writeln!(f, "start it:     its service, or skiff serve --config {file}")?,
            None => writeln!(
                f,
                "start it:     skiff serve --data-dir {dir} --listen {listen}{advertise} \
                 --no-bootstrap{cluster}{own}{etcd}"
            )?,
        }
        writeln!(
            f,
            "start others: skiff serve --data-dir NEW_DIR --listen ADDRESS \
             --no-bootstrap{cluster}{others}{etcd}"
        )?;
        let tls = tls.unwrap_or_default();
        write!(f, "add each:     skiff member add ADDRESS --nodes {address}{cluster}{tls}")?;
        if tls.is_empty() && !is_insecure {
            f.write_str(
                "\nthese commands use no TLS; in a TLS cluster, add --tls DIR to each, or \
                 --peer-cert-file with its key and CAs",
            )?;
        }
        if is_insecure {
            f.write_str(
                "\nwith --insecure, anyone who reaches a node can read and change its data; to \
                 use --tls instead (see `skiff cert init --help`), or --peer-cert-file",
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_work_off_loopback() {
        let listen = Address::listen("0.0.0.0:1").unwrap();
        let advertise = "a:1".parse().unwrap();
        let listen = Some(&listen);
        let advertise = Some(&advertise);
        let steps = NextSteps {
            dir: Path::new("d"),
            config: None,
            listen,
            advertise,
            cluster: "c\r",
            tls: None,
            peer_flags: "",
            is_etcd: false,
            is_restored: false,
        };
        let serve = r"--listen 0.0.0.0:1 --advertise a:1 --no-bootstrap --cluster $'c\r'";
        assert!(steps.to_string().contains(&format!("{serve} --insecure\n")), "{steps}");
        let secure = NextSteps { tls: Some(Path::new("my certs/a")), ..steps }.to_string();
        assert!(secure.contains(&format!("{serve} --tls 'my certs/a'\n")), "{secure}");
        assert!(secure.ends_with(r"--nodes a:1 --cluster $'c\r' --tls 'my certs/a'"), "{secure}");
        assert!(!secure.contains("--insecure"), "{secure}");
        let outside = NextSteps { peer_flags: " --peer-cert-file p", ..steps }.to_string();
        assert!(outside.lines().all(|line| line.ends_with(" --peer-cert-file p")), "{outside}");
        assert!(!outside.contains("--insecure"), "{outside}");
    }
}
