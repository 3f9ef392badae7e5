//! Hosts in separate network namespaces, on which the commands of `docs/deployment.md` run.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
};

use skiff::{Client, Status, Tls, transport::TlsStatus};
use skiff_kv::Kv;
use tokio::runtime::{Builder, Runtime};

use crate::common::{SKIFF, TIMEOUT, eventually, finish, output_text, print_line, skip, such_that};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];

/// The steps of a CA rotation in `docs/tls.md`, each with its files and its check.
pub(crate) fn rotate_ca(lab: &Lab, admin: &Client<Kv>) {
    let step = |name: &str, files: &str, is_done: &dyn Fn(&TlsStatus) -> bool| {
        lab.run(&format!(
            "skiff cert rotate-ca ~/certs {name}
             for node in a b c; do for file in {files}; do
               scp ~/certs/$node/$file $node.example.com:
               ssh $node.example.com sudo install -m 600 -o skiff -g skiff $file /etc/skiff/tls/
             done; done"
        ));
        lab.until_tls(admin, &NODES, is_done);
    };
    let old = lab.until(admin, "a", |_| true).tls.unwrap().certificate.issuer;
    step("trust", "ca.crt", &|tls| tls.authorities.len() == 2);
    step("reissue", "tls.key tls.crt", &|tls| {
        let links = tls.links.iter().filter_map(|link| link.certificate.as_ref());
        links.chain([&tls.certificate]).all(|certificate| certificate.issuer != old)
    });
    step("drop", "ca.crt", &|tls| tls.authorities.len() == 1);
}

/// The `index`th shell block after a heading of the guide.
pub(crate) fn block(heading: &str, index: usize) -> String {
    block_of("docs/deployment.md", "```sh\n", heading, index)
}

/// The commands of a step of the restore. They are marked as `bash`, because the `sh` blocks of
/// their page run on one machine.
pub(crate) fn restore_step(heading: &str) -> String {
    block_of("docs/backups.md", "```bash\n", heading, 0)
}

fn block_of(page: &str, fence: &str, heading: &str, index: usize) -> String {
    let guide = fs::read_to_string(Path::new(REPOSITORY).join(page)).unwrap();
    let section = guide.split_once(&format!("# {heading}")).unwrap().1;
    section.split(fence).nth(index + 1).unwrap().split_once("```").unwrap().0.to_owned()
}

pub(crate) fn addresses(hosts: [&str; 3]) -> Vec<String> {
    hosts.map(|host| format!("{host}.example.com:7001")).into()
}

/// The workstation.
pub(crate) struct Lab {
    pub(crate) dir: PathBuf,
    pub(crate) runtime: Runtime,
}

impl Lab {
    /// Runs the current test again in new namespaces, where it calls `scenario`.
    pub(crate) fn isolate(scenario: fn(&Self)) {
        if let Some(dir) = env::var_os("SKIFF_TEST_LAB") {
            return scenario(&Self::new(dir.into()));
        }
        // The process namespace ends every node with the test.
        let isolated = || {
            let mut unshare = Command::new("unshare");
            unshare.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
            unshare
        };
        let probe = isolated().args(["ip", "link", "add", "type", "veth"]).output();
        if !probe.is_ok_and(|output| output.status.success()) {
            return skip("network namespaces need root and iproute2");
        }
        let dir = tempfile::tempdir().unwrap();
        let mut test = isolated();
        let name = thread::current().name().unwrap().to_owned();
        test.arg(env::current_exe().unwrap())
            .args(["--exact", &name, "--include-ignored"])
            .env("SKIFF_TEST_LAB", dir.path());
        let output = test.output().unwrap();
        let journal = |host| fs::read_to_string(dir.path().join(host).join("home/journal"));
        let journals =
            ["a", "b", "c", "d"].map(|host| journal(host).unwrap_or_default()).join("\n");
        assert!(output.status.success(), "{}\n{journals}", output_text(&output));
        print_line(
            output_text(&output).lines().find(|line| line.contains("linearizable")).unwrap(),
        );
    }

    fn new(dir: PathBuf) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Self { dir, runtime }
    }

    pub(crate) fn shell(&self, script: &str) -> Output {
        let mut bash = Command::new("bash");
        let path = format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", self.dir.display());
        bash.env_clear().env("PATH", path).env("SKIFF", SKIFF).env("REPOSITORY", REPOSITORY);
        bash.env("BASH_ENV", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/live/hosts.sh"));
        bash.env("LAB", &self.dir).env("HOME", &self.dir).current_dir(&self.dir);
        bash.env("SKIFF_TLS", self.dir.join("certs/admin"));
        bash.env("SKIFF_NODES", addresses(NODES).join(",")).args(["-c", script]);
        finish(bash)
    }

    #[track_caller]
    pub(crate) fn run(&self, script: &str) {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}\n{}", output_text(&output));
    }

    #[track_caller]
    pub(crate) fn on(&self, host: &str, script: &str) {
        self.run(&format!("ssh {host} \"$(cat <<'END'\n{script}\nEND\n)\""));
    }

    pub(crate) fn install(&self, host: &str) {
        self.on(host, &block("2. Install the files", 0).replace("node=a", &format!("node={host}")));
    }

    pub(crate) fn admin(&self) -> Client<Kv> {
        let _inside = self.runtime.enter();
        let tls = Tls::from_dir(self.dir.join("certs/admin")).unwrap();
        Client::with_tls(tls, addresses(NODES)).unwrap().with_timeout(TIMEOUT)
    }

    #[track_caller]
    pub(crate) fn until(
        &self,
        admin: &Client<Kv>,
        host: &str,
        is_done: impl Fn(&Status) -> bool,
    ) -> Status {
        let address = format!("{host}.example.com:7001");
        let status = || self.runtime.block_on(admin.status(&address)).unwrap();
        eventually("the status", || such_that(status(), &is_done))
    }

    #[track_caller]
    pub(crate) fn until_tls(
        &self,
        admin: &Client<Kv>,
        hosts: &[&str],
        is_done: impl Fn(&TlsStatus) -> bool,
    ) {
        for host in hosts {
            self.until(admin, host, |status| status.tls.as_ref().is_some_and(&is_done));
        }
    }
}
