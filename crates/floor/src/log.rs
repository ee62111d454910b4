//! What it takes to make bytes durable, here and at followers.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const LOG_BYTES: u64 = 64 << 20;
const READ_BYTES: usize = 1 << 20;

/// A ring in a file that has its size already, so that a sync writes nothing else.
pub(crate) struct Log {
    file: File,
    written: u64,
}

impl Log {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        io::copy(&mut io::repeat(0).take(LOG_BYTES), &mut file)?;
        file.sync_all()?;
        Ok(Self { file, written: 0 })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.written % LOG_BYTES)?;
        self.written += bytes.len() as u64;
        self.file.sync_data()
    }

    /// Appends whatever has come, and tells how many bytes are durable by then.
    pub(crate) fn follow(&mut self, address: SocketAddr) -> io::Result<()> {
        let (listener, mut bytes) = (TcpListener::bind(address)?, vec![0; READ_BYTES]);
        loop {
            let (mut leader, _) = listener.accept()?;
            leader.set_nodelay(true)?;
            while let Ok(length @ 1..) = leader.read(&mut bytes) {
                self.append(&bytes[..length])?;
                leader.write_all(&self.written.to_le_bytes())?;
            }
        }
    }
}

pub(crate) struct Followers {
    /// Each with how many bytes it has made durable.
    all: Vec<(TcpStream, u64)>,
    sent_before: u64,
    sent: u64,
}

impl Followers {
    pub(crate) fn connect(addresses: &[SocketAddr]) -> io::Result<Self> {
        let connect = |address| {
            let socket = TcpStream::connect(address)?;
            socket.set_nodelay(true).map(|()| (socket, 0))
        };
        Ok(Self { all: addresses.iter().map(connect).collect::<io::Result<_>>()?, sent_before: 0, sent: 0 })
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sent_before = self.sent;
        self.sent += bytes.len() as u64;
        self.all.iter_mut().try_for_each(|(socket, _)| socket.write_all(bytes))
    }

    /// Until the first has everything, which makes a majority of three. The others may be one write behind.
    pub(crate) fn wait(&mut self) -> io::Result<()> {
        let mut wanted = self.sent;
        for (socket, durable) in &mut self.all {
            while *durable < wanted {
                let mut told = [0; 8];
                socket.read_exact(&mut told)?;
                *durable = u64::from_le_bytes(told);
            }
            wanted = self.sent_before;
        }
        Ok(())
    }
}
