//! A simulated disk for a node's log. It loses unsynced data on power loss, and can be slow, full or broken.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_store::simulation::{LogDir, LogFile};

use crate::rng::Rng;

/// The sector size in bytes. A sector is either written or lost as a whole.
const SECTOR_BYTES: usize = 512;
/// Number of removed files that are recycled with their old contents.
const MAX_SPARE_FILES: usize = 2;

/// A machine's disk, which outlives the node's process. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Disk(Arc<Mutex<State>>);

struct State {
    files: BTreeMap<u64, Contents>,
    spares: Vec<Vec<u8>>,
    /// Files that were removed while open.
    unlinked: BTreeMap<u64, Contents>,
    /// Identifies the process that currently has the files open.
    generation: u64,
    /// Number of disk operations that remain until the power fails.
    calls_left: Option<u64>,
    has_lost_power: bool,
    /// Whether every sync and file creation fails.
    broken: bool,
    full: bool,
    /// The free space that the disk reports.
    free_bytes: u64,
    /// The space in use that the disk reports.
    used_bytes: u64,
    /// Number of segments that have become body files.
    links: u64,
    rng: Rng,
}

#[derive(Default)]
struct Contents {
    current: Vec<u8>,
    durable: Vec<u8>,
    /// The offset and data of each write since the last sync.
    unsynced: Vec<(usize, Vec<u8>)>,
}

impl Disk {
    pub(crate) fn new(rng: Rng) -> Self {
        Self(Arc::new(Mutex::new(State {
            files: BTreeMap::new(),
            spares: Vec::new(),
            unlinked: BTreeMap::new(),
            generation: 0,
            calls_left: None,
            has_lost_power: false,
            broken: false,
            full: false,
            free_bytes: u64::MAX,
            used_bytes: 0,
            links: 0,
            rng,
        })))
    }

    /// Returns the log directory for a new process, and invalidates the handles of earlier processes.
    pub(crate) fn directory(&self) -> Box<dyn LogDir> {
        let mut state = self.0.lock();
        state.generation += 1;
        state.has_lost_power = false;
        state.calls_left = None;
        state.unlinked.clear();
        Box::new(Directory { disk: self.clone(), generation: state.generation })
    }

    /// Records a process crash. The operating system still flushes all written data.
    pub(crate) fn process_died(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        for contents in state.files.values_mut() {
            contents.sync();
        }
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn replace(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        state.files.clear();
        state.spares.clear();
        state.unlinked.clear();
    }

    /// Returns another disk with this one's durable contents.
    pub(crate) fn snapshot(&self) -> Self {
        let mut state = self.0.lock();
        let copy = Self::new(state.rng.fork());
        for (number, Contents { durable, .. }) in &state.files {
            let contents =
                Contents { current: durable.clone(), durable: durable.clone(), unsynced: Vec::new() };
            copy.0.lock().files.insert(*number, contents);
        }
        copy
    }

    /// Cuts the power. Only some of the unsynced sectors survive.
    pub(crate) fn power_cut(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        let State { files, rng, .. } = &mut *state;
        // The disk keeps none of the unsynced sectors, all of them, a prefix, or a random subset.
        let survivors = rng.range(0, 4);
        for contents in files.values_mut() {
            let mut stopped = false;
            for (at, written) in std::mem::take(&mut contents.unsynced) {
                for (number, sector) in written.chunks(SECTOR_BYTES).enumerate() {
                    stopped |= survivors == 2 && rng.chance_permille(300);
                    let keeps = match survivors {
                        0 => false,
                        1 => true,
                        2 => !stopped,
                        _ => rng.chance_permille(500),
                    };
                    if keeps {
                        put(&mut contents.durable, at + number * SECTOR_BYTES, sector);
                    }
                }
            }
            contents.current.clone_from(&contents.durable);
        }
    }

    /// Makes the power fail after `calls` more disk operations.
    pub(crate) fn cut_power_after(&self, calls: u64) {
        self.0.lock().calls_left = Some(calls);
    }

    /// Whether the power has failed in the middle of a disk operation.
    pub(crate) fn has_lost_power(&self) -> bool {
        self.0.lock().has_lost_power
    }

    pub(crate) fn links(&self) -> u64 {
        self.0.lock().links
    }

    pub(crate) fn set_broken(&self, broken: bool) {
        self.0.lock().broken = broken;
    }

    pub(crate) fn set_full(&self, full: bool) {
        self.0.lock().full = full;
    }

    pub(crate) fn set_free_bytes(&self, bytes: u64) {
        self.0.lock().free_bytes = bytes;
    }

    pub(crate) fn set_used_bytes(&self, bytes: u64) {
        self.0.lock().used_bytes = bytes;
    }

    fn call(&self, generation: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.generation != generation || state.has_lost_power {
            return Err(io::Error::other("the process is gone"));
        }
        if let Some(left) = &mut state.calls_left {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => {
                    state.has_lost_power = true;
                    return Err(io::Error::other("no power"));
                }
            }
        }
        Ok(())
    }
}

