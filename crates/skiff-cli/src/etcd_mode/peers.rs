//! Translates the settings of the peer port, and decides how the node enters its cluster.
//!
//! An etcd member may have several peer URLs, whereas a Skiff node has one address. Every node
//! therefore picks a member's URL by the same rule, in [`preferred`].

use std::collections::BTreeMap;

use skiff_etcd::DirectoryImport;

use super::{
    input::Input,
    stored::Stored,
    translation::Translation,
    url::Url,
    value::{Value, quoted},
};
use crate::{config::Source, error::Failure};

const DEFAULT_URL: &str = "http://localhost:2380";
/// etcd takes this value for "only this member", whatever the member's name and URL.
const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";
const TLS_FILES: [&str; 3] = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
const ALLOWED_NAMES: [&str; 2] = ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"];
const SKIP_SOURCE_CHECK: [&str; 2] =
    ["peer-skip-client-san-verification", "experimental-peer-skip-client-san-verification"];
const URL_FLAGS: [&str; 3] = ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"];

/// The members in `--initial-cluster`.
#[derive(Default)]
struct Members {
    own: Option<Url>,
    others: BTreeMap<String, Url>,
}

pub(super) fn translate(
    input: &Input,
    stored: Option<&Stored>,
    out: &mut Translation,
) -> Result<(), Failure> {
    let members = if stored.is_some() { Members::default() } else { members(input)? };
    let has_tls = set_tls(input, out)?;
    let listen = input.non_empty_or("listen-peer-urls", DEFAULT_URL)?;
    let advertise = input.get_or("initial-advertise-peer-urls", "");
    let advertised = choose(&advertise, members.own.as_ref(), out)?;
    let dialled = advertised.as_ref().or(members.own.as_ref());
    let bound = choose(&listen, dialled, out)?.ok_or_else(|| listen.expected("a URL"))?;

    if bound.is_wildcard() && bound.address.port() == 0 {
        // A wildcard needs an advertised address, but no other host could know this port.
        out.set("listen", listen.with(bound.to_dial()));
    } else {
        out.set("listen", listen.with(bound.to_bind_plain(input.is_dual_stack)));
    }
    if !has_tls && !bound.is_loopback() {
        out.set("insecure", listen.with(true));
    }

    let (url, origin) = match (advertised, &members.own) {
        (Some(url), _) => (url, advertise),
        (None, Some(url)) => (url.clone(), input.get_or("initial-cluster", "")),
        (None, None) => (bound, listen),
    };
    out.set("etcd-peer-scheme", origin.with(url.scheme()));
    if let Some(address) = stored.and_then(|stored| stored.address.as_ref()) {
        // etcd lets an operator drop the `initial-*` flags. That must not move the member.
        out.set("advertise", Value::new(address, Source::Implied("the data directory")));
    } else if url.address.port() != 0 {
        out.set("advertise", origin.with(url.to_dial()));
    }

    // As in etcd, a node cannot become a member just by connecting.
    out.set("admission", Value::by_default("invitation"));
    if stored.is_some() {
        out.set("no-bootstrap", Value::new("true", Source::Implied("the data directory")));
        // If all members have moved at once, none finds another at its recorded address.
        let addresses = initial_addresses(input);
        if let Some(list) = input.get("initial-cluster").filter(|_| !addresses.is_empty()) {
            out.set("peers", list.with(addresses.join(",")));
        }
        let note = "the data directory belongs to a cluster, so it keeps its members";
        out.notes.push(note.to_owned());
        return Ok(());
    }
    set_first_start(input, &members, &url, out)
}

/// Whether a node with an empty directory joins a cluster, instead of creating one.
pub(super) fn joins(input: &Input) -> bool {
    input.get("initial-cluster-state").is_some_and(|state| state.text == "existing")
}

/// The addresses of the other members in `--initial-cluster`. A used directory allows any value there.
pub(super) fn initial_addresses(input: &Input) -> Vec<String> {
    members(input).unwrap_or_default().others.values().map(Url::to_dial).collect()
}

