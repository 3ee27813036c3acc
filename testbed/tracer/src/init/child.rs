//! The code of `init`, from its creation to the `exec` of each program.
//!
//! `init` is a copy of the tracer's process. It must not allocate: another thread may have held the
//! lock of the allocator when it was cloned.
#![expect(unsafe_code)]

use std::ffi::{CStr, c_int, c_void};
use std::io::{Cursor, Write as _};
use std::os::fd::RawFd;
use std::ptr::null_mut;

use bytemuck::{Pod, Zeroable};
use nix::libc;
use root::{Failure, Mounts};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use seccompiler::BpfProgram;

/// Size of the memory for an [`Order`] and its strings, and of the stack of a new process.
pub(super) const ORDER_BYTES: usize = 4 << 20;
const STACK_BYTES: usize = 256 << 10;

/// The call at which `init` waits, with the address for an order as its argument. The tracer makes
/// it return [`REAP`], [`REBOOT`], or the process id for the program of the order.
pub(super) const WAIT_FOR_ORDER: i64 = libc::SYS_sched_yield;
pub(super) const REAP: i64 = 0;
pub(super) const REBOOT: i64 = 1;

/// The usual limit of a stack. It decides the addresses of all mappings.
const PROGRAM_STACK_BYTES: u64 = 8 << 20;

/// The first descriptor after the standard streams.
const FIRST_FREE: usize = 3;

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
    pub(super) mounts: Mounts,
    /// As [`root::Root::ignores_permissions`].
    pub(super) ignores_permissions: bool,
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

/// Creates `init` in new namespaces. Returns its id, or -1.
pub(super) fn create(namespaces: c_int, plan: &Plan) -> i32 {
    let flags = libc::c_long::from(namespaces | libc::SIGCHLD);
    // SAFETY: Without a stack and CLONE_VM, this is a fork. The child never returns.
    let id = unsafe { libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize) };
    if id != 0 {
        return id as i32;
    }

    leave_caller(plan.handshake);
    wait_for_tracer();

    if let Err(Failure { step, errno }) = plan.mounts.enter() {
        let report = [step as i32, errno];
        // SAFETY: The buffer has the stated length.
        unsafe {
            libc::write(0, report.as_ptr().cast(), size_of_val(&report));
            libc::_exit(errno);
        }
    }

    // `init` keeps all capabilities, and programs lose them at their `exec`. So they cannot read
    // its memory, which is a copy of the tracer's.
    check(!plan.ignores_permissions || root::user::ignore_permissions().is_ok());
    become_traced(plan.filters.stops);
    serve(plan)
}

/// Exits with the number of the last error, unless a call has succeeded.
fn check(is_ok: bool) {
    if !is_ok {
        // SAFETY: `errno` always has a valid address.
        unsafe { libc::_exit(*libc::__errno_location()) }
    }
}

fn write_file(path: &CStr, text: &[u8]) -> bool {
    // SAFETY: The path ends with a zero, and the text has the stated length.
    unsafe {
        let file = libc::open(path.as_ptr(), libc::O_WRONLY);
        let written = libc::write(file, text.as_ptr().cast(), text.len());
        libc::close(file) == 0 && written > 0
    }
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
    if write_file(c"/proc/sys/kernel/ns_last_pid", &text.get_ref()[..text.position() as usize]) {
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

/// Waits until the tracer has mapped the user, and has attached.
fn wait_for_tracer() {
    let mut byte = [0_u8];
    // SAFETY: The calls take numbers, and a buffer of the stated length.
    unsafe {
        // If the tracer dies before it has attached, the read fails. Afterwards, the kernel kills.
        check(libc::write(0, byte.as_ptr().cast(), 1) == 1);
        check(libc::read(0, byte.as_mut_ptr().cast(), 1) == 1);
    }
}

fn become_traced(filter: &BpfProgram) {
    // Under a lower hard limit, the run records the one that stays.
    let stack = Rlimit { current: Some(PROGRAM_STACK_BYTES), ..getrlimit(Resource::Stack) };
    let _ = setrlimit(Resource::Stack, stack);

    // Many runtimes raise this limit as far as they can, and size their tables by it.
    let files = getrlimit(Resource::Nofile).current;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files });

    // SAFETY: The calls take only numbers.
    unsafe {
        // Addresses must repeat, and `rdtsc` must trap so that the tracer can emulate it.
        libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong);
        libc::prctl(libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV as usize);
    }
    check(seccompiler::apply_filter(filter).is_ok());
}

/// Follows the orders of the tracer.
fn serve(plan: &Plan) -> ! {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;

    // SAFETY: The child shares this memory, and has its stack at the end of the mapping. The tracer
    // keeps `init` stopped until the child has called `exec` or has ended.
    unsafe {
        let order = libc::mmap(null_mut(), ORDER_BYTES + STACK_BYTES, protection, flags, -1, 0);
        check(order != libc::MAP_FAILED);
        let stack = order.byte_add(ORDER_BYTES + STACK_BYTES);
        let mut start = Start { order: order.cast(), restrictions: plan.filters.restrictions };

        loop {
            match libc::syscall(WAIT_FOR_ORDER, order) {
                REAP => while reap(libc::WNOHANG) {},
                REBOOT => {
                    check(libc::unshare(libc::CLONE_NEWIPC) == 0);
                    if let Err(failure) = plan.mounts.reboot() {
                        libc::_exit(failure.errno);
                    }
                }
                id => {
                    skip_pids(id as c_int - 1, stack);
                    let flags = libc::CLONE_VM | libc::SIGCHLD;
                    libc::clone(execute, stack, flags, (&raw mut start).cast());
                }
            }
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
