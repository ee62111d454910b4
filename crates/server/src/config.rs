//! What a node is told before it starts, from its file, the environment and its flags, as
//! one checked value. `server run`, `start-dev` and `cluster dev` all start from it.
//!
//! ```text
//! keys (the table) ─▶ settings (values with their origins) ─▶ Config ─▶ assembly
//!        └─▶ flags, docs/config.md
//! ```

mod command;
#[cfg(test)]
mod document;
mod flags;
mod keys;
mod settings;
mod value;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::NodeId;
use cluster::{About, Founding, Join, Member, Replication};

use crate::archives::Locations;
use crate::assembly::{BALANCE_INTERVAL, Data, Options};
use crate::lifecycle::Pace;
use crate::memory;
use crate::telemetry::{self, Traces};
use crate::tls::Files;
use crate::ui::Ui;

pub(crate) use command::{CheckArgs, ShowArgs, as_toml, check, show};
pub(crate) use flags::Flags;
pub(crate) use settings::{Problems, Settings};

/// A node that can be started.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) options: Options,
    pub(crate) data: Data,
    pub(crate) grpc_address: String,
    /// None: no HTTP API.
    pub(crate) http_address: Option<String>,
    /// None: nothing for browsers.
    pub(crate) ui: Option<Ui>,
    /// None: no admin service.
    pub(crate) admin_address: Option<String>,
    /// None: no metrics and no health over HTTP.
    pub(crate) metrics_address: Option<String>,
    pub(crate) dynamic_file: Option<PathBuf>,
    /// None: nothing is traced.
    pub(crate) traces: Option<Traces>,
    pub(crate) tls: Tls,
    pub(crate) connections_per_address_max: usize,
    pub(crate) drain: Pace,
    pub(crate) archives: Locations,
}

/// The files of the ports that have TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Tls {
    pub(crate) refresh_interval: Duration,
    pub(crate) frontend: Option<Files>,
    pub(crate) admin: Option<Files>,
    pub(crate) peer: Option<Files>,
}

/// Which settings may be left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Profile {
    /// Nothing that would make a node of a cluster forget what it promised.
    Cluster,
    /// One node, alone, in memory unless a directory is set.
    Development,
}

/// Arguments that say where settings come from.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Sources {
    /// The configuration file (TOML; see docs/config.md).
    #[arg(long, value_name = "FILE", env = "PERPETUO_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) flags: Flags,
}

impl Sources {
    pub(crate) fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        if let Some(path) = &self.config {
            settings.file(path);
        }
        settings.environment(std::env::vars_os().filter_map(|(name, text)| {
            // What is not UTF-8 cannot be a name of ours, nor a value that we could use.
            Some((name.into_string().ok()?, text.to_string_lossy().into_owned()))
        }));
        self.flags.apply(&mut settings);
        settings
    }
}

/// Whether a node of a cluster could start with this configuration file, its certificates aside.
///
/// # Errors
/// Everything that is wrong with it.
pub fn check_settings(text: &str) -> Result<(), String> {
    let mut settings = Settings::default();
    settings.text(Path::new("perpetuo.toml"), text);
    Config::of(settings, Profile::Cluster).map(drop).map_err(|problems| problems.to_string())
}

