// LMDB. Settings: writemap, mapasync, nosync, nometasync, sync-after, create-in-place.
#include <err.h>
#include <lmdb.h>
#include <stdio.h>
#include <unistd.h>

#include "node.h"

static MDB_env *env;
static MDB_dbi table;

static void check(int code) {
    if (code != MDB_SUCCESS) errx(1, "%s", mdb_strerror(code));
}

static void open_file(const char *path, unsigned flags) {
    check(mdb_env_create(&env));
    check(mdb_env_set_mapsize(env, 64 << 20));
    check(mdb_env_open(env, path, MDB_NOSUBDIR | flags, 0644));
}

// LMDB cannot open a file whose creation was cut short. So the file gets its name afterwards.
static void create(void) {
    unlink("new");
    open_file("new", MDB_NOLOCK);
    check(mdb_env_sync(env, true));
    mdb_env_close(env);

    if (rename("new", "db") != 0) err(1, "rename");
    sync();
}

void engine_open(void) {
    if (access("db", F_OK) != 0 && !has_setting("create-in-place")) create();

    unsigned flags = 0;
    if (has_setting("writemap")) flags |= MDB_WRITEMAP;
    if (has_setting("mapasync")) flags |= MDB_MAPASYNC;
    if (has_setting("nosync")) flags |= MDB_NOSYNC;
    if (has_setting("nometasync")) flags |= MDB_NOMETASYNC;
    open_file("db", flags);
}

static MDB_txn *begin(unsigned flags) {
    MDB_txn *txn;
    check(mdb_txn_begin(env, NULL, flags, &txn));
    check(mdb_dbi_open(txn, NULL, 0, &table));
    return txn;
}

void engine_put(long key, const void *record, size_t size) {
    MDB_txn *txn = begin(0);
    check(mdb_put(txn, table, &(MDB_val){sizeof key, &key}, &(MDB_val){size, (void *)record}, 0));
    check(mdb_txn_commit(txn));
    if (has_setting("sync-after")) check(mdb_env_sync(env, true));
}

void engine_scan(void) {
    MDB_txn *txn = begin(MDB_RDONLY);
    MDB_cursor *cursor;
    check(mdb_cursor_open(txn, table, &cursor));

    MDB_val key, record;
    int code;
    while ((code = mdb_cursor_get(cursor, &key, &record, MDB_NEXT)) != MDB_NOTFOUND) {
        check(code);
        found(record.mv_data, record.mv_size);
    }

    mdb_cursor_close(cursor);
    mdb_txn_abort(txn);
}