/// Replaces the initial cluster with the voters in etcd's data directory, as etcd would.
///
/// The settings may be years old. With kubeadm, for example, those of the first member name no other,
/// and that member would create a cluster of its own. A voter that has never started counts too, so
/// the cluster never has fewer voters than etcd had.
pub(super) fn adopt_members(input: &mut Input, import: &DirectoryImport) -> Result<(), Failure> {
    let source = Source::Implied("etcd's data directory");
    let own_urls = Value::new(&import.own.peer_urls.join(","), source.clone());
    check_advertised(input, &own_urls, import.other_voters.is_empty())?;
    input.values.insert("initial-cluster-state", Value::new("new", source.clone()));
    let mut items = Vec::new();
    for (id, voter) in &import.other_voters {
        // Unlike a name, an ID is unique, and has no separator in it.
        items.extend(voter.peer_urls.iter().map(|url| format!("{id:x}={url}")));
    }
    // A restore without options names `localhost`, so a sole member takes its URL from the settings.
    let list = if import.other_voters.is_empty() {
        DEFAULT_CLUSTER.to_owned()
    } else {
        items.extend(own_urls.items().map(|url| format!("{}={url}", input.name().text)));
        items.join(",")
    };
    input.values.insert("initial-cluster", Value::new(&list, source));
    Ok(())
}

/// Refuses an advertised URL that etcd has ignored since `etcdctl member update`. Skiff would move the
/// member there, where no other member can reach it.
fn check_advertised(input: &Input, recorded: &Value, is_sole_voter: bool) -> Result<(), Failure> {
    let Some(flag) = input.get("initial-advertise-peer-urls") else { return Ok(()) };
    let recorded_urls = Url::list(recorded).unwrap_or_default();
    let is_recorded = |url: &Url| recorded_urls.iter().any(|one| one.to_dial() == url.to_dial());
    if Url::list(flag)?.iter().any(is_recorded) {
        return Ok(());
    }
    // A sole member's record is often the outdated one, unless the member listens there.
    let listeners = Url::list(&input.get_or("listen-peer-urls", ""))?;
    if is_sole_voter && !listeners.iter().any(is_recorded) {
        return Ok(());
    }
    Err(flag.error(format_args!(
        "etcd knows this member at {}, and ignores this setting, but Skiff would move the member to \
         {}; set it to etcd's value. The data directory is unchanged",
        quoted(&recorded.text),
        quoted(&flag.text)
    )))
}

/// The first URL that other hosts can reach, or else the first.
fn preferred(urls: &[Url]) -> Option<&Url> {
    urls.iter().min_by_key(|url| url.is_loopback())
}

/// Picks the URL in `value` that serves `wanted`, or else the preferred URL.
fn choose(
    value: &Value,
    wanted: Option<&Url>,
    out: &mut Translation,
) -> Result<Option<Url>, Failure> {
    let urls = Url::list(value)?;
    let exact = urls.iter().find(|url| Some(*url) == wanted);
    let port = wanted.map(|url| url.address.port());
    let on_port = urls.iter().find(|url| Some(url.address.port()) == port && !url.is_loopback());
    let Some(chosen) = exact.or(on_port).or_else(|| preferred(&urls)) else { return Ok(None) };
    if urls.iter().any(|url| url != chosen) {
        out.warn(value, format_args!("a Skiff node has one peer address; using only {chosen}"));
    }
    Ok(Some(chosen.clone()))
}

fn members(input: &Input) -> Result<Members, Failure> {
    let list = input.non_empty_or("initial-cluster", DEFAULT_CLUSTER)?;
    if list.text == DEFAULT_CLUSTER {
        return Ok(Members::default());
    }
    let mut urls: BTreeMap<&str, Vec<Url>> = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for item in list.items() {
        let (name, url) =
            item.split_once('=').ok_or_else(|| list.with(item).expected("NAME=URL"))?;
        let url = Url::parse(url, &list)?;
        // Two names for one node would create a smaller cluster than the list suggests.
        if owners.insert(url.to_dial(), name).is_some_and(|owner| owner != name) {
            return Err(list.error(format_args!("two members have {url}; give each its own URL")));
        }
        urls.entry(name).or_default().push(url);
    }
    let mut others: BTreeMap<String, Url> = urls
        .into_iter()
        .filter_map(|(name, urls)| Some((name.to_owned(), preferred(&urls)?.clone())))
        .collect();
    let name = input.name();
    let Some(own) = others.remove(&name.text) else {
        return Err(list.error(format_args!(
            "no member has this node's name {} ({}); add the node, or correct its name",
            quoted(&name.text),
            name.origin()
        )));
    };
    Ok(Members { own: Some(own), others })
}