impl Config {
    /// # Errors
    /// Everything that is wrong with the settings.
    pub(crate) fn of(mut settings: Settings, profile: Profile) -> Result<Self, Problems> {
        settings.check()?;
        let node = NodeId(settings.number("node.id"));
        let join = join(&mut settings);
        if join.is_none() && node.0 == 0 && settings.get("node.id").value.is_none() {
            settings.complain("node.id", "must be set: a number that no other node of the cluster has or had");
        }
        let data = data(&mut settings, profile);
        let members = if join.is_some() { Vec::new() } else { members(&mut settings, node, profile) };
        let grpc_address = settings.string("listen.grpc");
        if grpc_address.is_empty() {
            settings.complain("listen.grpc", "must not be empty: clients could not connect");
        }
        if settings.string("cluster.name").is_empty() {
            settings.complain("cluster.name", "must not be empty");
        }
        let listed = members.iter().find(|member| member.id == node).map(|own| own.peer_address.clone());
        let own_address = join.as_ref().map(|join| join.peer_address.clone()).or(listed);
        let founding = founding(&mut settings, join.is_some());
        let tls = tls(&mut settings, own_address.as_deref(), join.is_some() || members.len() > 1);
        if let Err(problem) = telemetry::check_filter(&settings.string("telemetry.log-filter")) {
            settings.complain("telemetry.log-filter", &problem);
        }
        let (disk_reserve, about, ui) = (disk_reserve(&mut settings), about(&mut settings), Ui::of(&mut settings));
        settings.check()?;
        let options = Options {
            disk_reserve,
            node,
            about,
            cluster_id: settings.string("cluster.name"),
            members,
            join,
            founding,
            clock_skew_max: settings.duration("cluster.clock-skew"),
            peer_listen: Some(settings.string("listen.peer")).filter(|address| !address.is_empty()),
            shards: u32::try_from(settings.number("cluster.shards")).expect("the table bounds it"),
            namespaces: settings.list("cluster.namespaces"),
            namespace_retention: settings.duration("cluster.namespace-retention"),
            consensus: consensus::Config {
                copy_bytes_per_second: settings.number("storage.copy-rate"),
                ..consensus::Config::default()
            },
            history: history(&settings),
            matching: matching::Config::default(),
            frontend: frontend(&settings),
            index_head_rows: visibility::HEAD_ROWS,
            balance_interval: Some(BALANCE_INTERVAL),
            stall_timeout: Some(settings.duration("storage.stall-timeout")).filter(|timeout| !timeout.is_zero()),
            released_bytes_min: api::LARGE_ANSWER_BYTES_MIN,
            replication: replication(&settings),
        };
        let address = |key| filled(&settings, key);
        Ok(Self {
            archives: archives(&settings),
            options,
            data,
            grpc_address,
            http_address: address("listen.http"),
            ui,
            admin_address: address("listen.admin"),
            metrics_address: address("listen.metrics"),
            dynamic_file: address("dynamic-config.file").map(PathBuf::from),
            traces: traces(&settings),
            tls,
            connections_per_address_max: settings.count("limits.connections-per-address"),
            drain: Pace {
                initial_wait: settings.duration("drain.initial-wait"),
                timeout: settings.duration("drain.timeout"),
            },
        })
    }
}

/// A text that is left empty to say that there is none.
fn filled(settings: &Settings, key: &'static str) -> Option<String> {
    Some(settings.string(key)).filter(|text| !text.is_empty())
}

fn archives(settings: &Settings) -> Locations {
    Locations {
        uris: settings.list("archive.locations"),
        s3_endpoint: settings.string("archive.s3-endpoint"),
        s3_region: settings.string("archive.s3-region"),
        s3_ca: settings.string("archive.s3-ca"),
    }
}

fn traces(settings: &Settings) -> Option<Traces> {
    filled(settings, "telemetry.otlp-endpoint").map(|endpoint| Traces {
        endpoint,
        ca: filled(settings, "telemetry.otlp-ca").map(PathBuf::from),
        one_in: settings.number("telemetry.trace-one-in"),
    })
}

fn replication(settings: &Settings) -> Replication {
    Replication {
        copies: settings.count("cluster.replication"),
        replace_dead_after: settings.duration("cluster.replace-dead-after"),
    }
}

/// What the node says of itself.
fn about(settings: &mut Settings) -> About {
    let (name, location) = (settings.string("node.name"), settings.string("node.location"));
    let is_word = |text: &str| {
        let is_known = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.chars().all(is_known)
    };
    let is_id = name.chars().all(|letter| letter.is_ascii_digit());
    if !name.is_empty() && (is_id || !is_word(&name)) {
        let problem =
            "expected letters, digits, `-`, `_` and `.`, and not a number alone, which would be taken for an id";
        settings.complain("node.name", problem);
    }
    if !location.is_empty() && !location.split('.').all(is_word) {
        settings.complain("node.location", "expected words joined by dots, such as region1.zone-a");
    }
    let is_name_chosen = !name.is_empty();
    let name = if is_name_chosen { name } else { host_name().filter(|name| is_word(name)).unwrap_or_default() };
    About { name, is_name_chosen, location, version: env!("CARGO_PKG_VERSION").to_owned(), lacks: Vec::new() }
}