impl Contents {
    fn sync(&mut self) {
        for (at, written) in std::mem::take(&mut self.unsynced) {
            put(&mut self.durable, at, &written);
        }
    }
}

fn put(bytes: &mut Vec<u8>, at: usize, written: &[u8]) {
    let end = at.saturating_add(written.len());
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    if let Some(position) = bytes.get_mut(at..end) {
        position.copy_from_slice(written);
    }
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

struct Directory {
    disk: Disk,
    generation: u64,
}

struct File {
    disk: Disk,
    generation: u64,
    number: u64,
    size: u64,
}

impl LogDir for Directory {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().free_bytes)
    }

    fn used_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().used_bytes)
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        Ok(self.disk.0.lock().files.keys().copied().collect())
    }

    fn open(&self, number: u64) -> io::Result<Arc<dyn LogFile>> {
        let state = self.disk.0.lock();
        let contents = state.files.get(&number).ok_or(io::ErrorKind::NotFound)?;
        let size = contents.current.len() as u64;
        Ok(Arc::new(File { disk: self.disk.clone(), generation: self.generation, number, size }))
    }

    fn create(&self, number: u64, size: u64) -> io::Result<Arc<dyn LogFile>> {
        self.disk.call(self.generation)?;
        {
            let mut state = self.disk.0.lock();
            if state.full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if state.broken {
                return Err(io::Error::other("the disk is broken"));
            }
            let mut bytes = state.spares.pop().unwrap_or_default();
            bytes.resize(bytes.len().max(position(size)), 0);
            let contents = Contents { durable: bytes.clone(), current: bytes, unsynced: Vec::new() };
            state.files.insert(number, contents);
        }
        self.open(number)
    }

    /// Body files are in the real file system, like the database. The copy has only what would survive a power loss.
    fn link(&self, number: u64, to: &Path) -> io::Result<()> {
        self.disk.call(self.generation)?;
        let mut state = self.disk.0.lock();
        state.links += 1;
        std::fs::write(to, &state.files.get(&number).ok_or(io::ErrorKind::NotFound)?.durable)
    }

    fn retire(&self, number: u64, unread: bool) -> io::Result<()> {
        self.disk.call(self.generation)?;
        let mut state = self.disk.0.lock();
        let contents = state.files.remove(&number).ok_or(io::ErrorKind::NotFound)?;
        if !unread {
            state.unlinked.insert(number, contents);
        } else if state.spares.len() < MAX_SPARE_FILES {
            state.spares.push(contents.current);
        }
        Ok(())
    }
}

impl LogFile for File {
    fn write(&self, offset: u64, parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        let allowed = self.disk.call(self.generation);
        let mut state = self.disk.0.lock();
        if state.generation != self.generation {
            return allowed;
        }
        let written = parts.iter().map(|part| &**part).collect::<Vec<&[u8]>>().concat();
        let contents = state.files.get_mut(&self.number).ok_or(io::ErrorKind::NotFound)?;
        put(&mut contents.current, position(offset), &written);
        contents.unsynced.push((position(offset), written));
        allowed
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let state = self.disk.0.lock();
        let found = state.files.get(&self.number).or_else(|| state.unlinked.get(&self.number));
        let contents = found.ok_or(io::ErrorKind::NotFound)?;
        let from = position(offset);
        let found = contents.current.get(from..from.saturating_add(buffer.len()));
        buffer.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.call(self.generation)?;
        let mut state = self.disk.0.lock();
        if state.broken {
            return Err(io::Error::other("the disk is broken"));
        }
        let contents = state.files.get_mut(&self.number).ok_or(io::ErrorKind::NotFound)?;
        contents.sync();
        Ok(())
    }

    fn size(&self) -> u64 {
        self.size
    }
}
