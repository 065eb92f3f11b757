//! A simulated disk that loses unsynced data, loses power at any call, and returns errors.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::wal::files::{LogDir, LogFile};

const SECTOR: usize = 512;

#[derive(Default)]
pub(super) struct Disk {
    pub(super) files: BTreeMap<u64, Arc<MemoryFile>>,
    /// The contents of removed segments, which are reused for new ones.
    spares: Vec<Vec<u8>>,
    /// Number of calls until the power fails; `None` means never.
    pub(super) left: Option<usize>,
    /// Whether syncs fail.
    pub(super) fails_syncs: bool,
    /// Whether reads fail, too.
    pub(super) is_unreadable: bool,
}

#[derive(Clone, Default)]
pub(super) struct MemoryDir(pub(super) Arc<Mutex<Disk>>);

pub(super) struct MemoryFile {
    disk: MemoryDir,
    pub(super) bytes: Mutex<Contents>,
}

#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) now: Vec<u8>,
    durable: Vec<u8>,
    /// The offset and content of each write since the last sync.
    unsynced: Vec<(usize, Vec<u8>)>,
}

impl MemoryDir {
    fn tick(&self) -> io::Result<()> {
        let mut disk = self.0.lock();
        match &mut disk.left {
            Some(0) => Err(io::Error::other("no power")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Returns the disk as it would be after a power failure. `keeps` decides which unsynced sectors survive.
    pub(super) fn after_power_cut(&self, mut keeps: impl FnMut() -> bool) -> Self {
        let copy = Self::default();
        let disk = self.0.lock();
        for (number, file) in &disk.files {
            let contents = file.bytes.lock().clone();
            let mut bytes = contents.durable;
            for (at, written) in contents.unsynced {
                for (number, sector) in written.chunks(SECTOR).enumerate() {
                    if keeps() {
                        let from = at + number * SECTOR;
                        bytes[from..from + sector.len()].copy_from_slice(sector);
                    }
                }
            }
            copy.put(*number, bytes);
        }
        copy.0.lock().spares.clone_from(&disk.spares);
        drop(disk);
        copy
    }

    /// Returns a copy of the disk that includes all unsynced writes.
    pub(super) fn copy(&self) -> Self {
        let copy = Self::default();
        for (number, file) in &self.0.lock().files {
            copy.put(*number, file.bytes.lock().now.clone());
        }
        copy
    }

    pub(super) fn put(&self, number: u64, bytes: Vec<u8>) {
        let contents = Contents { now: bytes.clone(), durable: bytes, unsynced: Vec::new() };
        let file = MemoryFile { disk: self.clone(), bytes: Mutex::new(contents) };
        self.0.lock().files.insert(number, Arc::new(file));
    }
}

impl LogDir for MemoryDir {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.lock().files.keys().copied().collect())
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn LogFile>> {
        let file = self.0.lock().files.get(&number).cloned();
        file.map(|file| file as Arc<dyn LogFile>).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn create(&self, number: u64, size: u64) -> io::Result<Arc<dyn LogFile>> {
        self.tick()?;
        let mut bytes = self.0.lock().spares.pop().unwrap_or_default();
        bytes.resize(bytes.len().max(size as usize), 0);
        self.put(number, bytes);
        self.open(number)
    }

    fn retire(&self, number: u64, unread: bool) -> io::Result<()> {
        self.tick()?;
        let mut disk = self.0.lock();
        let file = disk.files.remove(&number).expect("it is there");
        if unread {
            disk.spares.push(file.bytes.lock().now.clone());
        }
        Ok(())
    }
}

impl LogFile for MemoryFile {
    fn write(&self, offset: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        let cut = self.disk.tick();
        let written: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let mut bytes = self.bytes.lock();
        let at = offset as usize;
        bytes.now[at..at + written.len()].copy_from_slice(&written);
        bytes.unsynced.push((at, written));
        cut
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if self.disk.0.lock().is_unreadable {
            return Err(rustix::io::Errno::IO.into());
        }
        let bytes = self.bytes.lock();
        let found = bytes.now.get(offset as usize..offset as usize + buffer.len());
        buffer.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.tick()?;
        let fails_syncs = self.disk.0.lock().fails_syncs;
        let mut bytes = self.bytes.lock();
        // As on Linux, pages that failed to sync are marked clean and remain readable.
        let written = std::mem::take(&mut bytes.unsynced);
        if fails_syncs {
            return Err(io::Error::other("a sector cannot be written"));
        }
        for (at, written) in written {
            bytes.durable[at..at + written.len()].copy_from_slice(&written);
        }
        Ok(())
    }

    fn size(&self) -> u64 {
        self.bytes.lock().now.len() as u64
    }
}
