//! Every setting of a node, in one table: the file, the environment, the flags, the
//! documentation and the checks are all made from it. A key that would do nothing is not
//! in here.

use super::value::Kind;

/// One setting.
#[derive(Debug)]
pub(crate) struct Key {
    /// `section.name`, as in the file.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// As a flag would have it; empty means "not set".
    pub(crate) default: &'static str,
    /// One or more sentences. The first stands in `--help`.
    pub(crate) doc: &'static str,
}

/// What a section is about, in the order of the documentation.
pub(crate) const SECTIONS: &[(&str, &str)] = &[
    ("node", "Who this node is and where its data lives."),
    ("cluster", "What all nodes of a cluster have in common. Must be the same on each of them."),
    ("listen", "The ports of the node. Port 0 picks a free one where nobody else has to know it."),
    ("ui", "The Web UI at `listen.ui`: see docs/operations/web-ui.md."),
    ("tls", "TLS 1.2 and 1.3 on all ports. Files are PEM; relative paths start at the working directory."),
    ("tls.frontend", "TLS for `listen.grpc`, `listen.http` and `listen.ui`."),
    ("tls.admin", "TLS for `listen.admin`."),
    ("tls.peer", "TLS between nodes: always on both sides. All three files or none."),
    ("storage", "How data is kept."),
    (
        "archive",
        "Where histories go when their retention time is over: see [operations/archival.md](operations/archival.md). Must be the same on all nodes.",
    ),
    ("drain", "How a node leaves after SIGTERM, or after `perpetuo node drain`: see docs/operations/stop-a-node.md."),
    ("callbacks", "Where completion callbacks of workflows may go."),
    ("limits", "What clients may ask for. Must be the same on each node."),
    ("telemetry", "What the node tells about itself."),
    (
        "dynamic-config",
        "Limits and times that change while the node runs: see [reference/dynamic-config.md](reference/dynamic-config.md).",
    ),
];

pub(crate) const ENGINES: &[&str] = &["lsm", "sled"];
pub(crate) const LOG_FORMATS: &[&str] = &["text", "json", "pretty"];

const COUNT: u64 = 1 << 40;

