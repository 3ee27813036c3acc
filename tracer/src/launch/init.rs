//! The code of `init`, from its creation to the `exec` of each program.
//!
//! `init` is a copy of the tracer's process. It must not allocate: another thread may have held the
//! lock of the allocator when it was cloned.
#![expect(unsafe_code)]

use std::ffi::{CStr, CString, c_int, c_void};
use std::os::fd::RawFd;
use std::ptr::{null, null_mut};

use bytemuck::{Pod, Zeroable};
use nix::libc;
use seccompiler::BpfProgram;

/// Size of the memory for an [`Order`] and its strings, and of the stack of a new process.
pub(super) const ORDER_BYTES: usize = 4 << 20;
const STACK_BYTES: usize = 256 << 10;

/// The call at which `init` waits, with the address for an order as its argument. The tracer makes
/// it return [`SPAWN`] or [`REAP`].
pub(super) const WAIT_FOR_ORDER: i64 = libc::SYS_sched_yield;
pub(super) const SPAWN: i64 = 1;
pub(super) const REAP: i64 = 0;

/// The ends of a new program's pipes that the tracer copies before the `exec` closes them.
pub(super) const STDIN_READER: RawFd = 3;
pub(super) const STDIN_WRITER: RawFd = 4;
pub(super) const STDOUT_READER: RawFd = 5;
pub(super) const STDERR_READER: RawFd = 7;

/// A program to start. The fields are addresses in `init`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Order {
    pub(super) program: u64,
    pub(super) arguments: u64,
    pub(super) environment: u64,
    /// Null for that of `init`.
    pub(super) working_dir: u64,
}

/// All that `init` needs.
pub(super) struct Plan {
    /// The socket on which it reports that it is ready, and waits until it is traced.
    pub(super) handshake: RawFd,
    /// Paths and contents of the files that map the ids of a user namespace.
    pub(super) id_maps: Vec<(&'static CStr, String)>,
    pub(super) namespaces: Option<Namespaces>,
    pub(super) filter: &'static BpfProgram,
}

/// The contents of the PID and mount namespaces.
pub(super) struct Namespaces {
    pub(super) last_pid: String,
    pub(super) mount_point: CString,
    pub(super) directory: CString,
    pub(super) seen_directory: CString,
    /// The mount options of a private `/tmp`.
    pub(super) private_tmp: Option<&'static CStr>,
    pub(super) has_private_shm: bool,
    pub(super) visible: Vec<Visible>,
}

/// An entry of the real `/tmp` that the private one has, too.
pub(super) struct Visible {
    pub(super) name: CString,
    pub(super) path: CString,
    pub(super) is_directory: bool,
}

/// Creates `init` in new namespaces. Returns its id, or -1.
pub(super) fn create(namespaces: c_int, plan: &Plan) -> i32 {
    let flags = libc::c_long::from(namespaces | libc::SIGCHLD);
    // SAFETY: Without a stack and CLONE_VM, this is a fork. The child never returns.
    let id = unsafe { libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize) };
    if id != 0 {
        return id as i32;
    }

    leave_caller(plan.handshake);
    for (path, text) in &plan.id_maps {
        check(write_file(path, text));
    }
    if let Some(namespaces) = &plan.namespaces {
        mount_directories(namespaces);
        skip_pids(&namespaces.last_pid);
    }
    become_traced(plan.filter);
    serve()
}

/// Exits with the number of the last error, unless a call has succeeded.
fn check(is_ok: bool) {
    if !is_ok {
        // SAFETY: `errno` always has a valid address.
        unsafe { libc::_exit(*libc::__errno_location()) }
    }
}

fn write_file(path: &CStr, text: &str) -> bool {
    // SAFETY: The path ends with a zero, and the text has the stated length.
    unsafe {
        let file = libc::open(path.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
        let written = libc::write(file, text.as_ptr().cast(), text.len());
        libc::close(file) == 0 && written > 0
    }
}

/// Mounts a directory, or a new file system of the type `source`.
fn mount(source: &CStr, target: &CStr, flags: u64, options: Option<&CStr>) -> bool {
    let options = options.map_or(null(), CStr::as_ptr).cast();
    // SAFETY: All strings end with a zero, and the options may be null.
    unsafe { libc::mount(source.as_ptr(), target.as_ptr(), source.as_ptr(), flags, options) == 0 }
}

/// Drops what was inherited. Afterwards the descriptors 0 to 2 are the handshake, and no other is
/// open.
fn leave_caller(handshake: RawFd) {
    // SAFETY: The calls take numbers, and pointers to local values. No owner of a descriptor runs
    // in this process again.
    unsafe {
        libc::setsid(); // Ctrl-C in the terminal must not reach it.
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_usize);
        libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 });

        for number in 0..3 {
            check(libc::dup2(handshake, number) == number);
        }
        check(libc::syscall(libc::SYS_close_range, 3_usize, u32::MAX as usize, 0_usize) == 0);

        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), null_mut());
    }
}

