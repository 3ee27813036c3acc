// LevelDB. Settings: sync.
#include <err.h>
#include <leveldb/c.h>

#include "node.h"

static leveldb_t *db;
static leveldb_readoptions_t *reading;
static leveldb_writeoptions_t *writing;
static char *error;

static void check(void) {
    if (error) errx(1, "%s", error);
}

void engine_open(void) {
    leveldb_options_t *options = leveldb_options_create();
    leveldb_options_set_create_if_missing(options, true);
    leveldb_options_set_write_buffer_size(options, 64 << 10);  // Even a short run writes tables.
    db = leveldb_open(options, ".", &error);
    check();

    reading = leveldb_readoptions_create();
    writing = leveldb_writeoptions_create();
    leveldb_writeoptions_set_sync(writing, has_setting("sync"));
}

void engine_put(long key, const void *record, size_t size) {
    leveldb_put(db, writing, (char *)&key, sizeof key, record, size, &error);
    check();
}

void engine_scan(void) {
    leveldb_iterator_t *rows = leveldb_create_iterator(db, reading);
    for (leveldb_iter_seek_to_first(rows); leveldb_iter_valid(rows); leveldb_iter_next(rows)) {
        size_t size;
        const char *record = leveldb_iter_value(rows, &size);
        found(record, size);
    }

    leveldb_iter_get_error(rows, &error);
    check();
    leveldb_iter_destroy(rows);
}
