//! Conformance test of the [`FileSystem`] contract, which runs with each implementation, and the
//! file systems with which tests inject faults.
//!
//! | A test needs | It uses |
//! |---|---|
//! | only files | [`kv::fs::memory::MemoryFileSystem`] |
//! | the files after a crash | a [`Recorder`], and the power losses of its [`Disk`] |
//! | a failed or delayed operation | a [`HookedFileSystem`] around any other file system |
//!
//! [`check`] does not test the state after a crash. The tests of the simulated disk do.

mod disk;
mod hooks;
mod recorder;

use std::io::ErrorKind;
use std::sync::Arc;

use kv::fs::{File, FileSystem};

pub use disk::{Disk, FileId, Operation};
pub use hooks::{Hook, HookedFileSystem, Step};
pub use recorder::{LeftOut, Recorder};

/// Checks an implementation. Each call of `open` must open the same directory, which is empty at
/// first, as another holder.
///
/// # Panics
/// If the implementation breaks the contract of [`FileSystem`] or [`File`].
pub async fn check(open: &(dyn Fn() -> Arc<dyn FileSystem> + Sync)) {
    let dir = open();
    assert!(!dir.describe().is_empty(), "a directory says where it is");
    check_names(dir.as_ref()).await;
    check_bytes(dir.as_ref()).await;
    check_discard(dir.as_ref());
    check_lock(open);
}

fn check_discard(dir: &dyn FileSystem) {
    let file = dir.open("holes").expect("a missing file is created");
    file.write_at(0, &[7; 3 * 4096]).expect("it can be written");
    if let Err(error) = file.discard(4096..8192) {
        assert_eq!(error.kind(), ErrorKind::Unsupported);
    }

    let mut bytes = read(file.as_ref(), 0, 4 * 4096);
    bytes.drain(4096..8192);
    assert_eq!(bytes, [7; 2 * 4096], "the bytes around a hole stay");
    dir.remove("holes").expect("a file can be removed");
}

async fn check_names(dir: &dyn FileSystem) {
    let names = || dir.list("").expect("a directory can be listed");
    assert_eq!(names(), [""; 0], "the directory is empty at first");
    for name in ["b", "a", "c"] {
        let file = dir.open(name).expect("a missing file is created");
        assert!(file.is_empty().expect("it has a length"), "and is empty");
        file.write_at(0, name.as_bytes()).expect("it can be written");
    }
    assert_eq!(names(), ["a", "b", "c"], "every file is listed, sorted");
    assert_eq!(content(dir, "b"), b"b", "opening an existing file keeps what is in it");
    dir.rename("a", "c").expect("a target may exist");
    assert_eq!(names(), ["b", "c"], "the target was replaced");
    assert_eq!(content(dir, "c"), b"a", "by the renamed file");
    dir.remove("b").expect("a file can be removed");
    dir.sync_names().await.expect("the names can be made durable");
    dir.sync_names_now().expect("the names can be made durable at once");
    assert_eq!(names(), ["c"], "a removed file is gone");
    for result in [dir.remove("b"), dir.rename("b", "d")] {
        let error = result.expect_err("there is no such file any more");
        assert_eq!(error.kind(), ErrorKind::NotFound);
    }
    dir.remove("c").expect("a file can be removed");
    check_dirs(dir);
}

fn check_dirs(dir: &dyn FileSystem) {
    let list = |name| dir.list(name).expect("a directory can be listed");
    assert_eq!(list("x"), [""; 0], "a missing directory has nothing in it");
    for name in ["x/b", "x/a", "y/c", "d"] {
        let file = dir.open(name).expect("a missing file is created");
        file.write_at(0, name.as_bytes()).expect("it can be written");
    }
    assert_eq!(list(""), ["d", "x", "y"], "files and directories are listed");
    assert_eq!(list("x"), ["a", "b"]);
    dir.rename("x/a", "y/a").expect("a file can change directories");
    assert_eq!((list("x"), list("y")), (vec!["b".into()], vec!["a".into(), "c".into()]));
    assert_eq!(content(dir, "y/a"), b"x/a");
    dir.remove("x/b").expect("a file can be removed");
    assert_eq!(list("x"), [""; 0]);
    dir.remove("y").expect("a directory can be removed");
    assert_eq!(list("y"), [""; 0], "with all that was in it");
    // The contract does not define whether an empty directory still exists.
    let _ = dir.remove("x");
    dir.remove("d").expect("a file can be removed");
    assert_eq!(list(""), [""; 0]);
}

async fn check_bytes(dir: &dyn FileSystem) {
    let file = dir.open("bytes").expect("a missing file is created");
    file.write_at(0, b"hello world").expect("it can be written");
    file.write_at(6, b"there").expect("it can be overwritten");
    assert_eq!(read(file.as_ref(), 0, 100), b"hello there");
    assert_eq!(read(file.as_ref(), 6, 3), b"the", "a read stops where asked");
    assert_eq!(read(file.as_ref(), 11, 3), b"", "there is nothing at the end");
    assert_eq!(read(file.as_ref(), 500, 3), b"", "nor behind it");
    file.sync().await.expect("it can be synced");

    file.set_len(5).expect("it can be cut");
    assert_eq!(read(file.as_ref(), 0, 100), b"hello");
    file.set_len(8).expect("it can be grown");
    assert_eq!(
        read(file.as_ref(), 0, 100),
        b"hello\0\0\0",
        "with zeros, not with what stood there before"
    );
    file.write_at(10, b"x").expect("it can be written past its end");
    assert_eq!(read(file.as_ref(), 5, 100), b"\0\0\0\0\0x");
    assert_eq!(file.len().expect("it has a length"), 11);

    let other = dir.open("bytes").expect("it can be opened twice");
    other.write_at(0, b"J").expect("it can be written");
    assert_eq!(read(file.as_ref(), 0, 5), b"Jello", "both handles see one file");
    file.sync().await.expect("it can be synced");
    file.sync_now().expect("it can be synced at once");
    dir.remove("bytes").expect("it can be removed");
}

fn check_lock(open: &(dyn Fn() -> Arc<dyn FileSystem> + Sync)) {
    let (mine, other) = (open(), open());
    let guard = mine.lock().expect("a free directory can be locked");
    let Err(error) = other.lock() else {
        panic!("a locked directory cannot be locked again");
    };
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    assert_eq!(
        mine.list("").expect("a directory can be listed"),
        [""; 0],
        "the lock is not one of the files"
    );
    drop(guard);
    drop(other.lock().expect("a released directory can be locked"));
}

fn read(file: &dyn File, position: u64, count: usize) -> Vec<u8> {
    let mut buffer = vec![0xEE; count];
    let count = file.read_at(position, &mut buffer).expect("it can be read");
    buffer.truncate(count);
    buffer
}

fn content(dir: &dyn FileSystem, name: &str) -> Vec<u8> {
    let file = dir.open(name).expect("it can be opened");
    read(file.as_ref(), 0, 100)
}
