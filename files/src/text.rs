//! From bytes to text. A file that was saved on Windows gives the same text as any other.

use std::path::Path;
use std::{fs, io};

/// Reads a text file, as [`decode`] describes.
///
/// # Errors
/// If the file cannot be read, or is not text.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The text has no such mark, and each of its
/// lines ends with `\n`.
///
/// # Errors
/// Names the first line that is not in that encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);

    // UTF-16 without its mark can be valid UTF-8, but is full of zeros.
    let is_invalid = |letter| letter == '\0' || (is_malformed && letter == '\u{fffd}');
    if let Some(line) = text.lines().position(|line| line.contains(is_invalid)) {
        let why = format!("line {} is not {} text; save it as UTF-8", line + 1, encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(with_unix_line_endings(&text))
}

/// The same for a file of which as much as possible must be read. What is not in that encoding
/// becomes U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    with_unix_line_endings(&encoding_rs::UTF_8.decode(bytes).0)
}

fn with_unix_line_endings(text: &str) -> String {
    text.trim_end_matches('\r').replace("\r\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_windows_gives_the_same_text() {
        let marked = "\u{feff}run = '''\r\ncafé\r\n'''\r\n";
        let little_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        let big_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));

        for bytes in [marked.as_bytes(), &little_endian, &big_endian] {
            assert_eq!(decode(bytes).unwrap(), "run = '''\ncafé\n'''\n");
            assert_eq!(decode_lossy(bytes), decode(bytes).unwrap());
        }
    }

    #[test]
    fn other_encoding_is_refused_with_its_line() {
        for bytes in [&b"a\ncaf\xe9\n"[..], b"a\nb\0c\0"] {
            let error = decode(bytes).unwrap_err();
            assert_eq!(error.to_string(), "line 2 is not UTF-8 text; save it as UTF-8");
        }
    }
}
