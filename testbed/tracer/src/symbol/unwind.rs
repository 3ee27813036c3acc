//! Finds the code that has led to a crash, since many bugs end in the same `abort` or `strlen`.
//!
//! The section `.eh_frame` of a file says where each of its functions keeps its return address
//! (DWARF 5, section 6.4).

use gimli::{
    BaseAddresses, CfaRule, EhFrame, LittleEndian, RegisterRule, UnwindContext, UnwindSection as _,
    X86_64,
};
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::{Code, Location};
use crate::abi::Ptr;
use crate::sys;

/// The beginnings of the names of the libraries that belong to a language.
const RUNTIMES: [&str; 6] = ["libc.", "libc-", "libc++", "libstdc++", "libgcc_s", "libpthread"];

/// The functions with which the runtimes of C and C++ end a program. If that is linked statically,
/// only their names tell them from its own. Their helpers mostly begin with two underscores.
pub const ABORTING_FUNCTIONS: [&str; 5] =
    ["abort", "raise", "gsignal", "pthread_kill", "std::terminate"];

/// Number of the frames that name a crash if nothing tells which belong to `abort` and `assert`.
const UNNAMED_FRAMES: usize = 7;

/// The instruction `syscall`.
const SYSCALL: [u8; 2] = [0x0f, 0x05];

/// Maximum number of frames that are looked at.
const DEPTH_MAX: usize = 32;

/// The registers by which a frame finds its caller.
#[derive(Clone, Copy)]
struct Frame {
    rip: u64,
    rsp: u64,
    rbp: u64,
}

/// Names the instruction at which a thread has stopped, or else its callers outside the runtime.
pub(crate) fn place_of_crash(thread: Pid) -> Option<String> {
    let registers = ptrace::getregs(thread).ok()?;
    let top = Frame { rip: registers.rip, rsp: registers.rsp, rbp: registers.rbp };
    let count = if top.is_in_runtime(thread) {
        2 // The first caller may only be the program's own way to give up.
    } else if sys::read(thread, Ptr::new(top.rip.wrapping_sub(2))) == Ok(SYSCALL) {
        UNNAMED_FRAMES // It has sent the signal itself.
    } else {
        return top.name(thread);
    };

    let frames = std::iter::successors(Some(top), |frame| frame.caller(thread)).take(DEPTH_MAX);
    let own = frames.filter(|frame| !frame.is_in_runtime(thread));
    let names = Vec::from_iter(own.take(count).filter_map(|frame| frame.name(thread)));
    if names.is_empty() { top.name(thread) } else { Some(names.join(" from ")) }
}

impl Frame {
    fn is_in_runtime(self, thread: Pid) -> bool {
        let is_library = |file: &str| RUNTIMES.iter().any(|name| file.starts_with(name));
        match Location::of(thread, self.rip) {
            Location::Function { name, file, .. } => {
                is_library(&file) || name.starts_with("__") || ABORTING_FUNCTIONS.contains(&&*name)
            }
            Location::Stripped { file, .. } => is_library(&file),
            Location::Generated { .. } => false,
        }
    }

    fn name(self, thread: Pid) -> Option<String> {
        match Location::of(thread, self.rip) {
            Location::Function { name, offset, .. } => Some(format!("{name}+{offset:#x}")),
            Location::Stripped { address, file } => Some(format!("{file}+{address:#x}")),
            Location::Generated { .. } => None,
        }
    }

    fn caller(self, thread: Pid) -> Option<Self> {
        let Code { mut elf, address, .. } = Code::at(thread, self.rip)?;
        let header = *elf.section_header_by_name(".eh_frame").ok()??;
        let section = EhFrame::new(elf.section_data(&header).ok()?.0, LittleEndian);
        let bases = BaseAddresses::default().set_eh_frame(header.sh_addr);

        let mut context = UnwindContext::new();
        let rules = section
            .unwind_info_for_address(&bases, &mut context, address, EhFrame::cie_from_offset)
            .ok()?;

        let rsp = match *rules.cfa() {
            CfaRule::RegisterAndOffset { register: X86_64::RSP, offset } => {
                self.rsp.checked_add_signed(offset)?
            }
            CfaRule::RegisterAndOffset { register: X86_64::RBP, offset } => {
                self.rbp.checked_add_signed(offset)?
            }
            _ => return None,
        };
        let saved = |register| {
            let RegisterRule::Offset(offset) = rules.register(register)? else { return None };
            sys::read::<u64>(thread, Ptr::new(rsp.checked_add_signed(offset)?)).ok()
        };

        // A call that never returns may be the last instruction of its function.
        let rip = saved(X86_64::RA)?.checked_sub(1)?;
        Some(Self { rip, rsp, rbp: saved(X86_64::RBP).unwrap_or(self.rbp) })
    }
}