/// Returns whether the peer port has TLS. Any setting that suggests TLS makes it mandatory, because
/// that port also serves backups and membership changes.
fn set_tls(input: &Input, out: &mut Translation) -> Result<bool, Failure> {
    // Search the text, because `--initial-cluster` is not parsed for a used directory.
    let url_with = |scheme: &str| {
        let mut values = URL_FLAGS.iter().filter_map(|flag| input.get(flag));
        values.find(|value| value.text.to_ascii_lowercase().contains(scheme))
    };
    let mut related = TLS_FILES.iter().chain(&["peer-crl-file"]).chain(&ALLOWED_NAMES);
    let file = related.find_map(|flag| input.get(flag));
    let switch = input.enabled("peer-client-cert-auth")?;
    let Some(reason) = url_with("https://").or(file).or(switch) else { return Ok(false) };
    let missing: Vec<&str> =
        TLS_FILES.into_iter().filter(|flag| input.get(flag).is_none()).collect();
    if !missing.is_empty() {
        return Err(reason.error(format_args!(
            "this asks for TLS between peers, which Skiff always verifies; add `--{}`",
            missing.join("`, `--")
        )));
    }
    if let Some(version) = input.get("tls-max-version").filter(|max| max.text != "TLS1.3") {
        return Err(version.expected("`TLS1.3`, the only version that Skiff's peers use"));
    }
    if let Some(plain) = url_with("http://") {
        out.warn(
            plain,
            format_args!("peers use TLS despite http://, because of {}", reason.name()),
        );
    }
    out.copy(input, &TLS_FILES);
    out.copy(input, &["peer-crl-file"]);
    out.copy(input, &ALLOWED_NAMES);
    set_source_check(input, out)?;
    Ok(true)
}

fn set_source_check(input: &Input, out: &mut Translation) -> Result<(), Failure> {
    for flag in SKIP_SOURCE_CHECK {
        if input.enabled(flag)?.is_some() {
            return Ok(());
        }
    }
    out.set("peer-check-source", Value::by_default("true"));
    Ok(())
}

/// Decides what a node with an empty directory does. Other members reach the node at `own`.
fn set_first_start(
    input: &Input,
    members: &Members,
    own: &Url,
    out: &mut Translation,
) -> Result<(), Failure> {
    let state = input.non_empty_or("initial-cluster-state", "new")?;
    let list = input.get_or("initial-cluster", DEFAULT_CLUSTER);
    let note = match state.text.as_str() {
        "existing" => {
            out.set("no-bootstrap", state.with(true));
            format!(
                "the initial cluster state is `existing`, so this node waits until it is added; if \
                 it is not yet, run `etcdctl member add {} --peer-urls={}://{}`. If it has lost its \
                 data, first remove the old member with `etcdctl member remove`",
                crate::output::quoted(input.name().text),
                own.scheme(),
                own.to_dial()
            )
        }
        "new" if members.others.is_empty() => {
            out.set("bootstrap", list.with(true));
            "creating a cluster with this node as its only member".to_owned()
        }
        "new" => {
            let addresses: Vec<String> = members.others.values().map(Url::to_dial).collect();
            out.set("peers", list.with(addresses.join(",")));
            let others = members.others.iter();
            let others: Vec<_> = others.map(|(name, url)| format!("`{name}` at {url}")).collect();
            format!(
                "a new cluster needs every initial member to be up: {}. If the cluster exists, and \
                 this member has lost its data, run `etcdctl member remove` and `etcdctl member add`",
                others.join(", ")
            )
        }
        _ => return Err(state.expected("`new` or `existing`")),
    };
    out.notes.push(note);
    Ok(())
}
