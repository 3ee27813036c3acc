//! The standard streams of a program.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;

use rustix::fs::{Stat, fstat};

use crate::command::Command;
use crate::error::{Error, failed};
use crate::init::Child;
use crate::inodes::FileId;

/// The buffered standard streams of a program.
#[derive(Clone, Debug, Default)]
pub struct Streams {
    /// Pending input. A run removes the bytes that fit into the pipe.
    pub stdin: VecDeque<u8>,
    /// Output so far. A run appends to it.
    pub stdout: Vec<u8>,
    /// The same for stderr.
    pub stderr: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Output {
    Stdout,
    Stderr,
}

/// The streams, and the pipes that the program has for them.
pub(crate) struct Stdio {
    pub(crate) streams: Streams,
    stdin_reader: OwnedFd,
    stdin_writer: Option<OwnedFd>,
    outputs: [OutputPipe; 2],
}

/// Writes are taken from the program's memory, so nothing arrives in this pipe. It shows which
/// descriptors are the stream.
struct OutputPipe {
    output: Output,
    id: FileId,
    _reader: OwnedFd,
}

impl Stdio {
    pub(crate) fn new(child: Child, command: &Command) -> Result<Self, Error> {
        let pipe = |output, reader| {
            let status = fstat(&reader).map_err(failed("fstat"))?;
            Ok::<_, Error>(OutputPipe { output, id: FileId::of_status(&status), _reader: reader })
        };
        let stdout = if command.merges_output { Output::Stderr } else { Output::Stdout };

        rustix::io::ioctl_fionbio(&child.stdin_writer, true).map_err(failed("ioctl"))?;
        Ok(Self {
            streams: Streams::default(),
            stdin_reader: child.stdin_reader,
            stdin_writer: command.has_input.then_some(child.stdin_writer),
            outputs: [pipe(stdout, child.stdout)?, pipe(Output::Stderr, child.stderr)?],
        })
    }

    /// The stream that a file is, if any.
    pub(crate) fn output_of(&self, file: &Stat) -> Option<Output> {
        let id = FileId::of_status(file);
        self.outputs.iter().find(|pipe| pipe.id == id).map(|pipe| pipe.output)
    }

    pub(crate) fn append(&mut self, output: Output, bytes: &[u8]) {
        match output {
            Output::Stdout => self.streams.stdout.extend(bytes),
            Output::Stderr => self.streams.stderr.extend(bytes),
        }
    }

    /// Moves input into the pipe. Returns whether any has fit.
    pub(crate) fn feed(&mut self) -> bool {
        let input = &mut self.streams.stdin;
        let Some(pipe) = &self.stdin_writer else { return false };
        if input.is_empty() {
            return false;
        }

        let written = rustix::io::write(pipe, input.make_contiguous()).unwrap_or(0);
        input.drain(..written);
        written > 0
    }

    /// Number of bytes in the pipe of stdin.
    pub(crate) fn unread(&self) -> u64 {
        rustix::io::ioctl_fionread(&self.stdin_reader).unwrap_or(0)
    }

    /// Number of bytes of output that the caller has not taken.
    pub(crate) fn backlog(&self) -> usize {
        self.streams.stdout.len() + self.streams.stderr.len()
    }
}
