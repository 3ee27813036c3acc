// RocksDB. Settings: sync, disable-wal.
#include <err.h>
#include <rocksdb/c.h>

#include "node.h"

static rocksdb_t *db;
static rocksdb_readoptions_t *reading;
static rocksdb_writeoptions_t *writing;
static char *error;

static void check(void) {
    if (error) errx(1, "%s", error);
}

void engine_open(void) {
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, true);
    rocksdb_options_set_write_buffer_size(options, 64 << 10);  // Even a short run writes tables.
    rocksdb_options_set_max_file_opening_threads(options, 1);
    db = rocksdb_open(options, ".", &error);
    check();

    reading = rocksdb_readoptions_create();
    writing = rocksdb_writeoptions_create();
    rocksdb_writeoptions_set_sync(writing, has_setting("sync"));
    rocksdb_writeoptions_disable_WAL(writing, has_setting("disable-wal"));
}

void engine_put(long key, const void *record, size_t size) {
    rocksdb_put(db, writing, (char *)&key, sizeof key, record, size, &error);
    check();
}

void engine_scan(void) {
    rocksdb_iterator_t *rows = rocksdb_create_iterator(db, reading);
    for (rocksdb_iter_seek_to_first(rows); rocksdb_iter_valid(rows); rocksdb_iter_next(rows)) {
        size_t size;
        const char *record = rocksdb_iter_value(rows, &size);
        found(record, size);
    }

    rocksdb_iter_get_error(rows, &error);
    check();
    rocksdb_iter_destroy(rows);
}
