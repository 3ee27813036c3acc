//! Gives each process a file of assertions of its own, in real time.
//!
//! All processes of a program inherit one path. As soon as one creates the file, it gets another
//! name, so the next process creates a new one. A FIFO would be simpler, but Go's older SDKs report
//! nothing if they cannot truncate their file.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, thread};

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use crate::host::layout::ASSERTIONS_SUFFIX;

/// All runs share one watcher, since a user may have only a few.
static WATCHER: Mutex<Option<Arc<Watcher>>> = Mutex::new(None);

struct Watcher {
    inotify: OwnedFd,
    /// By the numbers of their watches.
    dirs: Mutex<BTreeMap<i32, PathBuf>>,
}

/// Renames the files of assertions that are created in a directory, for as long as that exists.
pub(crate) fn watch(dir: &Path) -> io::Result<()> {
    let mut shared = WATCHER.lock();
    let watcher = match &*shared {
        Some(watcher) => watcher,
        None => shared.insert(Watcher::start()?),
    };

    let number = inotify::add_watch(&watcher.inotify, dir, WatchFlags::CREATE)?;
    watcher.dirs.lock().insert(number, dir.to_owned());
    Ok(())
}

impl Watcher {
    fn start() -> io::Result<Arc<Self>> {
        let inotify = inotify::init(CreateFlags::CLOEXEC)?;
        let watcher = Arc::new(Self { inotify, dirs: Mutex::default() });

        let own = watcher.clone();
        thread::Builder::new().spawn(move || own.follow_events())?;
        Ok(watcher)
    }

    fn follow_events(&self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);

        for serial in 0_u64.. {
            let event = match events.next() {
                Ok(event) => event,
                Err(Errno::INTR) => continue,
                Err(_) => return,
            };

            let mut dirs = self.dirs.lock();
            if event.events().contains(ReadFlags::IGNORED) {
                dirs.remove(&event.wd());
            } else if let Some(dir) = dirs.get(&event.wd())
                && let Some(name) = event.file_name().and_then(|name| name.to_str().ok())
                && let Some(program) = name.strip_suffix(ASSERTIONS_SUFFIX)
            {
                // The numbers sort by age, so the first failure of an assertion is reported.
                let new_name = format!("{program}.{serial:012}{ASSERTIONS_SUFFIX}");
                let _ = fs::rename(dir.join(name), dir.join(new_name)); // The run may be over.
            }
        }
    }
}
