//! The vDSO as a shared object, as `elf(5)` describes it. Its addresses are offsets in [`Image`].

use std::mem::offset_of;

use bytemuck::{Pod, Zeroable};
use elf::abi;

use super::code::{FUNCTIONS, TEXT, Text, Variables};

const LIBRARY: &str = "linux-vdso.so.1";

/// The version of all functions, and the first index that is free for a version.
const VERSION: &str = "LINUX_2.6";
const VERSION_INDEX: u16 = abi::VER_NDX_GLOBAL + 1;

/// Number of symbols. The first one is the undefined symbol.
const SYMBOLS: usize = 1 + FUNCTIONS.len();

const STRING_BYTES: usize = 128;
const PAGE_BYTES: u64 = 4096;

/// The whole file.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Image {
    header: Header,
    segments: [Segment; 2],
    dynamic: DynamicSection,
    symbols: [Symbol; SYMBOLS],
    hash_table: HashTable,
    version: Version,
    symbol_versions: [u16; SYMBOLS],
    padding: u16,
    strings: [u8; STRING_BYTES],
    pub(super) text: Text,
}

type DynamicSection = [DynamicEntry; 9];

/// `Elf64_Ehdr`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Header {
    magic: [u8; 4],
    class: u8,
    byte_order: u8,
    header_version: u8,
    os_abi: [u8; 9],
    kind: u16,
    machine: u16,
    version: u32,
    entry: u64,
    segments_at: u64,
    sections_at: u64,
    flags: u32,
    header_bytes: u16,
    segment_bytes: u16,
    segments: u16,
    section_bytes: u16,
    sections: u16,
    section_of_names: u16,
}

/// `Elf64_Phdr`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Segment {
    kind: u32,
    flags: u32,
    offset: u64,
    address: u64,
    physical_address: u64,
    file_bytes: u64,
    memory_bytes: u64,
    alignment: u64,
}

/// `Elf64_Dyn`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct DynamicEntry {
    tag: i64,
    value: usize,
}

/// `Elf64_Sym`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Symbol {
    name: u32,
    binding_and_kind: u8,
    visibility: u8,
    section: u16,
    address: u64,
    size: u64,
}

/// A hash table with one bucket, whose chain has all symbols.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct HashTable {
    buckets: u32,
    symbols: u32,
    first: u32,
    next: [u32; SYMBOLS],
}

/// `Elf64_Verdef`, and from `name` on its only `Elf64_Verdaux`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Version {
    revision: u16,
    flags: u16,
    index: u16,
    names: u16,
    hash: u32,
    names_at: u32,
    next_version: u32,
    name: u32,
    next_name: u32,
}

impl Image {
    pub(super) fn new(variables: Variables) -> Self {
        let mut image = Self { text: TEXT, ..Self::zeroed() };
        image.text.variables = variables;

        // The table of strings begins with the empty one.
        let mut strings = vec![0];
        let mut add_string = |string: &str| {
            let offset = strings.len() as u32;
            strings.extend(string.bytes().chain([0]));
            offset
        };

        image.segments = Segment::all();
        image.header = Header::new(image.segments.len() as u16);
        image.dynamic = dynamic_section(add_string(LIBRARY));
        image.version = Version::new(add_string(VERSION));

        image.hash_table.buckets = 1;
        image.hash_table.symbols = SYMBOLS as u32;
        for (index, (name, entry)) in (1..).zip(FUNCTIONS.into_iter().zip(TEXT.entries)) {
            image.symbols[index] = Symbol::function(add_string(name), entry);
            image.symbol_versions[index] = VERSION_INDEX;
            image.hash_table.next[index] = image.hash_table.first;
            image.hash_table.first = index as u32;
        }

        image.strings[..strings.len()].copy_from_slice(&strings);
        image
    }
}

impl Header {
    fn new(segments: u16) -> Self {
        Self {
            magic: abi::ELFMAGIC,
            class: abi::ELFCLASS64,
            byte_order: abi::ELFDATA2LSB,
            header_version: abi::EV_CURRENT,
            kind: abi::ET_DYN,
            machine: abi::EM_X86_64,
            version: abi::EV_CURRENT.into(),
            segments_at: offset_of!(Image, segments) as u64,
            header_bytes: size_of::<Self>() as u16,
            segment_bytes: size_of::<Segment>() as u16,
            segments,
            section_bytes: size_of::<nix::libc::Elf64_Shdr>() as u16,
            ..Self::zeroed()
        }
    }
}

impl Segment {
    /// The page with the whole image, and the dynamic section within it.
    fn all() -> [Self; 2] {
        let page = Self {
            kind: abi::PT_LOAD,
            flags: abi::PF_R | abi::PF_X,
            file_bytes: PAGE_BYTES,
            memory_bytes: PAGE_BYTES,
            alignment: PAGE_BYTES,
            ..Self::zeroed()
        };

        let offset = offset_of!(Image, dynamic) as u64;
        let bytes = size_of::<DynamicSection>() as u64;
        let dynamic = Self {
            kind: abi::PT_DYNAMIC,
            flags: abi::PF_R,
            offset,
            address: offset,
            physical_address: offset,
            file_bytes: bytes,
            memory_bytes: bytes,
            alignment: align_of::<DynamicSection>() as u64,
        };
        [page, dynamic]
    }
}

fn dynamic_section(library_name: u32) -> DynamicSection {
    let entries = [
        (abi::DT_HASH, offset_of!(Image, hash_table)),
        (abi::DT_STRTAB, offset_of!(Image, strings)),
        (abi::DT_STRSZ, STRING_BYTES),
        (abi::DT_SYMTAB, offset_of!(Image, symbols)),
        (abi::DT_SYMENT, size_of::<Symbol>()),
        (abi::DT_SONAME, library_name as usize),
        (abi::DT_VERDEF, offset_of!(Image, version)),
        (abi::DT_VERSYM, offset_of!(Image, symbol_versions)),
        (abi::DT_NULL, 0),
    ];
    entries.map(|(tag, value)| DynamicEntry { tag, value })
}

impl Symbol {
    fn function(name: u32, entry: u64) -> Self {
        Self {
            name,
            binding_and_kind: abi::STB_GLOBAL << 4 | abi::STT_FUNC,
            // There are no sections. Loaders only ask whether the symbol is defined.
            section: abi::SHN_UNDEF + 1,
            address: offset_of!(Image, text) as u64 + entry,
            ..Self::zeroed()
        }
    }
}

impl Version {
    fn new(name: u32) -> Self {
        Self {
            revision: abi::VER_DEF_CURRENT,
            index: VERSION_INDEX,
            names: 1,
            hash: elf::hash::sysv_hash(VERSION.as_bytes()),
            names_at: offset_of!(Self, name) as u32,
            name,
            ..Self::zeroed()
        }
    }
}
