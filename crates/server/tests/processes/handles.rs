//! Crowds of connections, and the file handles of a server.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::process::{Process, free_port, path, run, text};

const FEW: u32 = 128;
/// More than that, and fewer than a test may have.
const CROWD: usize = 300;
/// A minute of them.
const TRIES: u32 = 3000;
const BETWEEN_TRIES: Duration = Duration::from_millis(20);

struct Server {
    process: Process,
    grpc: u16,
    http: u16,
    data: tempfile::TempDir,
}

impl Server {
    fn start(handles: [u32; 2]) -> Self {
        let (grpc, http, data) = (free_port(), free_port(), tempfile::tempdir().expect("a directory"));
        let (ports, file) = ([grpc, http].map(|port| port.to_string()), data.path().join("data"));
        let args = ["server", "start-dev", "--port", &ports[0], "--http-port", &ports[1], "--db-filename", path(&file)];
        let mut process = Process::spawn_with_handles(handles, &args);
        process.wait_for("Stop with Ctrl-C");
        Self { process, grpc, http, data }
    }

    /// Those of [`CROWD`] who get in, one after the other.
    fn crowd(&self) -> Vec<TcpStream> {
        let enter = |_| {
            let mut stream = TcpStream::connect(("127.0.0.1", self.grpc)).expect("it listens");
            stream.set_read_timeout(Some(TRIES * BETWEEN_TRIES)).expect("not zero");
            stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").ok()?;
            stream.read_exact(&mut [0]).ok().map(|()| stream)
        };
        (0..CROWD).map_while(enter).collect()
    }

    /// A connection may be closed without an answer meanwhile, but it gets no bad one.
    fn until_it_answers(&self) {
        for _ in 0..TRIES {
            match answer(self.http) {
                Ok(answer) if !answer.is_empty() => return assert!(answer.starts_with("HTTP/1.1 200"), "{answer}"),
                _ => std::thread::sleep(BETWEEN_TRIES),
            }
        }
        panic!("it does not come back: {:?}", answer(self.http));
    }

    /// Of the log.
    fn last_segment(&self) -> Option<String> {
        let files = std::fs::read_dir(self.data.path().join("data/wal")).expect("it is there");
        let names = files.map(|file| file.expect("an entry").file_name().to_string_lossy().into_owned());
        names.filter(|name| name.contains(".wal")).max()
    }
}

#[test]
fn a_server_takes_the_handles_that_it_may_have() {
    assert_eq!(Server::start([FEW, 1024]).crowd().len(), CROWD);
}

#[test]
fn connections_leave_handles_for_files() {
    let mut server = Server::start([FEW, FEW]);
    let mut crowd = server.crowd();
    assert_eq!(crowd.len(), 56);
    server.process.wait_for_error("too many connections for the limit of open files");
    crowd.pop();
    // It takes the last place, and writes more than the first segment of the log holds.
    let load = format!(
        "bench --address 127.0.0.1:{} --connections 1 -c 1 --warmup 0s --count 20 --input-bytes 500000",
        server.grpc
    );
    server.until_it_answers();
    let before = server.last_segment();
    let done = run(&load.split(' ').collect::<Vec<_>>());
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert!(server.last_segment() > before, "it is still in {before:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_server_without_handles_accepts_again() {
    let mut server = Server::start([1024, 1024]);
    server.until_it_answers();
    server.process.limit_handles(FEW.into());
    let connect = |_| TcpStream::connect(("127.0.0.1", server.http)).expect("it listens");
    let crowd: Vec<_> = (0..FEW).map(connect).collect();
    server.process.wait_for_error("cannot accept");
    drop(crowd);
    server.until_it_answers();
}

/// What a new connection gets.
fn answer(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(b"GET /api/v1/system-info HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
