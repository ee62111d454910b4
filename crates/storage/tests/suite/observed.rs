//! A disk that tells what is removed, and can hold up one thread.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use storage::{Disk, DiskFile, MemoryDisk, OpenMode, Space, Volume};

/// A file of rows is about to be removed.
pub(crate) struct Removal {
    pub(crate) bytes: u64,
    pub(crate) free: Option<u64>,
}

pub(crate) struct Observed {
    pub(crate) disk: MemoryDisk,
    pub(crate) removals: Sender<Removal>,
    pub(crate) thread: &'static str,
    /// That thread says that it begins its first file, and waits.
    pub(crate) gate: Mutex<Option<(Sender<()>, Receiver<()>)>>,
}

impl Observed {
    /// Also where the thread says that it begins, and where it is told to go on.
    pub(crate) fn holding_up(thread: &'static str, disk: MemoryDisk) -> (Arc<Self>, Receiver<()>, Sender<()>) {
        let ((begins, begun), (go_on, waits)) = (channel(), channel());
        (Arc::new(Self { disk, removals: channel().0, thread, gate: Some((begins, waits)).into() }), begun, go_on)
    }
}

impl Disk for Observed {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let gate = self.gate.lock().unwrap().take_if(|_| std::thread::current().name() == Some(self.thread));
        if let Some((begun, go_on)) = gate {
            begun.send(()).unwrap();
            go_on.recv().unwrap();
        }
        self.disk.open(name, mode)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if name.ends_with(".sst") {
            let bytes = self.disk.open(name, OpenMode::Existing)?.len()?;
            let _ = self.removals.send(Removal { bytes, free: self.space()?.map(|space| space.free) });
        }
        self.disk.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn wants_announcement(&self) -> bool {
        self.disk.wants_announcement()
    }
}

impl Volume for Observed {
    fn space(&self) -> io::Result<Option<Space>> {
        self.disk.space()
    }

    fn place(&self) -> String {
        self.disk.place()
    }
}
