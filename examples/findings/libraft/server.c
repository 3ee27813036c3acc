// A store of registers on Canonical's libraft. Every request, a read too, goes through the log.
//
//     server ID IP DIRECTORY BARRIER PEER...
//
// A client connects to port 7000 for one line: `read KEY`, `write KEY VALUE` or `leader`. The reply
// is `ok VALUE`, `refused` or `unknown`.
#include <raft.h>
#include <raft/uv.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PORT = 7000, KEYS_MAX = 1024, LINE_BYTES = 128, SEGMENT_BYTES = 65536 };

struct row {
    char key[40];
    char value[24];
};

struct connection {
    uv_tcp_t socket;
    struct raft_apply request;
    char line[LINE_BYTES];
    size_t length;
};

static struct row rows[KEYS_MAX];
static struct raft raft;
static struct raft_io io;

static void check(int status, const char *step) {
    if (status != 0) {
        fprintf(stderr, "error: cannot %s (%d): %s %s\n", step, status, raft.errmsg, io.errmsg);
        exit(1);
    }
}

// The state machine.

// The row of a key, or else the first free one.
static struct row *find(const char *key) {
    struct row *row = rows;
    while (row->key[0] && strcmp(row->key, key) != 0) {
        row++;
        check(row == rows + KEYS_MAX, "store more keys");
    }
    return row;
}

static int apply(struct raft_fsm *machine, const struct raft_buffer *entry, void **value) {
    struct row given = {0};
    bool has_value = sscanf(entry->base, "%*s %39s %23s", given.key, given.value) == 2;

    struct row *row = find(given.key);
    if (has_value) *row = given;
    *value = row->key[0] ? row->value : "null";
    return 0;
}

// libraft frees the buffers that it is given.
static struct raft_buffer copy_of(const void *bytes, size_t length) {
    return (struct raft_buffer){memcpy(raft_malloc(length), bytes, length), length};
}

static int snapshot(struct raft_fsm *machine, struct raft_buffer *parts[], unsigned *count) {
    *count = 1;
    *parts = raft_malloc(sizeof **parts);
    **parts = copy_of(rows, sizeof rows);
    return 0;
}

static int restore(struct raft_fsm *machine, struct raft_buffer *saved) {
    memcpy(rows, saved->base, sizeof rows);
    raft_free(saved->base);
    return 0;
}

// Clients.

static void on_closed(uv_handle_t *socket) { free(socket->data); }

static void reply(struct connection *connection, const char *status, const char *value) {
    char line[LINE_BYTES];
    uv_buf_t buffer = uv_buf_init(line, snprintf(line, sizeof line, "%s %s\n", status, value));
    uv_try_write((uv_stream_t *)&connection->socket, &buffer, 1);
    uv_close((uv_handle_t *)&connection->socket, on_closed);
}

static void on_applied(struct raft_apply *request, int status, void *value) {
    if (status == 0) reply(request->data, "ok", value);
    else reply(request->data, "unknown", raft_strerror(status));
}

static void serve(struct connection *connection) {
    if (raft_state(&raft) != RAFT_LEADER) {
        bool has_given_up = raft_state(&raft) == RAFT_UNAVAILABLE;
        reply(connection, "refused", has_given_up ? "libraft has shut down" : "not the leader");
    } else if (strcmp(connection->line, "leader\n") == 0) {
        reply(connection, "ok", "true");
    } else {
        struct raft_buffer entry = copy_of(connection->line, LINE_BYTES);
        int status = raft_apply(&raft, &connection->request, &entry, 1, on_applied);
        if (status != 0) reply(connection, "unknown", raft_strerror(status));
    }
}

static void lend_buffer(uv_handle_t *socket, size_t wanted, uv_buf_t *buffer) {
    struct connection *connection = socket->data;
    size_t room = LINE_BYTES - 1 - connection->length;
    *buffer = uv_buf_init(connection->line + connection->length, room);
}

static void on_read(uv_stream_t *socket, ssize_t count, const uv_buf_t *buffer) {
    struct connection *connection = socket->data;
    if (count < 0) {
        uv_close((uv_handle_t *)socket, on_closed);
        return;
    }

    connection->length += count;
    if (strchr(connection->line, '\n')) {
        uv_read_stop(socket);
        serve(connection);
    }
}

static void on_connection(uv_stream_t *listener, int status) {
    struct connection *connection = calloc(1, sizeof *connection);
    connection->socket.data = connection;
    connection->request.data = connection;

    uv_tcp_init(listener->loop, &connection->socket);
    check(uv_accept(listener, (uv_stream_t *)&connection->socket), "accept a client");
    uv_read_start((uv_stream_t *)&connection->socket, lend_buffer, on_read);
}

static void listen_on(const char *ip) {
    static uv_tcp_t listener;
    struct sockaddr_in address;
    uv_ip4_addr(ip, PORT, &address);
    uv_tcp_init(uv_default_loop(), &listener);
    uv_tcp_bind(&listener, (struct sockaddr *)&address, 0);
    check(uv_listen((uv_stream_t *)&listener, 64, on_connection), "listen");
}

// The control: like later versions of libraft, a leader begins its term with an empty entry.

static void on_barrier(struct raft_barrier *request, int status) { free(request); }

static void begin_term(uv_check_t *after_events) {
    static raft_term begun;
    if (raft_state(&raft) == RAFT_LEADER && raft.current_term != begun) {
        begun = raft.current_term;
        check(raft_barrier(&raft, malloc(sizeof(struct raft_barrier)), on_barrier), "begin a term");
    }
}

// The start.

static void join(int id, const char *directory, char **peers) {
    static struct raft_uv_transport transport;
    static struct raft_fsm machine = {
        .version = 1, .apply = apply, .snapshot = snapshot, .restore = restore};

    check(raft_uv_tcp_init(&transport, uv_default_loop()), "create the transport");
    check(raft_uv_init(&io, uv_default_loop(), directory, &transport), "create the log");
    raft_uv_set_segment_size(&io, SEGMENT_BYTES);
    check(raft_init(&raft, &io, &machine, id, peers[id - 1]), "open the log");

    // Only the first start can set the members.
    struct raft_configuration members;
    raft_configuration_init(&members);
    for (int index = 0; peers[index]; index++) {
        check(raft_configuration_add(&members, index + 1, peers[index], RAFT_VOTER), "add a peer");
    }
    int status = raft_bootstrap(&raft, &members);
    if (status != RAFT_CANTBOOTSTRAP) check(status, "bootstrap");

    // libraft draws its election timeouts with rand().
    srand(uv_hrtime() + id);
    check(raft_start(&raft), "start");
}

int main(int count, char **arguments) {
    signal(SIGPIPE, SIG_IGN);
    join(atoi(arguments[1]), arguments[3], arguments + 5);
    listen_on(arguments[2]);

    uv_check_t after_events;
    if (strcmp(arguments[4], "true") == 0) {
        uv_check_init(uv_default_loop(), &after_events);
        uv_check_start(&after_events, begin_term);
    }
    return uv_run(uv_default_loop(), UV_RUN_DEFAULT);
}
