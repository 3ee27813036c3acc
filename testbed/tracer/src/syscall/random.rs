//! Random bytes. They come from the seed of the program.

use std::fs::File;
use std::ops::Range;

use elf::ElfStream;
use elf::endian::LittleEndian;
use rand::Rng as _;
use rustix::fs::{FileType, Stat, makedev};

use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Handled, Outcome, TRANSFER_MAX};
use crate::sys;

/// The function of libstdc++ that returns the numbers of `std::random_device`.
const RANDOM_DEVICE: &str = "_ZNSt13random_device9_M_getvalEv";

/// A function that returns 32 bits of `getrandom`.
#[rustfmt::skip]
const SEEDED_DEVICE: [u8; 24] = [
    0x6a, 0x00,                   // push 0
    0x48, 0x89, 0xe7,             // mov rdi, rsp
    0xbe, 0x04, 0x00, 0x00, 0x00, // mov esi, 4
    0x31, 0xd2,                   // xor edx, edx
    0xb8, 0x3e, 0x01, 0x00, 0x00, // mov eax, SYS_getrandom
    0x0f, 0x05,                   // syscall
    0x58, 0xc3,                   // pop rax; ret
    0xcc, 0xcc, 0xcc,             // padding to whole words
];

pub(super) fn getrandom(call: &mut Call, buffer: Ptr<u8>, length: usize) -> Handled {
    read(call, &[IoVec::new(buffer, length)])
}

/// Whether a file is `/dev/random` or `/dev/urandom`.
pub(super) fn is_device(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::CharacterDevice
        && [makedev(1, 8), makedev(1, 9)].contains(&status.st_rdev)
}

pub(super) fn read(call: &mut Call, buffers: &[IoVec]) -> Handled {
    let mut bytes = vec![0; IoVec::total(buffers).min(TRANSFER_MAX)];
    call.tracee.random.fill_bytes(&mut bytes);
    Ok(Outcome::Return(call.scatter(buffers, 0, &bytes)? as i64))
}

/// Performs the `mmap` of a part of a library, and gives `std::random_device` the seed.
///
/// That class uses the instruction `rdseed` or `rdrand`, which cannot be trapped. So its function
/// is replaced in the memory of the process.
pub(super) fn map_code(call: &mut Call, fd: Fd, mapped: Range<u64>) -> Handled {
    let link = format!("/proc/{}/fd/{fd}", call.pid);
    let path = std::fs::read_link(&link).unwrap_or_default();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    call.thread().clock_reads.on_library(&name);
    if !name.starts_with("libstdc++") {
        return Ok(Outcome::Pass);
    }

    let Some(offset) = offset_of_random_device(&link).filter(|offset| mapped.contains(offset))
    else {
        return Ok(Outcome::Pass);
    };

    // If this fails, the program works as before, and a second run shows that it does not repeat.
    let address = call.perform()?;
    let _ = sys::write_code(call.pid, address as u64 + offset - mapped.start, &SEEDED_DEVICE);
    Ok(Outcome::Return(address))
}

/// The position of [`RANDOM_DEVICE`] in the file of libstdc++.
fn offset_of_random_device(link: &str) -> Option<u64> {
    let mut library = ElfStream::<LittleEndian, _>::open_stream(File::open(link).ok()?).ok()?;
    let (symbols, names) = library.dynamic_symbol_table().ok()??;
    let function = symbols.iter().find(|symbol| {
        symbol.st_size >= SEEDED_DEVICE.len() as u64
            && names
                .get_raw(symbol.st_name as usize)
                .is_ok_and(|name| name == RANDOM_DEVICE.as_bytes())
    })?;

    let section = library.section_headers().get(usize::from(function.st_shndx))?;
    function.st_value.checked_sub(section.sh_addr)?.checked_add(section.sh_offset)
}