fn mount_directories(plan: &Namespaces) {
    let bind = libc::MS_BIND | libc::MS_REC;

    // The mounts below must not propagate to the real machine.
    check(mount(c"none", c"/", libc::MS_REC | libc::MS_SLAVE, None));

    // SAFETY: The calls take numbers, and strings that end with a zero.
    unsafe {
        // Both may be below /tmp, so they are opened before that is covered.
        let working = libc::open(c".".as_ptr(), libc::O_PATH);
        let directory = libc::open(plan.directory.as_ptr(), libc::O_PATH);
        check(working >= 0 && directory >= 0);

        if plan.private_tmp.is_some() {
            // Relative names still lead into the real /tmp.
            check(libc::chdir(c"/tmp".as_ptr()) == 0);
            check(mount(c"tmpfs", c"/tmp", 0, plan.private_tmp));
            for Visible { name, path, is_directory } in &plan.visible {
                if *is_directory {
                    libc::mkdir(path.as_ptr(), 0o700);
                } else {
                    libc::mknod(path.as_ptr(), libc::S_IFREG | 0o600, 0);
                }
                check(mount(name, path, bind, None));
            }
            check(libc::mkdir(plan.mount_point.as_ptr(), 0o700) == 0);
        } else {
            check(mount(c"tmpfs", &plan.mount_point, 0, None));
        }

        check(libc::mkdir(plan.seen_directory.as_ptr(), 0o700) == 0);
        check(libc::fchdir(directory) == 0 && mount(c".", &plan.seen_directory, bind, None));
        check(libc::fchdir(working) == 0);
        libc::close(working);
        libc::close(directory);
    }

    if plan.has_private_shm {
        mount(c"tmpfs", c"/dev/shm", 0, None); // A container may have none.
    }
    mount(c"proc", c"/proc", 0, None); // A container may forbid it.
}

/// Gives the programs of different tracers different ids, as on one machine.
fn skip_pids(last_pid: &str) {
    if !write_file(c"/proc/sys/kernel/ns_last_pid", last_pid) {
        // Use up some ids instead.
        for _ in 0..last_pid.parse().unwrap_or(0) / 100 {
            // SAFETY: The child exits at once.
            check(unsafe { libc::syscall(libc::SYS_fork) } != 0 && reap(0));
        }
    }
}

/// Collects a child that has ended. Returns whether there was one.
fn reap(options: c_int) -> bool {
    // SAFETY: Both pointers may be null.
    unsafe { libc::syscall(libc::SYS_wait4, -1_isize, 0_usize, options as usize, 0_usize) > 0 }
}

fn become_traced(filter: &BpfProgram) {
    let mut byte = [0_u8];
    // SAFETY: The calls take numbers, and a buffer of the stated length.
    unsafe {
        // If the tracer dies before it has attached, the read fails. Afterwards, the kernel kills.
        check(libc::write(0, byte.as_ptr().cast(), 1) == 1);
        check(libc::read(0, byte.as_mut_ptr().cast(), 1) == 1);

        // Addresses must repeat, and `rdtsc` must trap so that the tracer can emulate it.
        libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong);
        libc::prctl(libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV as usize);
    }
    check(seccompiler::apply_filter(filter).is_ok());
}

/// Follows the orders of the tracer.
fn serve() -> ! {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;

    // SAFETY: The child shares this memory, and has its stack at the end of the mapping. The tracer
    // keeps `init` stopped until the child has called `exec` or has ended.
    unsafe {
        let order = libc::mmap(null_mut(), ORDER_BYTES + STACK_BYTES, protection, flags, -1, 0);
        check(order != libc::MAP_FAILED);
        let stack = order.byte_add(ORDER_BYTES + STACK_BYTES);

        loop {
            if libc::syscall(WAIT_FOR_ORDER, order) == SPAWN {
                libc::clone(execute, stack, libc::CLONE_VM | libc::SIGCHLD, order);
            } else {
                while reap(libc::WNOHANG) {}
            }
        }
    }
}

/// Becomes a program, or exits with the number of an error.
extern "C" fn execute(order: *mut c_void) -> c_int {
    // SAFETY: The tracer has written an order whose addresses point to strings, and to arrays of
    // them that end with null.
    unsafe {
        let order = order.cast::<Order>().read();
        libc::setpgid(0, 0);

        // Only 0 to 2 are open, so the pipes get the numbers from `STDIN_READER` on.
        for stream in 0..3 {
            let mut ends = [0; 2];
            check(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) == 0);
            let [reader, writer] = ends;
            libc::dup2(if stream == libc::STDIN_FILENO { reader } else { writer }, stream);
        }

        check(order.working_dir == 0 || libc::chdir(order.working_dir as _) == 0);
        libc::execve(order.program as _, order.arguments as _, order.environment as _);
        *libc::__errno_location()
    }
}
