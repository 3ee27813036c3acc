//! The names of places in the code of a process, from the symbol tables of its files.

mod unwind;

use std::fmt;
use std::fs::File;

use cpp_demangle::DemangleOptions;
use elf::endian::LittleEndian;
use elf::string_table::StringTable;
use elf::symbol::SymbolTable;
use elf::{ElfStream, abi};
use nix::unistd::Pid;

pub use self::unwind::ABORTING_FUNCTIONS;
pub(crate) use self::unwind::place_of_crash;
use crate::mapping::Mapping;
use crate::sys;

type Elf = ElfStream<LittleEndian, File>;

/// An address of code in its file.
struct Code {
    elf: Elf,
    /// The name of the file, without its directory.
    file: String,
    /// The address that the linker has given to it.
    address: u64,
}

impl Code {
    fn at(thread: Pid, address: u64) -> Option<Self> {
        let mappings = Mapping::all(thread);
        let mapping = mappings.iter().find(|mapping| mapping.addresses.contains(&address))?;
        let file = mapping.path.file_name()?.to_string_lossy().into_owned();
        let resolved = sys::resolve(thread, &mapping.path, 0)?;
        let elf = Elf::open_stream(File::open(sys::path_of(&resolved)).ok()?).ok()?;

        let offset = mapping.part_at(&(address..address + 1))?.start;
        let address = linked_address(&elf, offset)?;
        Some(Self { elf, file, address })
    }
}

/// What is known of an address of code. It is shown with its preposition.
pub(crate) enum Location {
    Function {
        name: String,
        /// Bytes from the start of the function.
        offset: u64,
        file: String,
    },
    /// No symbol covers it. The address is that of the file, as `addr2line` takes it.
    Stripped { address: u64, file: String },
    /// It is in no ELF file, like the output of a just-in-time compiler.
    Generated { address: u64 },
}

impl Location {
    /// Looks up an address of a thread that lives.
    pub(crate) fn of(thread: Pid, address: u64) -> Self {
        Self::in_file(thread, address).unwrap_or(Self::Generated { address })
    }

    fn in_file(thread: Pid, address: u64) -> Option<Self> {
        let Code { mut elf, file, address } = Code::at(thread, address)?;
        let function = function_at(elf.symbol_table().ok()?, address)
            .or_else(|| function_at(elf.dynamic_symbol_table().ok()?, address));
        Some(match function {
            Some((name, offset)) => Self::Function { name, offset, file },
            None => Self::Stripped { address, file },
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Function { name, file, .. } => write!(f, "in the function `{name}` of {file}"),
            Self::Stripped { address, file } => write!(f, "at {file}+{address:#x}"),
            Self::Generated { address } => write!(f, "in generated code at {address:#x}"),
        }
    }
}

/// The address that the linker has given to an offset in a file.
fn linked_address(elf: &Elf, offset: u64) -> Option<u64> {
    let mut loaded = elf.segments().iter().filter(|segment| segment.p_type == abi::PT_LOAD);
    loaded.find_map(|segment| {
        let within = offset.checked_sub(segment.p_offset)?;
        (within < segment.p_filesz).then(|| segment.p_vaddr.wrapping_add(within))
    })
}

/// The name of the function at an address, and the offset in it.
fn function_at(
    table: Option<(SymbolTable<'_, LittleEndian>, StringTable<'_>)>,
    address: u64,
) -> Option<(String, u64)> {
    let (symbols, names) = table?;
    let function = symbols.iter().find(|symbol| {
        symbol.st_symtype() == abi::STT_FUNC
            && address.checked_sub(symbol.st_value).is_some_and(|within| within < symbol.st_size)
    })?;
    let name = names.get(function.st_name as usize).ok()?;
    Some((demangle(name), address - function.st_value))
}

/// The name of a function in its source, without a hash or parameters.
fn demangle(name: &str) -> String {
    if let Ok(rust) = rustc_demangle::try_demangle(name) {
        return format!("{rust:#}");
    }

    // Without the prefix, a short name such as `f` would be read as a type.
    let options = DemangleOptions::new().no_params().no_return_type();
    let cpp = cpp_demangle::Symbol::new(name).ok().filter(|_| name.starts_with("_Z"));
    cpp.and_then(|cpp| cpp.demangle_with_options(&options).ok()).unwrap_or_else(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_source() {
        assert_eq!(demangle("_ZN9IB_thread5startEv"), "IB_thread::start");
        assert_eq!(demangle("_ZN4node4wait17h0123456789abcdefE"), "node::wait");
        assert_eq!(demangle("f"), "f");
    }
}
