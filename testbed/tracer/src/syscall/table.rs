//! What happens at each system call: it is emulated, passed or denied.
//!
//! A call may pass only if it never waits, and if its result is the same in every run. A call that
//! is not listed is denied. To add one, write its handler, name it here, and give it a case in
//! `tests/`. If it shows what other machines do, or changes a file behind the back of the disk, let
//! it fail in `hermetic.rs`.

use nix::errno::Errno;
use nix::libc;
use syscalls::Sysno;

use super::rule::Condition::{HasAnyOf, IsOneOf};
use super::rule::Rule::{self, Fail, Pass, Unmodelled};
use super::rule::{emulate, emulate_if, emulate_in_image};
use super::user::{Group, User};

pub(super) fn rule(call: Sysno) -> Rule {
    use Sysno::*;

    use super::{
        counter, descriptor, epoll, file, futex, io, ipc, machine, pipe, poll, process, random,
        signal, socket, time, timer, user,
    };

    match call {
        // Time.
        clock_gettime => emulate(time::clock_gettime),
        gettimeofday => emulate(time::gettimeofday),
        time => emulate(time::time),
        times => emulate(time::times),
        adjtimex => emulate(time::adjtimex),
        clock_adjtime => emulate(time::clock_adjtime),
        getrusage => emulate(time::getrusage),
        nanosleep => emulate(time::nanosleep),
        clock_nanosleep => emulate(time::clock_nanosleep),
        sched_yield => emulate(time::sched_yield),
        alarm => emulate(timer::alarm),
        setitimer => emulate(timer::setitimer),
        getitimer => emulate(timer::getitimer),
        timer_create => emulate(timer::timer_create),
        timer_settime => emulate(timer::timer_settime),
        timer_gettime => emulate(timer::timer_gettime),
        timer_delete => emulate(timer::timer_delete),
        timerfd_create => emulate(timer::timerfd_create),
        timerfd_settime => emulate(timer::timerfd_settime),
        timerfd_gettime => emulate(timer::timerfd_gettime),
        setrlimit => emulate_if(timer::setrlimit, [IsOneOf { argument: 0, values: timer::LIMITS }]),
        prlimit64 => emulate_if(timer::prlimit64, [IsOneOf { argument: 1, values: timer::LIMITS }]),
        clock_getres | timer_getoverrun => Pass,

        // Threads and processes. `ptrace` reports new ones without the filter.
        futex => emulate(futex::futex),
        execve => emulate(process::execve),
        execveat => emulate(process::execveat),
        exit => emulate(process::exit),
        wait4 => emulate(process::wait4),
        waitid => emulate(process::waitid),
        clone | clone3 | fork | vfork | exit_group | set_tid_address | set_robust_list
        | get_robust_list | arch_prctl | prctl | personality | pidfd_open | getpid | getppid
        | gettid | getpgid | getpgrp | getsid | setpgid | setsid | getrlimit => Pass,
        getpriority
        | setpriority
        | ioprio_get
        | ioprio_set
        | sched_getparam
        | sched_setparam
        | sched_getscheduler
        | sched_setscheduler
        | sched_getattr
        | sched_setattr
        | sched_get_priority_max
        | sched_get_priority_min => Pass,
        sched_rr_get_interval => emulate(machine::sched_rr_get_interval),

        // Users.
        getuid => emulate_in_image(user::getid::<User>),
        getgid => emulate_in_image(user::getid::<Group>),
        geteuid | setfsuid => emulate_in_image(user::geteid::<User>),
        getegid | setfsgid => emulate_in_image(user::geteid::<Group>),
        getresuid => emulate_in_image(user::getresid::<User>),
        getresgid => emulate_in_image(user::getresid::<Group>),
        setuid => emulate_in_image(user::setid::<User>),
        setgid => emulate_in_image(user::setid::<Group>),
        setreuid => emulate_in_image(user::setreid::<User>),
        setregid => emulate_in_image(user::setreid::<Group>),
        setresuid => emulate_in_image(user::setresid::<User>),
        setresgid => emulate_in_image(user::setresid::<Group>),
        setgroups => emulate_in_image(user::setgroups),
        getgroups => emulate(user::getgroups),
        capget | capset => Pass,
        chroot => emulate(user::chroot),

        // Signals.
        kill | rt_sigqueueinfo => emulate(signal::kill),
        tgkill | rt_tgsigqueueinfo => emulate(signal::tgkill),
        tkill => emulate(signal::tkill),
        pidfd_send_signal => emulate(signal::pidfd_send_signal),
        pause => emulate(signal::pause),
        rt_sigsuspend => emulate(signal::rt_sigsuspend),
        rt_sigtimedwait => emulate(signal::rt_sigtimedwait),
        signalfd | signalfd4 => emulate(signal::signalfd),
        rt_sigaction => {
            emulate_if(counter::rt_sigaction, [IsOneOf { argument: 0, values: &[libc::SIGSEGV] }])
        }
        rt_sigprocmask | rt_sigreturn | rt_sigpending | sigaltstack => Pass,

        // Memory.
        mmap => emulate_if(
            file::mmap,
            [
                HasAnyOf { argument: 2, bits: libc::PROT_EXEC },
                HasAnyOf { argument: 3, bits: libc::MAP_SHARED },
            ],
        ),
        madvise => {
            emulate_if(file::madvise, [IsOneOf { argument: 2, values: &[libc::MADV_REMOVE] }])
        }
        brk | munmap | mremap | mprotect | mincore | membarrier | mlock | mlock2 | munlock
        | mlockall | munlockall | mbind | get_mempolicy | set_mempolicy | pkey_alloc
        | pkey_free | pkey_mprotect | shmget | shmat | shmdt | shmctl | process_vm_readv => Pass,

        // Descriptors.
        close => emulate(descriptor::close),
        close_range => emulate(descriptor::close_range),
        dup => emulate(descriptor::dup),
        dup2 | dup3 => emulate(descriptor::dup2),
        fcntl => {
            emulate_if(descriptor::fcntl, [IsOneOf { argument: 1, values: descriptor::COMMANDS }])
        }
        read => emulate(io::read),
        readv => emulate(io::readv),
        write => emulate(io::write),
        writev => emulate(io::writev),
        preadv2 => emulate(io::preadv2),
        sendfile => emulate(io::sendfile),
        splice => emulate(pipe::splice),
        poll => emulate(poll::poll),
        ppoll => emulate(poll::ppoll),
        select => emulate(poll::select),
        pselect6 => emulate(poll::pselect6),
        epoll_create | epoll_create1 => emulate(epoll::epoll_create),
        epoll_ctl => emulate(epoll::epoll_ctl),
        epoll_wait => emulate(epoll::epoll_wait),
        epoll_pwait => emulate(epoll::epoll_pwait),
        epoll_pwait2 => emulate(epoll::epoll_pwait2),
        pipe | pipe2 | eventfd | eventfd2 | memfd_create | inotify_init | inotify_init1
        | inotify_add_watch | inotify_rm_watch => Pass,

        // The content of files.
        open => emulate(file::open),
        openat => emulate(file::openat),
        creat => emulate(file::creat),
        pwrite64 => emulate(file::pwrite64),
        pwritev => emulate(file::pwritev),
        pwritev2 => emulate(file::pwritev2),
        copy_file_range => emulate(file::copy_file_range),
        truncate => emulate(file::truncate),
        ftruncate => emulate(file::ftruncate),
        fallocate => emulate(file::fallocate),
        fsync => emulate(file::fsync),
        fdatasync => emulate(file::fdatasync),
        sync => emulate(file::sync),
        syncfs => emulate(file::syncfs),
        sync_file_range => emulate(file::sync_file_range),
        msync => emulate(file::msync),
        flock => emulate(file::flock),
        pread64 | preadv | lseek | readahead | fadvise64 => Pass,

        // The same through Linux AIO.
        io_setup => emulate(file::io_setup),
        io_destroy => emulate(file::io_destroy),
        io_submit => emulate(file::io_submit),
        io_cancel => emulate(file::io_cancel),
        io_getevents => emulate(file::io_getevents),
        io_pgetevents => emulate(file::io_pgetevents),

        // The names of files, and their status.
        mkdir => emulate(file::mkdir),
        mkdirat => emulate(file::mkdirat),
        mknod => emulate(file::mknod),
        mknodat => emulate(file::mknodat),
        link => emulate(file::link),
        linkat => emulate(file::linkat),
        symlink => emulate(file::symlink),
        symlinkat => emulate(file::symlinkat),
        unlink | rmdir => emulate(file::unlink),
        unlinkat => emulate(file::unlinkat),
        rename => emulate(file::rename),
        renameat => emulate(file::renameat),
        renameat2 => emulate(file::renameat2),
        getdents => emulate(file::getdents),
        getdents64 => emulate(file::getdents64),
        stat => emulate(file::stat),
        lstat => emulate(file::lstat),
        fstat => emulate(file::fstat),
        newfstatat => emulate(file::newfstatat),
        statx => emulate(file::statx),
        statfs => emulate(file::statfs),
        fstatfs => emulate(file::fstatfs),
        utimes | utime => emulate(file::utimes),
        futimesat => emulate(file::futimesat),
        utimensat => emulate(file::utimensat),
        readlink => emulate(machine::readlink),
        readlinkat => emulate(machine::readlinkat),
        setxattr | lsetxattr => emulate(file::setxattr),
        fsetxattr => emulate(file::fsetxattr),
        chmod | removexattr => emulate(file::chmod),
        lremovexattr => emulate(file::lremovexattr),
        fchmod | fremovexattr => emulate(file::fchmod),
        fchmodat => emulate(file::fchmodat),
        fchmodat2 => emulate(file::fchmodat2),
        chown => emulate(file::chown),
        lchown => emulate(file::lchown),
        fchown => emulate(file::fchown),
        fchownat => emulate(file::fchownat),
        access | faccessat | faccessat2 | getcwd | chdir | fchdir | umask | getxattr
        | lgetxattr | fgetxattr | listxattr | llistxattr | flistxattr => Pass,

        // The machine.
        getrandom => emulate(random::getrandom),
        uname => emulate(machine::uname),
        sysinfo => emulate(machine::sysinfo),
        getcpu => emulate(machine::getcpu),
        sched_getaffinity => emulate(machine::sched_getaffinity),
        sched_setaffinity => emulate(machine::sched_setaffinity),

        // Sockets.
        socket => emulate(socket::socket),
        bind => emulate(socket::bind),
        listen => emulate(socket::listen),
        accept => emulate(socket::accept),
        accept4 => emulate(socket::accept4),
        connect => emulate(socket::connect),
        shutdown => emulate(socket::shutdown),
        getsockname => emulate(socket::getsockname),
        getpeername => emulate(socket::getpeername),
        getsockopt => emulate(socket::getsockopt),
        setsockopt => emulate(socket::setsockopt),
        sendto => emulate(socket::sendto),
        sendmsg => emulate(socket::sendmsg),
        sendmmsg => emulate(socket::sendmmsg),
        recvfrom => emulate(socket::recvfrom),
        recvmsg => emulate(socket::recvmsg),
        recvmmsg => emulate(socket::recvmmsg),
        ioctl => emulate_if(socket::ioctl, [IsOneOf { argument: 1, values: socket::REQUESTS }]),
        socketpair => Pass,

        // Semaphores and message queues.
        semop => emulate(ipc::semop),
        semtimedop => emulate(ipc::semtimedop),
        msgsnd => emulate(ipc::msgsnd),
        msgrcv => emulate(ipc::msgrcv),
        mq_timedsend => emulate(ipc::mq_timedsend),
        mq_timedreceive => emulate(ipc::mq_timedreceive),
        semget | semctl | msgget | msgctl | mq_open | mq_unlink | mq_getsetattr => Pass,

        // Every container has these, so a program has no other way.
        tee => Unmodelled("the system call tee"),
        vmsplice => Unmodelled("the system call vmsplice"),
        mq_notify => Unmodelled("the system call mq_notify"),

        // As in a container without privileges.
        clock_settime | settimeofday | sethostname | setdomainname | syslog | reboot | bpf
        | ptrace | process_vm_writev | pidfd_getfd | kcmp | pivot_root | mount | umount2
        | unshare | setns | swapon | swapoff | acct | iopl | ioperm | init_module
        | finit_module | delete_module | vhangup | quotactl | fanotify_init | open_by_handle_at => {
            Fail(Errno::EPERM)
        }

        // As on a kernel without them, such as `io_uring_setup`. Programs then use other calls.
        _ => Fail(Errno::ENOSYS),
    }
}
