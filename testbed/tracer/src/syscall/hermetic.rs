//! The calls that fail on a [hermetic](crate::Config::is_hermetic) machine. Each of them shows what
//! other machines do, changes a file in a way that the disk cannot undo, or escapes the tracer.
//!
//! They fail as on a kernel or a file system that lacks the feature, which programs expect. A
//! filter does that without a stop. `file/hermetic.rs` has the rules for paths.

use std::collections::BTreeMap;

use nix::errno::Errno;
use nix::libc;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch,
};
use syscalls::Sysno;

use super::{descriptor, socket};

/// The commands of `fcntl` that concern only the caller's descriptor. Leases, notifications and
/// hints belong to the file, which other machines may have, too.
const DESCRIPTOR_COMMANDS: &[i32] = &[
    libc::F_GETFD,
    libc::F_SETFD,
    libc::F_GETFL,
    libc::F_SETFL,
    libc::F_GETOWN,
    libc::F_GETPIPE_SZ,
    libc::F_SETPIPE_SZ,
    libc::F_GET_SEALS,
    libc::F_ADD_SEALS,
];

/// The same for `ioctl`. File systems have many requests that change or share blocks and flags.
const DESCRIPTOR_REQUESTS: &[i32] =
    &[libc::FIONBIO as i32, libc::FIOCLEX as i32, libc::FIONCLEX as i32];

/// The families of sockets that a network namespace confines.
const FAMILIES: &[i32] = &[libc::AF_UNIX, libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];

/// The flags of `clone` that give a child new privileges, or hide it from the tracer.
const ESCAPES: i32 = libc::CLONE_NEWUSER | libc::CLONE_UNTRACED;

/// The arguments with which a call is allowed. They are numbered from 0.
enum Allowed {
    Never,
    OnlyWith { argument: u8, values: Vec<i32> },
    ExceptWith { argument: u8, value: i32 },
    WithoutBits { argument: u8, bits: i32 },
}

/// The calls that otherwise fail with `EINVAL`.
fn restricted() -> Vec<(Sysno, Allowed)> {
    use Allowed::{ExceptWith, Never, OnlyWith, WithoutBits};

    let only = |argument, lists: &[&[i32]]| OnlyWith { argument, values: lists.concat() };
    let allocation =
        libc::FALLOC_FL_KEEP_SIZE | libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE;

    vec![
        // These show who else uses a file, or the kernel.
        (Sysno::fcntl, only(1, &[descriptor::COMMANDS, DESCRIPTOR_COMMANDS])),
        (Sysno::inotify_add_watch, Never),
        (Sysno::mincore, Never),
        (Sysno::mq_open, Never),
        (Sysno::msgget, Never),
        (Sysno::socket, only(0, &[FAMILIES])),
        // These make changes that a power loss would not undo.
        (Sysno::ioctl, only(1, &[socket::REQUESTS, DESCRIPTOR_REQUESTS])),
        (Sysno::setxattr, Never),
        (Sysno::lsetxattr, Never),
        (Sysno::fsetxattr, Never),
        (Sysno::sendfile, Never),
        (Sysno::splice, Never),
        (Sysno::fallocate, WithoutBits { argument: 1, bits: !allocation }),
        (Sysno::renameat2, only(4, &[&[0, libc::RENAME_NOREPLACE as i32]])),
        (Sysno::madvise, ExceptWith { argument: 2, value: libc::MADV_REMOVE }),
        // A power loss leaves zeros where a lost write has filled a hole.
        (Sysno::lseek, only(2, &[&[libc::SEEK_SET, libc::SEEK_CUR, libc::SEEK_END]])),
        // With the real time, a program could measure what is in the caches.
        (Sysno::prctl, ExceptWith { argument: 0, value: libc::PR_SET_TSC }),
        (Sysno::clone, WithoutBits { argument: 0, bits: ESCAPES }),
    ]
}

/// The filters. They take precedence over the one that stops a thread.
pub(super) fn filters() -> [BpfProgram; 2] {
    // No filter can read the flags of `clone3`. After this error, programs use `clone`.
    let missing = vec![(Sysno::clone3, Allowed::Never)];
    [filter(restricted(), Errno::EINVAL), filter(missing, Errno::ENOSYS)]
}

fn filter(calls: Vec<(Sysno, Allowed)>, errno: Errno) -> BpfProgram {
    let rules: BTreeMap<_, _> =
        calls.into_iter().map(|(call, allowed)| (call.id().into(), allowed.violations())).collect();
    let fail = SeccompAction::Errno(errno as u32);

    let filter = SeccompFilter::new(rules, SeccompAction::Allow, fail, TargetArch::x86_64);
    filter.and_then(BpfProgram::try_from).expect("the filter is valid")
}

impl Allowed {
    /// The call fails if any of these rules matches. An empty list means always.
    fn violations(self) -> Vec<SeccompRule> {
        let compare = |argument, operator, value: i32| {
            let value = value.cast_unsigned().into();
            SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value)
                .expect("a call has this argument")
        };
        let all_of = |conditions| SeccompRule::new(conditions).expect("there is a condition");

        match self {
            Self::Never => Vec::new(),
            Self::OnlyWith { argument, values } => {
                let differs = |value| compare(argument, SeccompCmpOp::Ne, value);
                vec![all_of(values.into_iter().map(differs).collect())]
            }
            Self::ExceptWith { argument, value } => {
                vec![all_of(vec![compare(argument, SeccompCmpOp::Eq, value)])]
            }
            Self::WithoutBits { argument, bits } => {
                let is_set = |bit: i32| {
                    let masked = SeccompCmpOp::MaskedEq(bit.cast_unsigned().into());
                    all_of(vec![compare(argument, masked, bit)])
                };
                let each = (0..i32::BITS).map(|position| 1 << position);
                each.filter(|bit| bits & bit != 0).map(is_set).collect()
            }
        }
    }
}