/// Longer than any host name.
const NAME_BYTES_MAX: usize = 253;

fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim().to_owned())
}

fn data(settings: &mut Settings, profile: Profile) -> Data {
    let path = settings.string("node.data-dir");
    let engine = match settings.string("storage.engine").as_str() {
        "sled" => storage::Engine::Sled,
        _ => storage::Engine::Lsm,
    };
    if path.is_empty() {
        if profile == Profile::Cluster {
            settings.complain("node.data-dir", "must be set: the directory for the data of this node");
        }
        return Data::Memory;
    }
    let path = PathBuf::from(path);
    if path.is_file() {
        settings.complain("node.data-dir", &format!("{} is a file; data is kept in a directory", path.display()));
    }
    Data::Directory { path, engine }
}

fn disk_reserve(settings: &mut Settings) -> storage::DiskReserve {
    const KEY: &str = "storage.disk-reserve";
    settings.string(KEY).parse().unwrap_or_else(|error: storage::ReserveError| {
        settings.complain(KEY, &error.to_string());
        storage::DiskReserve::default()
    })
}

/// Of a node that joins a cluster instead of being listed among its founders.
fn join(settings: &mut Settings) -> Option<Join> {
    let addresses = settings.list("cluster.join");
    if addresses.is_empty() {
        if !settings.string("node.peer-address").is_empty() {
            let reason = "is for nodes that join: founders are listed with their addresses in cluster.members";
            settings.complain("node.peer-address", reason);
        }
        return None;
    }
    for address in addresses.iter().filter(|address| !address.contains(':')) {
        settings.complain("cluster.join", &format!("{address:?}: expected HOST:PORT"));
    }
    for key in ["node.id", "cluster.members"] {
        if settings.get(key).value.is_some() {
            settings.complain(key, "must not be set for a node that joins: the cluster gives it an id");
        }
    }
    let peer_address = settings.string("node.peer-address");
    if peer_address.is_empty() {
        settings.complain("node.peer-address", "must be set for a node that joins: where the others reach it");
    }
    Some(Join { addresses, peer_address })
}

/// How a node that joins founds a cluster when there is none.
fn founding(settings: &mut Settings, joins: bool) -> Option<Founding> {
    const KEY: &str = "cluster.bootstrap-expect";
    settings.get(KEY).value.as_ref()?;
    if !joins {
        settings.complain(KEY, "is for nodes that join: founders that are listed in cluster.members need no count");
    }
    Some(Founding::new(settings.count(KEY)))
}

/// The static list of nodes.
fn members(settings: &mut Settings, node: NodeId, profile: Profile) -> Vec<Member> {
    const KEY: &str = "cluster.members";
    let mut members: Vec<Member> = Vec::new();
    for text in settings.list(KEY) {
        let parsed = text.split_once('=').and_then(|(id, address)| Some((NodeId(id.trim().parse().ok()?), address)));
        match parsed {
            Some((id, address)) if address.contains(':') => {
                if members.iter().any(|member| member.id == id) {
                    settings.complain(KEY, &format!("node {id} is listed twice"));
                }
                members.push(Member { id, peer_address: address.trim().to_owned() });
            }
            _ => settings.complain(KEY, &format!("{text:?}: expected ID=HOST:PORT")),
        }
    }
    match (members.is_empty(), profile) {
        (true, Profile::Development) => members.push(Member { id: node, peer_address: String::new() }),
        (true, Profile::Cluster) => {
            settings.complain(KEY, "must be set: all nodes as ID=HOST:PORT of their peer ports, this one included");
        }
        (false, _) if members.iter().all(|member| member.id != node) => {
            settings.complain(KEY, &format!("does not list this node, whose node.id is {node}"));
        }
        (false, _) => {}
    }
    members
}

