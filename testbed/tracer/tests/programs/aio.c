// Linux AIO: aio DIRECTORY CASE. The case `calls` prints the same natively. The others leave files
// for a test of the disk.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096 };

struct ring {
    unsigned id, slots, head, tail, magic, compatible, incompatible, length;
    struct io_event events[];
};

static aio_context_t context;
static struct io_event events[4];
static struct timespec no_time, short_time = {0, 5000000};
static _Alignas(PAGE) char page[2 * PAGE] = "new";

#define REQUEST(command, file, ...) \
    (&(struct iocb){.aio_lio_opcode = IOCB_CMD_##command, .aio_fildes = file, __VA_ARGS__})
#define BYTES(address, count) .aio_buf = (long)(address), .aio_nbytes = count
#define SHOW(call) show(#call, call)

static void show(const char *what, long result) {
    printf("%s: %ld %s\n", what, result, result < 0 ? strerror(errno) : "");
}

static int create(const char *name, int flags) {
    return open(name, O_RDWR | O_CREAT | flags, 0600);
}

static long submit(struct iocb *request) { return syscall(SYS_io_submit, context, 1L, &request); }

static long take(long least, long most, struct timespec *timeout) {
    return syscall(SYS_io_getevents, context, least, most, events, timeout);
}

// Prints the result of a request, or why it is refused.
static void run(const char *what, struct iocb *request) {
    request->aio_data = 77;
    if (submit(request) < 0) {
        printf("%s: refused, %s\n", what, strerror(errno));
        return;
    }
    assert(take(1, 4, NULL) == 1 && events->data == 77 && events->obj == (long)request);
    printf("%s: %lld\n", what, events->res);
}

static void transfers(void) {
    int file = create("buffered", 0), direct = create("direct", O_DIRECT);
    char text[32] = "";
    struct iovec out[] = {{"ab", 2}, {"cde", 3}}, in[] = {{text, 4}, {text + 4, 20}};

    run("write", REQUEST(PWRITE, file, BYTES("12345", 5)));
    run("gather", REQUEST(PWRITEV, file, BYTES(out, 2), .aio_offset = 3));
    run("append", REQUEST(PWRITE, file, BYTES("!", 1), .aio_rw_flags = RWF_APPEND));
    run("scatter", REQUEST(PREADV, file, BYTES(in, 2), .aio_offset = 1));
    printf("%s at %ld\n", text, lseek(file, 0, SEEK_CUR));
    run("end", REQUEST(PREAD, file, BYTES(text, 1), .aio_offset = 99));
    run("empty", REQUEST(PWRITE, file));
    run("direct write", REQUEST(PWRITE, direct, BYTES(page, PAGE), .aio_rw_flags = RWF_DSYNC));
    run("direct read", REQUEST(PREAD, direct, BYTES(page, 2 * PAGE)));
    run("fsync", REQUEST(FSYNC, file));
    run("directory", REQUEST(FDSYNC, open(".", O_RDONLY)));

    // A buffered write is over when the call returns, with its sync.
    submit(REQUEST(PWRITE, file, BYTES("x", 1), .aio_rw_flags = RWF_SYNC));
    SHOW(take(1, 1, &no_time));

    // These depend on the file system.
    run("~unaligned", REQUEST(PWRITE, direct, BYTES(page, 7)));
    run("~buffered", REQUEST(PWRITE, file, BYTES(page, 1), .aio_rw_flags = RWF_NOWAIT));
    run("~growing", REQUEST(PWRITE, direct, BYTES(page, 2 * PAGE), .aio_rw_flags = RWF_NOWAIT));
}

static void mistakes(void) {
    int file = create("buffered", 0);
    run("closed", REQUEST(PREAD, 999));
    run("read-only", REQUEST(PWRITE, open("buffered", O_RDONLY)));
    run("write-only", REQUEST(PREAD, open("buffered", O_WRONLY)));
    run("path", REQUEST(FSYNC, open("buffered", O_PATH)));
    run("command", REQUEST(NOOP, file));
    run("offset", REQUEST(PWRITE, file, BYTES(page, 1), .aio_offset = -1));
    run("flags", REQUEST(PWRITE, file, .aio_rw_flags = 1 << 30));
    run("address", REQUEST(PREAD, file, BYTES(8, 1)));
    run("range", REQUEST(FSYNC, file, .aio_nbytes = 1));
    run("no file", REQUEST(FSYNC, eventfd(0, 0)));
    run("no eventfd", REQUEST(FSYNC, file, .aio_flags = IOCB_FLAG_RESFD, .aio_resfd = file));

    struct iocb *list[] = {REQUEST(PREAD, file), REQUEST(PREAD, 999), REQUEST(PREAD, file)};
    SHOW(syscall(SYS_io_submit, context, 3L, list));
    SHOW(take(2, 4, &short_time));
    SHOW(take(2, 1, NULL));
    SHOW(take(0, 1, NULL));
    SHOW(syscall(SYS_io_setup, 1L, &context));

    if (fork() == 0) {
        show("child", submit(*list));
        _exit(0);
    }
    wait(NULL);
}

static void ring_and_eventfd(void) {
    volatile struct ring *ring = (void *)context;
    int file = create("buffered", 0), counter = eventfd(0, 0);
    printf("%x %u %u %u\n", ring->magic, ring->compatible, ring->incompatible, ring->length);

    eventfd_t count;
    submit(REQUEST(FSYNC, file, .aio_data = 5, .aio_flags = IOCB_FLAG_RESFD, .aio_resfd = counter));
    assert(eventfd_read(counter, &count) == 0 && count == 1);
    SHOW(ring->events[ring->head].data);
    ring->head = ring->tail;
    SHOW(take(1, 1, &no_time));

    // With libaio, a program that polls for events makes no call while the ring is empty.
    submit(REQUEST(FSYNC, file));
    while (ring->head == ring->tail) {}
    assert(take(1, 1, &no_time) == 1);

    // A full ring takes no request, and loses no event when it wraps around.
    long submitted = 0;
    while (submit(REQUEST(PREAD, file, .aio_data = submitted)) == 1) submitted++;
    assert(errno == EAGAIN && submitted >= 8 && submitted < ring->slots);
    for (long next = 0; next < submitted; next++) assert(take(1, 1, NULL) && events->data == next);
}

static void polls(void) {
    int ends[2], timer = timerfd_create(CLOCK_MONOTONIC, 0);
    assert(pipe(ends) == 0);
    struct iocb *request = REQUEST(POLL, ends[0], .aio_buf = POLLIN);

    submit(request);
    SHOW(take(1, 1, &short_time));
    SHOW(syscall(SYS_io_cancel, context, request, events));
    assert(take(1, 1, NULL) == 1 && events->res == 0);
    SHOW(syscall(SYS_io_cancel, context, request, events));

    submit(request);
    assert(write(ends[1], "x", 1) == 1);
    assert(take(1, 1, NULL) == 1 && events->res & POLLIN);

    timerfd_settime(timer, 0, &(struct itimerspec){.it_value = short_time}, NULL);
    run("timer", REQUEST(POLL, timer, .aio_buf = POLLIN));
}

static void on_signal(int signal) { puts("signal"); }

static void *wait_for_events(void *unused) {
    while (take(1, 1, NULL) == 1) {}
    puts(strerror(errno));
    return NULL;
}

static void interruptions(void) {
    sigset_t blocked, usual;
    sigfillset(&blocked);
    sigprocmask(SIG_BLOCK, &blocked, &usual);
    signal(SIGUSR1, on_signal);
    raise(SIGUSR1);
    long mask[] = {(long)&usual, 8};
    SHOW(syscall(SYS_io_pgetevents, context, 1L, 1L, events, NULL, mask));

    pthread_t waiter;
    submit(REQUEST(POLL, eventfd(0, 0), .aio_buf = POLLIN));
    pthread_create(&waiter, NULL, wait_for_events, NULL);
    nanosleep(&short_time, NULL);
    assert(syscall(SYS_io_destroy, context) == 0);
    pthread_join(waiter, NULL);
}

static int put(const char *name, int open_flags, int write_flags) {
    int file = create(name, open_flags);
    run(name, REQUEST(PWRITE, file, BYTES(page, PAGE), .aio_rw_flags = write_flags));
    return file;
}

int main(int count, char **arguments) {
    setbuf(stdout, NULL);
    assert(chdir(arguments[1]) == 0 && syscall(SYS_io_setup, 8L, &context) == 0);
    char *name = arguments[2];

    if (!strcmp(name, "calls")) {
        transfers();
        mistakes();
        ring_and_eventfd();
        polls();
        interruptions();
    } else if (!strcmp(name, "durability")) {
        put("unsynced", 0, 0);
        put("o_dsync", O_DSYNC, 0);
        put("rwf_dsync", O_DIRECT, RWF_DSYNC);
        put("rwf_sync", 0, RWF_SYNC);
        run("sync", REQUEST(FSYNC, put("fsync", 0, 0)));
        run("sync", REQUEST(FDSYNC, put("fdsync", O_DIRECT, 0)));
        put("only_direct", O_DIRECT, 0);
    } else if (!strcmp(name, "in flight")) {
        submit(REQUEST(PWRITE, create("log", O_DIRECT | O_DSYNC), BYTES(page, PAGE)));
        assert(take(1, 1, &short_time) == 0);
    } else if (!strcmp(name, "one write")) {
        put("log", O_DIRECT, RWF_DSYNC);
    } else if (!strcmp(name, "list")) {
        int a = create("a", 0), b = create("b", 0);
        struct iocb *list[] = {
            REQUEST(PWRITE, a, BYTES(page, 3)),
            REQUEST(PWRITE, b, BYTES(page, 3)),
            REQUEST(FSYNC, a),
        };
        assert(syscall(SYS_io_submit, context, 3L, list) == 3 && take(3, 3, NULL) == 3);
    }
}
