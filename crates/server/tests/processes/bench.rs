//! `perpetuo bench` as a client.

use crate::process::{Process, free_port, path, run, text};

#[test]
fn a_server_that_wants_a_certificate_is_loaded_with_one_and_says_so_without() {
    let dir = tempfile::tempdir().expect("a directory");
    let made = run(&["cluster", "certs", "create", "--dir", path(dir.path()), "--node", "n1=127.0.0.1"]);
    assert!(made.status.success(), "{}", text(&made.stderr));
    let dir = path(dir.path());
    let [address, peer] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let line = format!(
        "server run --node.id 1 --node.data-dir {dir}/data --cluster.members 1={peer} --cluster.shards 1 \
         --listen.grpc {address} --listen.peer {peer} --listen.admin= \
         --tls.frontend.cert {dir}/n1.crt --tls.frontend.key {dir}/n1.key --tls.frontend.client-ca {dir}/client-ca.crt"
    );
    let mut server = Process::spawn(&line.split(' ').collect::<Vec<_>>());
    server.wait_for("gRPC on");
    let bench = |options: &str| {
        let line = format!("bench --address {address} -c 2 --warmup 0s --count 4 --tls-ca {dir}/ca.crt {options}");
        run(&line.split(' ').collect::<Vec<_>>())
    };

    let guest = bench(&format!("--tls-cert {dir}/client.crt --tls-key {dir}/client.key"));
    assert!(guest.status.success(), "{}", text(&guest.stderr));
    let stranger = bench("--retries 0");
    assert_eq!(stranger.status.code(), Some(1));
    assert!(text(&stranger.stderr).contains("is missing, and it requires one"), "{}", text(&stranger.stderr));
}

#[test]
fn each_of_several_namespaces_or_queues_has_a_worker() {
    let port = free_port();
    let line = format!("server start-dev --headless --port {port} -n t-0 -n t-1");
    let mut server = Process::spawn(&line.split(' ').collect::<Vec<_>>());
    server.wait_for("Stop with Ctrl-C.");
    let bench = |options: &str| {
        let line = format!("bench --address 127.0.0.1:{port} -c 2 --warmup 0s --count 6 {options}");
        run(&line.split(' ').collect::<Vec<_>>())
    };
    for options in ["-n t --namespaces 2", "--queues 3"] {
        let done = bench(options);
        assert!(done.status.success(), "{options}: {}", text(&done.stderr));
    }
    let one_too_many = bench("-n t --namespaces 3");
    assert!(text(&one_too_many.stderr).contains("t-2 is not found"), "{}", text(&one_too_many.stderr));
}

#[cfg(target_os = "linux")]
#[test]
fn the_load_takes_the_threads_that_it_is_told_to() {
    let threads = |told: &str| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let load = Process::spawn(&["bench", "--address", &address, "--threads", told]);
        let _waiting = listener.accept().expect("it connects");
        load.threads()
    };
    // The allocator has some, too, which come when they like.
    let (few, many) = (threads("1"), threads("40"));
    assert!(few < 40 && many > 40, "{few} and {many}");
}
