//! The three pipes of a node in real time. They work on every Unix.

use std::collections::VecDeque;
use std::io::{self, PipeReader};
use std::pin::Pin;
use std::process::Command;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::unix::pipe::{Receiver, Sender};

/// Number of bytes that are read at once. A pipe holds no more.
const CHUNK: usize = 64 * 1024;

/// Our ends of the pipes.
pub(crate) struct NodePipes {
    /// Input for which the pipe has no room yet.
    pub(crate) input: VecDeque<u8>,
    pub(crate) stdout: OutputPipe,
    pub(crate) stderr: OutputPipe,
    stdin: Sender,
    /// The end of stdin that the node reads. It shows how much is unread.
    stdin_reader: PipeReader,
}

/// Stdout or stderr.
pub(crate) struct OutputPipe {
    /// `None` once the node has closed it.
    pipe: Option<Receiver>,
    buffer: Vec<u8>,
}

impl NodePipes {
    /// Gives a command new pipes, and registers them with the runtime of the calling thread.
    pub(crate) fn create(command: &mut Command) -> io::Result<Self> {
        let (stdin_reader, stdin) = io::pipe()?;
        let (stdout, stdout_writer) = io::pipe()?;
        let (stderr, stderr_writer) = io::pipe()?;
        command.stdin(stdin_reader.try_clone()?).stdout(stdout_writer).stderr(stderr_writer);

        Ok(Self {
            input: VecDeque::new(),
            stdout: OutputPipe::new(stdout)?,
            stderr: OutputPipe::new(stderr)?,
            stdin: Sender::from_owned_fd(stdin.into())?,
            stdin_reader,
        })
    }

    /// Moves input into the pipe. If some is left, the task is woken when there is room.
    pub(crate) fn feed(&mut self, task: &mut Context<'_>) {
        while let bytes @ [_, ..] = self.input.as_slices().0
            && let Poll::Ready(Ok(length)) = Pin::new(&mut self.stdin).poll_write(task, bytes)
        {
            self.input.drain(..length);
        }
    }

    /// Bytes of input that the node has not read.
    pub(crate) fn unread(&self) -> u64 {
        self.input.len() as u64 + rustix::io::ioctl_fionread(&self.stdin_reader).unwrap_or(0)
    }
}

impl OutputPipe {
    fn new(reader: PipeReader) -> io::Result<Self> {
        Ok(Self { pipe: Some(Receiver::from_owned_fd(reader.into())?), buffer: vec![0; CHUNK] })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.pipe.is_none()
    }

    /// Reads once, so that a noisy node cannot block the run. The task is woken for the rest.
    pub(crate) fn read(&mut self, task: &mut Context<'_>) -> &[u8] {
        let Some(pipe) = &mut self.pipe else { return &[] };
        let mut buffer = ReadBuf::new(&mut self.buffer);
        if Pin::new(pipe).poll_read(task, &mut buffer).is_pending() {
            return &[];
        }

        // A pipe wakes the task only after a pending read.
        task.waker().wake_by_ref();
        let length = buffer.filled().len();
        self.pipe.take_if(|_| length == 0);
        &self.buffer[..length]
    }

    /// Reads the last output of a node that has ended. The runtime may not have noticed it yet.
    pub(crate) fn read_last(&mut self) -> &[u8] {
        let Some(pipe) = self.pipe.take() else { return &[] };
        let length = rustix::io::read(&pipe, &mut self.buffer[..]).unwrap_or(0);
        &self.buffer[..length]
    }
}
