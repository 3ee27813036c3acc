// Makes the file calls that its arguments name, for `tests/it/ext4.rs`.
//
// Usage: file_calls DIRECTORY 'CALL PATH OTHER_PATH OFFSET LENGTH'...
// Each call writes a letter of its own. One whose path does not exist is skipped.
// `write-back` plays the part of the kernel, and takes no letter.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PAGE = 4096 };
static _Alignas(PAGE) char letters[PAGE];
static char call[32];

static int is(const char *name) { return strcmp(call, name) == 0; }

static void check(long result) {
    if (result < 0) err(1, "%s", call);
}

// Writes page by page. A larger write may get a larger folio, which Linux writes back whole.
static void fill(int file, long offset, long length) {
    for (long end = offset + length; offset < end; offset += length) {
        length = PAGE - offset % PAGE;
        if (length > end - offset) length = end - offset;

        // A write moves the times of its file only once in a tick of the kernel's clock.
        check(futimens(file, NULL));
        check(pwrite(file, letters, length, offset));
    }
}

static void store(int file, long offset, long size) {
    if (offset >= size) return;
    char *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    check(madvise(memory, size, MADV_RANDOM));  // Read-ahead makes large folios, too.
    check(futimens(file, NULL));

    memory[offset] = letters[0];
    if (is("store-msync")) check(msync(memory + offset / PAGE * PAGE, 1, MS_SYNC));
    check(munmap(memory, size));
}

static int flags(void) {
    if (is("sync-directory")) return O_RDONLY;
    if (is("create")) return O_RDWR | O_CREAT | O_EXCL;
    if (is("rewrite")) return O_RDWR | O_TRUNC;
    if (is("write-dsync")) return O_RDWR | O_DSYNC;
    if (is("write-sync")) return O_RDWR | O_SYNC;
    if (is("write-direct")) return O_RDWR | O_DIRECT;
    return O_RDWR;
}

static void use_file(const char *path, long offset, long length) {
    int file = open(path, flags(), 0644);
    if (file < 0) return;
    long size = lseek(file, 0, SEEK_END);
    int send = SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
    int punch = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE;

    if (is("append") || is("create") || is("rewrite")) fill(file, size, length);
    else if (is("send") || is("write-back")) check(sync_file_range(file, offset, length, send));
    else if (strncmp(call, "write", 5) == 0) fill(file, offset, length);
    else if (is("store") || is("store-msync")) store(file, offset, size);
    else if (is("truncate")) check(offset == size ? 0 : ftruncate(file, offset));
    else if (is("allocate")) check(fallocate(file, 0, size, length));
    else if (is("punch")) check(offset >= size ? 0 : fallocate(file, punch, offset, length));
    else if (is("fsync") || is("sync-directory")) check(fsync(file));
    else if (is("fdatasync")) check(fdatasync(file));
    else if (is("syncfs")) check(syncfs(file));
    else if (is("start")) check(sync_file_range(file, offset, length, SYNC_FILE_RANGE_WRITE));
    else if (is("wait")) check(sync_file_range(file, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE));
    else errx(1, "unknown call: %s", call);
    close(file);
}

int main(int count, char **arguments) {
    check(chdir(arguments[1]));
    for (int index = 2, letter = 'A'; index < count; index++) {
        char path[32], other[32];
        long offset = 0, length = 0;
        sscanf(arguments[index], "%31s %31s %31s %ld %ld", call, path, other, &offset, &length);
        if (!is("write-back")) memset(letters, letter++, PAGE);

        if (is("rename")) rename(path, other);
        else if (is("exchange")) renameat2(AT_FDCWD, path, AT_FDCWD, other, RENAME_EXCHANGE);
        else if (is("chmod")) chmod(path, 0755);
        else if (is("link")) link(path, other);
        else if (is("remove")) remove(path);
        else if (is("mkdir")) mkdir(path, 0755);
        else if (is("sleep")) sleep(7);  // The journal commits meanwhile.
        else use_file(path, offset, length);
    }
}
