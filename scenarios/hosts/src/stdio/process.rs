//! A node in real time: an ordinary process with three pipes. This works on every Unix.

use std::io::{self, PipeReader};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::task::{Context, Poll};
use std::time::Duration;

use nix::sys::signal::kill;
use testbed::run::assertions::VARIABLE;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::unix::pipe::{Receiver, Sender};

use super::{DATA_DIR, Fatal, Instance, Start, State, Streams};
use crate::host::process::{ProcessGroup, Signal};
use crate::host::{assertions, strays};

/// Number of bytes that are read at once.
const CHUNK: usize = 64 * 1024;
/// Number of reads of a pipe in one turn, so that a noisy node cannot block the run.
const READS_MAX: usize = 4;

/// Poll interval for the exit of the process. A child may keep its pipes open.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running node in real time.
pub(super) struct Real {
    process: ProcessGroup,
    dir: PathBuf,
    stdin: Sender,
    /// The end of stdin that the node reads. It shows how much is unread.
    stdin_reader: PipeReader,
    /// Stdout and stderr are `None` once they are closed.
    stdout: Option<Receiver>,
    stderr: Option<Receiver>,
    buffer: Vec<u8>,
    /// The time of the next poll for its exit.
    next_poll: Duration,
}

impl Real {
    pub(super) fn start(start: &Start<'_>) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let mut command = Command::new(&start.program.path);
        command
            .args(&start.program.arguments)
            .envs(start.program.environment.iter().cloned())
            .envs(start.variables.iter().cloned())
            .env(DATA_DIR, start.dir)
            .env(VARIABLE, start.dir.join(assertions::SUFFIX))
            .env(strays::MARK, start.dir)
            .stdin(reader.try_clone()?)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = ProcessGroup::spawn(&mut command)?;

        let receiver = |pipe: Option<OwnedFd>| pipe.map(Receiver::from_owned_fd).transpose();
        let stdout = receiver(process.child().stdout.take().map(Into::into))?;
        let stderr = receiver(process.child().stderr.take().map(Into::into))?;
        Ok(Self {
            process,
            dir: start.dir.to_owned(),
            stdin: Sender::from_owned_fd(writer.into())?,
            stdin_reader: reader,
            stdout,
            stderr,
            buffer: vec![0; CHUNK],
            next_poll: Duration::ZERO,
        })
    }

    /// Sends a signal to all its processes.
    fn signal(&self, signal: Signal) {
        for stray in strays::find(&self.dir, &[self.process.group()]) {
            let _ = kill(stray, signal); // It may have ended.
        }
        self.process.signal(signal);
    }
}

impl Instance for Real {
    fn run(
        &mut self,
        now: Duration,
        _clock: world::Clock,
        streams: &mut Streams,
        task: &mut Context<'_>,
    ) -> Result<State, Fatal> {
        while let bytes @ [_, ..] = streams.stdin.as_slices().0
            && let Poll::Ready(Ok(length)) = Pin::new(&mut self.stdin).poll_write(task, bytes)
        {
            streams.stdin.drain(..length);
        }

        // The exit is checked before the output is read, so that no last line is missed.
        let mut ended = None;
        if now >= self.next_poll || self.stdout.is_none() {
            ended = self.process.ended();
            self.next_poll = now + POLL_INTERVAL;
        }

        let outputs =
            [(&mut self.stdout, &mut streams.stdout), (&mut self.stderr, &mut streams.stderr)];
        for (output, bytes) in outputs {
            for reads in 1..=READS_MAX {
                let Some(pipe) = output else { break };
                let mut buffer = ReadBuf::new(&mut self.buffer);
                if ended.is_some() {
                    // The runtime may not have noticed its last output yet.
                    let length = rustix::io::read(&*pipe, buffer.initialize_unfilled());
                    buffer.set_filled(length.unwrap_or(0));
                } else if Pin::new(pipe).poll_read(task, &mut buffer).is_pending() {
                    break;
                }

                bytes.extend_from_slice(buffer.filled());
                if buffer.filled().is_empty() {
                    *output = None;
                } else if reads == READS_MAX {
                    // There may be more, and a pipe wakes the task only after a pending read.
                    task.waker().wake_by_ref();
                }
            }
        }

        Ok(ended.map_or(State::Waiting(None), State::Ended))
    }

    fn unread(&self) -> u64 {
        rustix::io::ioctl_fionread(&self.stdin_reader).unwrap_or(0)
    }

    fn terminate(&mut self) {
        self.signal(Signal::SIGTERM);
    }

    fn set_paused(&mut self, is_paused: bool) {
        self.signal(if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT });
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}