pub(crate) const KEYS: &[Key] = &[
    Key {
        name: "node.id",
        kind: Kind::Integer { min: 1, max: (1 << 40) - 1 },
        default: "",
        doc: "This node's id, unique in the cluster for ever. Must be set, unless the node joins: the cluster gives it one then.",
    },
    Key {
        name: "node.name",
        kind: Kind::Text,
        default: "",
        doc: "How people call this node. No other node of the cluster may have the name, and it stays with the data directory for ever. Not set: the name of the host.",
    },
    Key {
        name: "node.location",
        kind: Kind::Text,
        default: "",
        doc: "Where this node stands, from the widest to the narrowest: `region1.zone-a`. Nodes whose locations are equal may fail together.",
    },
    Key {
        name: "node.peer-address",
        kind: Kind::Address,
        default: "",
        doc: "`HOST:PORT` under which the other nodes reach the peer port of this one. Must be set when the node joins.",
    },
    Key {
        name: "node.data-dir",
        kind: Kind::Path,
        default: "",
        doc: "Directory for the data of this node. It is created when missing and belongs to one node of one cluster for ever. Must be set.",
    },
    Key {
        name: "cluster.name",
        kind: Kind::Text,
        default: "perpetuo",
        doc: "Name of the cluster. Nodes of another cluster are refused.",
    },
    Key {
        name: "cluster.members",
        kind: Kind::List,
        default: "",
        doc: "The founders of the cluster as `ID=HOST:PORT` of their peer ports, this node included. Must be set, unless the node joins.",
    },
    Key {
        name: "cluster.join",
        kind: Kind::List,
        default: "",
        doc: "Peer ports (`HOST:PORT`) of nodes of a cluster that is there already. This node asks them to be let in when its data directory is empty; one that answers is enough. Instead of `node.id` and `cluster.members`.",
    },
    Key {
        name: "cluster.bootstrap-expect",
        kind: Kind::Integer { min: 0, max: 1000 },
        default: "",
        doc: "For nodes that join: found a cluster when those listed in `cluster.join` have none, once so many nodes wait. `0`: when an operator says so (`perpetuo cluster init`). Not set: never, wait for one.",
    },
    Key {
        name: "cluster.clock-skew",
        kind: Kind::Duration,
        default: "500ms",
        doc: "How far the clocks of two nodes may be apart. Nodes that are further apart do not talk to each other.",
    },
    Key {
        name: "cluster.shards",
        kind: Kind::Integer { min: 1, max: 4096 },
        default: "64",
        doc: "Number of shards. Fixed at the first start of the cluster.",
    },
    Key {
        name: "cluster.replication",
        kind: Kind::Integer { min: 1, max: 7 },
        default: "3",
        doc: "Copies of each shard, as far as there are nodes. With 3 any node may be lost, with 5 any two. Must be the same on all nodes.",
    },
    Key {
        name: "cluster.replace-dead-after",
        kind: Kind::Duration,
        default: "10m",
        doc: "How long a node may be dead before other nodes get copies in place of its own. Longer than a restart or the repair of a machine takes.",
    },
    Key {
        name: "cluster.namespaces",
        kind: Kind::List,
        default: "default",
        doc: "Namespaces to create when the cluster is born.",
    },
    Key {
        name: "cluster.namespace-retention",
        kind: Kind::Duration,
        default: "72h",
        doc: "How long the namespaces created at birth keep closed workflows.",
    },
    Key {
        name: "listen.grpc",
        kind: Kind::Address,
        default: "127.0.0.1:7233",
        doc: "Where clients and workers connect: gRPC with health and reflection.",
    },
    Key {
        name: "listen.http",
        kind: Kind::Address,
        default: "",
        doc: "Where clients of the HTTP API connect: JSON over HTTP/1.1. Not set: nowhere.",
    },
    Key {
        name: "listen.ui",
        kind: Kind::Address,
        default: "",
        doc: "Where browsers connect: a Web UI (`ui.assets`), and the HTTP API in the form that the official one reads. Not set: nowhere.",
    },
    Key {
        name: "listen.peer",
        kind: Kind::Address,
        default: "",
        doc: "Where other nodes connect. Not set: the address under which this node is listed in `cluster.members`, or `node.peer-address`.",
    },
    Key {
        name: "listen.admin",
        kind: Kind::Address,
        default: "127.0.0.1:7236",
        doc: "Where operators' commands connect. Empty: nowhere. Beyond this machine only with certificates on both sides (`tls.admin`).",
    },
    Key {
        name: "listen.metrics",
        kind: Kind::Address,
        default: "",
        doc: "Where Prometheus and probes connect: `/metrics`, `/livez` and `/readyz` over HTTP/1.1, without TLS. Not set: nowhere. Whoever reaches it learns the names of namespaces, task queues and workflow types.",
    },
    Key {
        name: "ui.assets",
        kind: Kind::Path,
        default: "",
        doc: "Directory with the files of the official Web UI. They are read at the start. Not set: a page that says how to run it.",
    },
    Key {
        name: "ui.public-path",
        kind: Kind::Text,
        default: "",
        doc: "Path under which a proxy shows the UI, as `/temporal`. Not set: the root.",
    },
    Key {
        name: "ui.codec-endpoint",
        kind: Kind::Text,
        default: "",
        doc: "URL of the codec server that browsers ask to decode and encode payloads. Not set: none.",
    },
    Key {
        name: "ui.disable-news-fetch",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether the official UI must not ask its makers for news.",
    },
    Key {
        name: "tls.refresh-interval",
        kind: Kind::Duration,
        default: "10s",
        doc: "How often the files are looked at. What changed is used for new connections; those that are open stay. A change that cannot be used is logged, and the old certificate stays.",
    },
    Key {
        name: "tls.frontend.cert",
        kind: Kind::Path,
        default: "",
        doc: "Certificate that clients are shown (PEM), with those between it and its CA. Not set: no TLS.",
    },
    Key { name: "tls.frontend.key", kind: Kind::Path, default: "", doc: "Its private key (PEM)." },
    Key {
        name: "tls.frontend.client-ca",
        kind: Kind::List,
        default: "",
        doc: "Files with the CAs that may sign certificates of clients (PEM). Set: a certificate is demanded of everybody. Not set: of nobody.",
    },
    Key {
        name: "tls.admin.cert",
        kind: Kind::Path,
        default: "",
        doc: "Certificate that operators are shown (PEM), with those between it and its CA. Not set: no TLS.",
    },
    Key { name: "tls.admin.key", kind: Kind::Path, default: "", doc: "Its private key (PEM)." },
    Key {
        name: "tls.admin.client-ca",
        kind: Kind::List,
        default: "",
        doc: "Files with the CAs that may sign certificates of operators (PEM). Set: a certificate is demanded of everybody. Not set: of nobody.",
    },
    Key {
        name: "tls.admin.insecure",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether the admin port may be reachable from other machines without certificates on both sides.",
    },
    Key {
        name: "tls.peer.cert",
        kind: Kind::Path,
        default: "",
        doc: "Certificate of this node (PEM), valid for the host under which it is listed in `cluster.members` (or of `node.peer-address`), for servers and for clients.",
    },
    Key { name: "tls.peer.key", kind: Kind::Path, default: "", doc: "Its private key (PEM)." },
    Key {
        name: "tls.peer.ca",
        kind: Kind::List,
        default: "",
        doc: "Files with the CAs that sign the certificates of nodes (PEM), and nothing else: whoever has such a certificate for the host of a node can act as that node.",
    },
    Key {
        name: "tls.peer.insecure",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether the peer port may be reachable from other machines without TLS. Whoever reaches it can then read and change everything.",
    },
    Key {
        name: "storage.engine",
        kind: Kind::Choice(ENGINES),
        default: "lsm",
        doc: "Which engine keeps the state. Cannot be changed for a data directory that is in use.",
    },
    Key {
        name: "storage.disk-reserve",
        kind: Kind::Text,
        default: "auto",
        doc: "Room to keep free on the disk of the data: a size (`512MiB`), a percentage of the file system (`5%`), or `auto`. Below it nothing new begins; see docs/operations/disk.md. `0` is off.",
    },
    Key {
        name: "storage.stall-timeout",
        kind: Kind::Duration,
        default: "5s",
        doc: "When a write has waited so long for its disk, the node leaves its work to the others until that has caught up, if they can do without it; see docs/operations/disk.md. `0s` is off.",
    },
    Key {
        name: "storage.copy-rate",
        kind: Kind::Bytes,
        default: "64MiB",
        doc: "What this node sends per second at most when it copies shards to other nodes.",
    },
    Key {
        name: "archive.locations",
        kind: Kind::List,
        default: "",
        doc: "Directories that all nodes share (`file:///DIRECTORY`) and buckets that speak S3 (`s3://BUCKET/PREFIX`) in which namespaces may keep histories. The first is for those that name none. Not set: archival is off.",
    },
    Key {
        name: "archive.new-namespaces",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether namespaces that are registered without a word about it are archived.",
    },
    Key {
        name: "archive.s3-endpoint",
        kind: Kind::Text,
        default: "",
        doc: "`https://HOST:PORT` of a store that speaks S3. Not set: that of AWS. Credentials come from the environment: `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and, if they end, `AWS_SESSION_TOKEN`.",
    },
    Key {
        name: "archive.s3-ca",
        kind: Kind::Path,
        default: "",
        doc: "The CA of its certificate (PEM). Not set: those that the system trusts.",
    },
    Key {
        name: "archive.s3-region",
        kind: Kind::Text,
        default: "",
        doc: "The region of the buckets. Not set: what `AWS_REGION` says, else `us-east-1`.",
    },
    Key {
        name: "drain.initial-wait",
        kind: Kind::Duration,
        default: "5s",
        doc: "How long a node that leaves says that it is not ready before anything else happens: the time that load balancers need to see it. There is no wait when no other node could take over.",
    },
    Key {
        name: "drain.timeout",
        kind: Kind::Duration,
        default: "10s",
        doc: "How long each step after that may take at most: having others lead its shards, answering the requests in flight, closing the data.",
    },
    Key {
        name: "callbacks.addresses",
        kind: Kind::List,
        default: "",
        doc: "Hosts (`HOST` or `HOST:PORT`, `*` for any characters) that completion callbacks may go to. Not set: nowhere.",
    },
    Key {
        name: "callbacks.insecure",
        kind: Kind::Boolean,
        default: "false",
        doc: "Whether callbacks may go over `http` as well as `https`.",
    },
    Key {
        name: "limits.connections",
        kind: Kind::Integer { min: 1, max: COUNT },
        default: "10000",
        doc: "Connections of clients at once. More are closed at once. They never get all of the open files that the process may have (`ulimit -Hn`): 784 of 1,024.",
    },
    Key {
        name: "limits.connections-per-address",
        kind: Kind::Integer { min: 1, max: COUNT },
        default: "5000",
        doc: "Connections of clients at once from one IP address. More are closed at once.",
    },
    Key {
        name: "limits.in-flight-size",
        kind: Kind::Bytes,
        default: "",
        doc: "Requests over gRPC with 32 KiB or more that are under way at once; a shorter one counts if it takes 1 MiB more when it is decoded. One connection gets half. More are refused with `RESOURCE_EXHAUSTED`, and SDKs try again. As much again for pages of history, descriptions and outcomes of updates of that size that have not reached their clients, half as much each for such tasks and results of queries, once more for lists of 1 MiB, and once more for those of archives; further callers and polls wait. Errors of that size have a quarter of it every 10 s, and are shortened beyond that. Without it, or with 0: a sixteenth of the memory, 64 MiB to 4 GiB.",
    },
    Key {
        name: "limits.blob-size-error",
        kind: Kind::Bytes,
        default: "2MiB",
        doc: "The largest payload of one field. Larger ones are refused.",
    },
    Key {
        name: "limits.memo-size-error",
        kind: Kind::Bytes,
        default: "2MiB",
        doc: "The largest memo of a workflow. Larger ones are refused.",
    },
    Key {
        name: "limits.history-count-error",
        kind: Kind::Integer { min: 1, max: COUNT },
        default: "51200",
        doc: "The most events of one run. A run that reaches it is terminated.",
    },
    Key {
        name: "limits.history-size-error",
        kind: Kind::Bytes,
        default: "50MiB",
        doc: "The largest history of one run. A run that reaches it is terminated.",
    },
    Key {
        name: "telemetry.log-filter",
        kind: Kind::Text,
        default: "warn",
        doc: "Which log messages to show: `debug`, `info`, `warn`, `error`, `never`, or a filter such as `info,cluster=debug`.",
    },
    Key {
        name: "telemetry.log-format",
        kind: Kind::Choice(LOG_FORMATS),
        default: "text",
        doc: "The form of log lines on stderr.",
    },
    Key {
        name: "telemetry.slow-call",
        kind: Kind::Duration,
        default: "2s",
        doc: "Calls that take longer are logged, unless they wait for a worker or for something to happen.",
    },
    Key {
        name: "telemetry.otlp-endpoint",
        kind: Kind::Address,
        default: "",
        doc: "Where the steps of traced requests are sent: an OpenTelemetry collector that takes OTLP over gRPC. Not set: nothing is traced.",
    },
    Key {
        name: "telemetry.otlp-ca",
        kind: Kind::Path,
        default: "",
        doc: "The CA of the collector's certificate (PEM). Not set: no TLS.",
    },
    Key {
        name: "telemetry.trace-one-in",
        kind: Kind::Integer { min: 0, max: COUNT },
        default: "100",
        doc: "One request of so many is traced, and each whose `traceparent` says so. `0`: only those.",
    },
    Key {
        name: "dynamic-config.file",
        kind: Kind::Path,
        default: "",
        doc: "A file in the form of the official server (YAML), looked at every 5 s.",
    },
];

