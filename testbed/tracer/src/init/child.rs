//! The code of `init`, from its creation to the `exec` of each program.
//!
//! `init` is a copy of the tracer's process. It must not allocate: another thread may have held the
//! lock of the allocator when it was cloned.
#![expect(unsafe_code)]

use std::ffi::{CStr, CString, c_int, c_void};
use std::io::{Cursor, Write as _};
use std::os::fd::RawFd;
use std::ptr::{null, null_mut};

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rustix::fs::{CWD, FileType, Mode, mkdir, mknodat, symlink};
use rustix::process::umask;
use seccompiler::BpfProgram;

/// Size of the memory for an [`Order`] and its strings, and of the stack of a new process.
pub(super) const ORDER_BYTES: usize = 4 << 20;
const STACK_BYTES: usize = 256 << 10;

/// The call at which `init` waits, with the address for an order as its argument. The tracer makes
/// it return [`REAP`], or the process id for the program of the order.
pub(super) const WAIT_FOR_ORDER: i64 = libc::SYS_sched_yield;
pub(super) const REAP: i64 = 0;

/// The first descriptor after the standard streams.
pub(crate) const FIRST_FREE: usize = 3;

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
pub(super) struct Plan<'a> {
    /// The socket on which it reports that it is ready, and waits until it is traced.
    pub(super) handshake: RawFd,
    /// Paths and contents of the files that map the ids of a user namespace.
    pub(super) id_maps: &'a [(&'static CStr, String)],
    /// `None` without namespaces.
    pub(super) mounts: Option<Vec<Step>>,
    pub(super) filters: Filters,
}

/// The seccomp filters of a machine.
#[derive(Clone, Copy)]
pub(crate) struct Filters {
    /// Stops a thread at the calls that the tracer handles.
    pub(crate) stops: &'static BpfProgram,
    /// Let some calls of programs fail. They do not apply to `init`.
    pub(crate) restrictions: &'static [BpfProgram],
}

/// What a new process gets from `init`.
struct Start {
    order: *const Order,
    restrictions: &'static [BpfProgram],
}

/// `struct mount_attr`.
#[repr(C)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

/// A step in making the directories and the permissions of a machine.
pub(crate) enum Step {
    /// Opens a path that a later step may cover. The descriptors count from [`FIRST_FREE`].
    Open(CString),
    /// Creates a directory that every user may write to, unless it exists.
    Directory(CString),
    /// Creates a file, unless it exists.
    File {
        path: CString,
        content: Vec<u8>,
    },
    Symlink {
        target: CString,
        path: CString,
    },
    Tmpfs {
        path: CString,
        options: CString,
    },
    Bind {
        source: CString,
        path: CString,
    },
    ReadOnly(CString),
    /// Marks a name as removed, in the upper directory of an overlay.
    Whiteout(CString),
    /// Mounts an overlay, if the kernel allows that.
    Overlay {
        path: CString,
        options: CString,
    },
    /// Mounts the `/proc` of the machine. A container may forbid that.
    Proc,
    /// Makes all mounts read-only, and their devices unusable.
    ProtectAll,
    /// Lets programs write to one mount again.
    AllowWrites(CString),
    /// Lets programs use the device of one mount again.
    AllowDevice(CString),
    /// Keeps programs from having capabilities, even if they run as root.
    DropCapabilities,
}

/// Creates `init` in new namespaces. Returns its id, or -1.
pub(super) fn create(namespaces: c_int, plan: &Plan<'_>) -> i32 {
    let flags = libc::c_long::from(namespaces | libc::SIGCHLD);
    // SAFETY: Without a stack and CLONE_VM, this is a fork. The child never returns.
    let id = unsafe { libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize) };
    if id != 0 {
        return id as i32;
    }

    leave_caller(plan.handshake);
    for (path, text) in plan.id_maps {
        check(write_file(path, 0, text.as_bytes()));
    }
    if let Some(steps) = &plan.mounts {
        mount_directories(steps);
    }
    become_traced(plan.filters.stops);
    serve(plan.mounts.is_some(), plan.filters.restrictions)
}

/// Exits with the number of the last error, unless a call has succeeded.
fn check(is_ok: bool) {
    if !is_ok {
        // SAFETY: `errno` always has a valid address.
        unsafe { libc::_exit(*libc::__errno_location()) }
    }
}

fn write_file(path: &CStr, flags: c_int, text: &[u8]) -> bool {
    // SAFETY: The path ends with a zero, and the text has the stated length.
    unsafe {
        let file = libc::open(path.as_ptr(), libc::O_WRONLY | flags, 0o644);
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
        libc::prctl(libc::PR_SET_NAME, c"init".as_ptr());
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_usize);
        libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 });

        for number in 0..3 {
            check(libc::dup2(handshake, number) == number);
        }
        close_others();

        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), null_mut());
    }
}

/// Closes all descriptors but the standard streams.
fn close_others() {
    // SAFETY: No owner of a descriptor runs in this process again.
    check(
        unsafe { libc::syscall(libc::SYS_close_range, FIRST_FREE, u32::MAX as usize, 0_usize) }
            == 0,
    );
}

fn mount_directories(steps: &[Step]) {
    // The mounts below must not propagate to the real machine.
    check(mount(c"none", c"/", libc::MS_REC | libc::MS_SLAVE, None));

    let mask = umask(Mode::empty());
    steps.iter().for_each(perform);
    umask(mask);
    close_others();
}

