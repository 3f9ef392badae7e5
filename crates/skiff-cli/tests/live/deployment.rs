//! Runs the commands of `docs/deployment.md` on hosts in separate network namespaces, under a checked
//! load: setup with host names and TLS, a CA rotation, a partition and a node replacement.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::{Arc, Mutex},
    thread,
};

use skiff::{Client, Status, Tls, transport::TlsStatus};
use skiff_kv::Kv;
use tokio::runtime::{Builder, Runtime};

use crate::{
    clients::{Clients, UNHURRIED, get},
    common::{PATIENCE, SKIFF, eventually, finish, said, say, skip, such_that},
    history::{End, History},
    store::{Act, Op},
};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const NODES: [&str; 3] = ["a", "b", "c"];

#[test]
fn the_guide_survives_a_rotation_a_partition_and_a_replacement() {
    if let Some(dir) = env::var_os("SKIFF_TEST_LAB") {
        return scenario(&Lab::new(dir.into()));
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
    let (dir, mut test) = (tempfile::tempdir().unwrap(), isolated());
    let name = thread::current().name().unwrap().to_owned();
    test.arg(env::current_exe().unwrap())
        .args(["--exact", &name])
        .env("SKIFF_TEST_LAB", dir.path());
    let output = finish(test);
    let journal = |host| fs::read_to_string(dir.path().join(host).join("home/journal"));
    let journals = ["a", "b", "c", "d"].map(|host| journal(host).unwrap_or_default()).join("\n");
    assert!(output.status.success(), "{}\n{journals}", said(&output));
    say(said(&output).lines().find(|line| line.contains("linearizable")).unwrap());
}

fn scenario(lab: &Lab) {
    lab.run("create_network a b c d");
    lab.run(&block("1. Build the program", 0));
    NODES.into_iter().for_each(|host| lab.install(host));
    lab.on("a", &block("3. Create the cluster", 0));
    NODES.into_iter().for_each(|host| lab.on(host, &block("4. Start the nodes", 0)));
    lab.run(&(block("5. Add the other nodes", 0) + &block("5. Add the other nodes", 1)));

    let (history, asked) = (Arc::new(History::new()), Arc::new(Mutex::new(addresses(NODES))));
    let shop = Some(Tls::from_dir(lab.dir.join("certs/shop")).unwrap());
    let clients = Clients::start(lab.runtime.handle(), &history, &asked, (4, UNHURRIED), shop);
    let admin = lab.admin();
    history.wait_for_more(100);

    let term = lab.until(&admin, "a", Status::is_ready).term;
    rotate_ca(lab, &admin);
    history.wait_for_more(100);
    // With default timeouts, a busy test host can cause an election, which fails commands.
    let has_elected = lab.until(&admin, "a", Status::is_ready).term != term;
    assert!(has_elected || history.failed().is_empty(), "{:?}", history.failed());

    let leader = lab.until(&admin, "a", Status::is_ready).leader.unwrap();
    let others: Vec<&str> = NODES.into_iter().filter(|name| *name != leader).collect();
    lab.run(&format!("blackhole add {leader} {}", others.join(" ")));
    lab.until(&admin, others[0], |status| status.leader.as_ref().is_some_and(|new| *new != leader));
    history.wait_for_more(100);
    assert!(!lab.shell("skiff doctor").status.success(), "the doctor missed the partition");
    lab.run(&format!("blackhole del {leader} {}", others.join(" ")));
    lab.until(&admin, &leader, Status::is_ready);

    lab.run(&block("Replace a node", 0));
    lab.run(&block("1. Build the program", 0).replace("skiff cert", "#").replace("a b c", "d"));
    lab.install("d");
    lab.on("d", &block("4. Start the nodes", 0));
    lab.run(&block("Replace a node", 1));
    *asked.lock().unwrap() = addresses(["a", "b", "d"]);
    lab.run(&block("Replace a node", 2));
    lab.until_tls(&admin, &["a", "b", "d"], |tls| tls.revoked > 0);
    history.wait_for_more(100);

    for (command, reason) in [
        (
            "env -u SKIFF_TLS skiff get greeting --cluster orders --nodes d.example.com:7001",
            "requires TLS",
        ),
        ("skiff get greeting --tls c/etc/skiff/tls --nodes d.example.com:7001", "revoked"),
    ] {
        let output = lab.shell(command);
        assert!(output.status.code() == Some(1) && said(&output).contains(reason), "{output:?}");
    }

    clients.stop();
    lab.run("skiff compare --nodes a.example.com:7001,b.example.com:7001,d.example.com:7001");
    for key in history.keys() {
        let invoked = history.now();
        let end = lab.runtime.block_on(get(&admin, Some("d.example.com:7001"), &key));
        assert!(matches!(end, End::Answered(_)), "{key} cannot be read");
        history.note(Op { key, act: Act::Get }, invoked, end);
    }
    history.judge("the deployment guide in network namespaces");
}

/// The steps of `docs/certificates.md`, each with its files and its check.
fn rotate_ca(lab: &Lab, admin: &Client<Kv>) {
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
fn block(heading: &str, index: usize) -> String {
    let guide = fs::read_to_string(Path::new(REPOSITORY).join("docs/deployment.md")).unwrap();
    let section = guide.split_once(&format!("# {heading}")).unwrap().1;
    section.split("```sh\n").nth(index + 1).unwrap().split_once("```").unwrap().0.to_owned()
}

fn addresses(hosts: [&str; 3]) -> Vec<String> {
    hosts.map(|host| format!("{host}.example.com:7001")).into()
}

/// The workstation.
struct Lab {
    dir: PathBuf,
    runtime: Runtime,
}

impl Lab {
    fn new(dir: PathBuf) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Self { dir, runtime }
    }

    fn shell(&self, script: &str) -> Output {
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
    fn run(&self, script: &str) {
        let output = self.shell(script);
        assert!(output.status.success(), "{script}\n{}", said(&output));
    }

    #[track_caller]
    fn on(&self, host: &str, script: &str) {
        self.run(&format!("ssh {host} \"$(cat <<'END'\n{script}\nEND\n)\""));
    }

    fn install(&self, host: &str) {
        self.on(host, &block("2. Install the files", 0).replace("node=a", &format!("node={host}")));
    }

    fn admin(&self) -> Client<Kv> {
        let _inside = self.runtime.enter();
        let tls = Tls::from_dir(self.dir.join("certs/admin")).unwrap();
        Client::with_tls(tls, addresses(NODES)).unwrap().with_timeout(PATIENCE)
    }

    #[track_caller]
    fn until(&self, admin: &Client<Kv>, host: &str, is_done: impl Fn(&Status) -> bool) -> Status {
        let address = format!("{host}.example.com:7001");
        let status = || self.runtime.block_on(admin.status(&address)).unwrap();
        eventually("the status", || such_that(status(), &is_done))
    }

    #[track_caller]
    fn until_tls(&self, admin: &Client<Kv>, hosts: &[&str], is_done: impl Fn(&TlsStatus) -> bool) {
        for host in hosts {
            self.until(admin, host, |status| status.tls.as_ref().is_some_and(&is_done));
        }
    }
}