impl Key {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// `PERPETUO_SECTION__KEY`.
    pub(crate) fn variable(&self) -> String {
        format!("{VARIABLE_PREFIX}{}", self.name.replace('.', "__").replace('-', "_").to_uppercase())
    }
}

pub(crate) const VARIABLE_PREFIX: &str = "PERPETUO_";

/// Longer than any name that somebody meant.
const NAME_BYTES_MAX: usize = 64;

/// The one of `known` that was probably meant.
pub(crate) fn closest<'a>(unknown: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if unknown.len() > NAME_BYTES_MAX {
        return None;
    }
    let allowed = (unknown.chars().count() / 3).clamp(1, 4);
    known
        .map(|name| (distance(unknown, name), name))
        .filter(|(distance, _)| *distance <= allowed)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

/// Levenshtein's, counting a swap of two neighbours as one.
fn distance(left: &str, right: &str) -> usize {
    let (left, right): (Vec<char>, Vec<char>) = (left.chars().collect(), right.chars().collect());
    let mut rows: Vec<Vec<usize>> = vec![(0..=right.len()).collect()];
    for i in 1..=left.len() {
        let mut row = vec![i];
        for j in 1..=right.len() {
            let change = usize::from(left[i - 1] != right[j - 1]);
            let mut best = (rows[i - 1][j] + 1).min(row[j - 1] + 1).min(rows[i - 1][j - 1] + change);
            if i > 1 && j > 1 && left[i - 1] == right[j - 2] && left[i - 2] == right[j - 1] {
                best = best.min(rows[i - 2][j - 2] + 1);
            }
            row.push(best);
        }
        rows.push(row);
    }
    rows[left.len()][right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sound() {
        for key in KEYS {
            let section = key.name.rsplit_once('.').expect("a section").0;
            assert!(SECTIONS.iter().any(|(name, _)| *name == section), "{}: its section is not described", key.name);
            if !key.default.is_empty() {
                key.kind.parse(key.default).unwrap_or_else(|problem| panic!("{}: {problem}", key.name));
            }
            assert!(key.doc.ends_with('.'), "{}: not a sentence", key.name);
            assert_eq!(KEYS.iter().filter(|other| other.name == key.name).count(), 1, "{} twice", key.name);
        }
    }

    #[test]
    fn typing_errors_are_understood() {
        let names = || KEYS.iter().map(|key| key.name);
        for (unknown, meant) in [
            ("listen.grcp", Some("listen.grpc")),
            ("node.datadir", Some("node.data-dir")),
            ("cluster.member", Some("cluster.members")),
            ("coffee.strength", None),
        ] {
            assert_eq!(closest(unknown, names()), meant);
        }
    }
}