/// Sets and clears the `MOUNT_ATTR_*` flags of a mount. Before Linux 5.12, it does nothing.
fn change_mount(path: &CStr, flags: c_int, set: u64, clear: u64) {
    let attributes = MountAttributes { set, clear, propagation: 0, user_namespace: 0 };
    // SAFETY: The path ends with a zero, and the attributes have the stated size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD as isize,
            path.as_ptr(),
            flags as usize,
            &raw const attributes,
            size_of::<MountAttributes>(),
        )
    };
    check(result == 0 || Errno::last() == Errno::ENOSYS);
}

/// `init` keeps its own capabilities. So programs cannot read its memory, which is a copy of the
/// tracer's and has the history of the run.
fn drop_capabilities() {
    // Root may run a program in the private directory of another user.
    const CAP_DAC_READ_SEARCH: usize = 2;

    for capability in (0..64).filter(|number| *number != CAP_DAC_READ_SEARCH) {
        // SAFETY: The call takes only numbers. It fails for those that the kernel does not know.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0_usize, 0_usize, 0_usize) };
    }
}

/// If a mount point cannot be created, the mount reports that.
fn perform(step: &Step) {
    match step {
        // SAFETY: The path ends with a zero.
        Step::Open(path) => check(unsafe { libc::open(path.as_ptr(), libc::O_PATH) } >= 0),
        Step::Directory(path) => _ = mkdir(path, Mode::from_raw_mode(0o1777)),
        Step::File { path, content } => {
            write_file(path, libc::O_CREAT | libc::O_EXCL, content);
        }
        Step::Symlink { target, path } => _ = symlink(target, path),
        Step::Tmpfs { path, options } => check(mount(c"tmpfs", path, 0, Some(options))),
        Step::Bind { source, path } => {
            check(mount(source, path, libc::MS_BIND | libc::MS_REC, None))
        }
        Step::Whiteout(path) => _ = mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), 0),
        Step::Overlay { path, options } => _ = mount(c"overlay", path, 0, Some(options)),
        Step::ReadOnly(path) => {
            check(mount(c"none", path, libc::MS_REMOUNT | libc::MS_BIND | libc::MS_RDONLY, None));
        }
        Step::Proc => _ = mount(c"proc", c"/proc", 0, None),
        Step::ProtectAll => {
            let protection = libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NODEV;
            change_mount(c"/", libc::AT_RECURSIVE, protection, 0);
        }
        Step::AllowWrites(path) => change_mount(path, 0, 0, libc::MOUNT_ATTR_RDONLY),
        Step::AllowDevice(path) => change_mount(path, 0, 0, libc::MOUNT_ATTR_NODEV),
        Step::DropCapabilities => drop_capabilities(),
    }
}

/// Lets the next process get the id after `last`.
///
/// # Safety
/// `stack` must be the end of memory that nothing else uses.
unsafe fn skip_pids(last: c_int, stack: *mut c_void) {
    extern "C" fn end(_: *mut c_void) -> c_int {
        // SAFETY: The call takes only a number. Unlike a return, it passes the filter.
        unsafe { libc::_exit(0) }
    }

    let mut text = Cursor::new([0; 16]);
    let _ = write!(text, "{last}");
    if write_file(c"/proc/sys/kernel/ns_last_pid", 0, &text.get_ref()[..text.position() as usize]) {
        return;
    }

    // In a container that file is read-only, so the ids are used up instead.
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_UNTRACED;
    let mut previous = 0;
    while previous < last {
        // SAFETY: This process sleeps until the child, which only uses the stack, has ended.
        let id = unsafe { libc::clone(end, stack, flags, null_mut()) };
        reap(libc::__WCLONE);
        if id < previous {
            return; // The ids have wrapped around, or there is no room for a process.
        }
        previous = id;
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
fn serve(has_namespaces: bool, restrictions: &'static [BpfProgram]) -> ! {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;

    // SAFETY: The child shares this memory, and has its stack at the end of the mapping. The tracer
    // keeps `init` stopped until the child has called `exec` or has ended.
    unsafe {
        let order = libc::mmap(null_mut(), ORDER_BYTES + STACK_BYTES, protection, flags, -1, 0);
        check(order != libc::MAP_FAILED);
        let stack = order.byte_add(ORDER_BYTES + STACK_BYTES);
        let mut start = Start { order: order.cast(), restrictions };

        loop {
            let id = libc::syscall(WAIT_FOR_ORDER, order);
            if id == REAP {
                while reap(libc::WNOHANG) {}
                continue;
            }

            if has_namespaces {
                skip_pids(id as c_int - 1, stack);
            }
            libc::clone(execute, stack, libc::CLONE_VM | libc::SIGCHLD, (&raw mut start).cast());
        }
    }
}

/// Becomes a program, or exits with the number of an error.
extern "C" fn execute(start: *mut c_void) -> c_int {
    // SAFETY: `serve` passes a `Start`. The tracer has written an order whose addresses point to
    // strings, and to arrays of them that end with null.
    unsafe {
        let Start { order, restrictions } = start.cast::<Start>().read();
        let order = order.read();
        libc::setpgid(0, 0);

        // Only 0 to 2 are open, so the pipes get the numbers from `STDIN_READER` on.
        for stream in 0..3 {
            let mut ends = [0; 2];
            check(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) == 0);
            let [reader, writer] = ends;
            libc::dup2(if stream == libc::STDIN_FILENO { reader } else { writer }, stream);
        }

        check(order.working_dir == 0 || libc::chdir(order.working_dir as _) == 0);
        for filter in restrictions {
            check(seccompiler::apply_filter(filter).is_ok());
        }
        libc::execve(order.program as _, order.arguments as _, order.environment as _);
        *libc::__errno_location()
    }
}