/// `own_address` is where the other nodes reach this one, if it has such an address.
fn tls(settings: &mut Settings, own_address: Option<&str>, has_peers: bool) -> Tls {
    let refresh_interval = settings.duration("tls.refresh-interval");
    if refresh_interval.is_zero() {
        settings.complain("tls.refresh-interval", "must be longer than zero");
    }
    let tls = Tls {
        refresh_interval,
        frontend: files(settings, "tls.frontend", "client-ca"),
        admin: files(settings, "tls.admin", "client-ca"),
        peer: files(settings, "tls.peer", "ca"),
    };
    let peer = match settings.string("listen.peer") {
        address if !address.is_empty() => address,
        _ => own_address.unwrap_or_default().to_owned(),
    };
    if has_peers && !peer.is_empty() && tls.peer.is_none() && !is_local(&peer) && !settings.boolean("tls.peer.insecure")
    {
        settings.complain(
            "tls.peer.cert",
            &format!(
                "must be set, as key and ca: other machines reach the peer port {peer}, and whoever does could read and change everything (`perpetuo cluster certs create` makes certificates; tls.peer.insecure = true does without)"
            ),
        );
    }
    let admin = settings.string("listen.admin");
    let is_safe = tls.admin.as_ref().is_some_and(|files| !files.ca.is_empty());
    if !admin.is_empty() && !is_safe && !is_local(&admin) && !settings.boolean("tls.admin.insecure") {
        settings.complain(
            "tls.admin.client-ca",
            &format!(
                "must be set, as cert and key: other machines reach the admin port {admin} (`perpetuo cluster certs create` makes certificates; tls.admin.insecure = true does without)"
            ),
        );
    }
    let host = own_address.map(|address| base::host_of(address).to_owned());
    Tls { peer: tls.peer.map(|files| Files { host, ..files }), ..tls }
}

/// The files of one port; some of them without the others are a mistake.
fn files(settings: &mut Settings, section: &str, ca: &str) -> Option<Files> {
    let key = |name: &str| format!("{section}.{name}");
    let (cert, private) = (settings.string(&key("cert")), settings.string(&key("key")));
    let ca_files: Vec<PathBuf> = settings.list(&key(ca)).into_iter().map(PathBuf::from).collect();
    if cert.is_empty() && private.is_empty() && ca_files.is_empty() {
        return None;
    }
    let must_have_ca = ca == "ca";
    for (name, is_missing) in
        [("cert", cert.is_empty()), ("key", private.is_empty()), (ca, ca_files.is_empty() && must_have_ca)]
    {
        if is_missing {
            settings.complain(&key(name), &format!("must be set, as other files of [{section}] are"));
        }
    }
    Some(Files { cert: cert.into(), key: private.into(), ca: ca_files, host: None })
}

/// Whether only this machine reaches the address.
fn is_local(address: &str) -> bool {
    let host = base::host_of(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn in_flight_bytes(settings: &Settings) -> usize {
    Some(settings.count("limits.in-flight-size")).filter(|bytes| *bytes > 0).unwrap_or_else(memory::part)
}

fn history(settings: &Settings) -> history::Config {
    let mut history = history::Config { answers_bytes_max: in_flight_bytes(settings), ..history::Config::default() };
    history.loans_bytes_max = history.loans_bytes_max.min(memory::part().saturating_mul(2));
    history.limits.blob_bytes_max = settings.count("limits.blob-size-error");
    history.limits.memo_bytes_max = settings.count("limits.memo-size-error");
    history.limits.history_events_max =
        i64::try_from(settings.number("limits.history-count-error")).expect("the table bounds it");
    history.limits.history_size_bytes_max = settings.count("limits.history-size-error");
    history
}

fn frontend(settings: &Settings) -> frontend::Config {
    let allow_insecure = settings.boolean("callbacks.insecure");
    let address = |pattern| frontend::CallbackAddress { pattern, allow_insecure };
    let mut frontend = frontend::Config {
        connections_max: settings.count("limits.connections"),
        in_flight_bytes_max: in_flight_bytes(settings),
        shutdown_grace: settings.duration("drain.timeout"),
        slow_call: settings.duration("telemetry.slow-call"),
        archive_new_namespaces: settings.boolean("archive.new-namespaces"),
        callback_addresses: settings.list("callbacks.addresses").into_iter().map(address).collect(),
        ..frontend::Config::default()
    };
    frontend.limits.blob_bytes_max = settings.count("limits.blob-size-error");
    frontend.limits.memo_bytes_max = settings.count("limits.memo-size-error");
    frontend
}

#[cfg(test)]
mod tests;
