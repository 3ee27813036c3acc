//! Sockets and pipes that one thread closes while another is blocked on them.
//!
//! On Linux, a call holds its file. So the call goes on, and the file closes only when it ends.

use syscalls::Sysno;

use super::Tracee;
use super::descriptor::{Description, DescriptionId, Handle};
use super::thread::{Attempt, Number};
use crate::abi::Fd;
use crate::cluster::Cluster;

impl Tracee {
    /// Hands the file of a descriptor that a process closes to the calls that are blocked on it.
    pub(crate) fn hold_file(&mut self, process: Number, fd: Fd) {
        let uses_it = |call: &Attempt| descriptor_of(call) == Some(fd) && call.held.is_none();

        for thread in self.threads.values_mut() {
            let [watch] = thread.watches() else { continue };
            if thread.process != process || !thread.attempt.as_ref().is_some_and(uses_it) {
                continue;
            }

            let file = match watch.file {
                Handle::Kernel(ref copy) => copy.try_clone().ok().map(Handle::Kernel),
                Handle::Emulated(id)
                    if matches!(self.descriptions.get(id), Some(Description::Socket(_))) =>
                {
                    self.descriptions.retain(id);
                    self.held_sockets.push(id);
                    Some(Handle::Emulated(id))
                }
                Handle::Emulated(_) => None,
            };
            thread.attempt.as_mut().expect("it is in a call").held = file.map(|file| (fd, file));
        }
    }

    /// Releases the emulated sockets whose calls have ended.
    pub(crate) fn release_held_sockets(&mut self, cluster: &mut Cluster) {
        let is_free = |id: &mut DescriptionId| {
            let mut calls = self.threads.values().flat_map(|thread| &thread.attempt);
            !calls.any(|call| matches!(call.held, Some((_, Handle::Emulated(held))) if held == *id))
        };
        for id in self.held_sockets.extract_if(.., is_free) {
            self.descriptions.release(id, cluster.network.as_mut());
        }
    }
}

/// The descriptor of a call that can block on a single file.
fn descriptor_of(attempt: &Attempt) -> Option<Fd> {
    use Sysno::*;

    match Sysno::new(attempt.registers.orig_rax as usize)? {
        accept | accept4 | connect | read | readv | recvfrom | recvmsg | recvmmsg | write
        | writev | sendto | sendmsg | sendmmsg => Some(attempt.arguments()[0] as Fd),
        _ => None,
    }
}
