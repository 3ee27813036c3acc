//! A pipe in front of a log, in real time. Given the file itself, a program could empty it with
//! `> /dev/stderr`, and with it the evidence of a failure.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::thread;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, fchmod, fcntl_setfl};

/// The capacity of a pipe, so that one read empties it.
const CAPACITY: usize = 64 << 10;

/// The reading end of a pipe that is copied to a log.
pub(super) struct LogPipe {
    reader: PipeReader,
    log: Mutex<File>,
}

impl LogPipe {
    /// Starts a thread that copies until the last writer is closed.
    pub(super) fn open(log: File) -> io::Result<(Arc<Self>, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        fcntl_setfl(&reader, OFlags::NONBLOCK)?;

        // A `user` may open it again. Only Linux has permissions for a pipe.
        let _ = fchmod(&writer, Mode::from_raw_mode(0o666));

        let pipe = Arc::new(Self { reader, log: Mutex::new(log) });
        let own = pipe.clone();
        thread::Builder::new().spawn(move || {
            while own.flush() {
                let _ = poll(
                    &mut [PollFd::new(own.reader.as_fd(), PollFlags::POLLIN)],
                    PollTimeout::NONE,
                );
            }
        })?;
        Ok((pipe, writer))
    }

    /// Copies what has been written so far. Returns whether more can come.
    pub(super) fn flush(&self) -> bool {
        let mut log = self.log.lock();
        let mut bytes = [0; CAPACITY];
        let Ok(length) = (&self.reader).read(&mut bytes) else { return true };

        let _ = log.write_all(&bytes[..length]); // A full disk does not end the run.
        length > 0
    }
}
