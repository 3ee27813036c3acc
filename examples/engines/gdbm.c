// gdbm with GDBM_SYNC, for an entry of examples/findings/README.md. Settings: sync-after.
#include <err.h>
#include <gdbm.h>
#include <stdlib.h>

#include "node.h"

static GDBM_FILE db;

static void check(bool has_succeeded) {
    if (!has_succeeded) errx(1, "%s", gdbm_strerror(gdbm_errno));
}

void engine_open(void) {
    db = gdbm_open("db", 0, GDBM_WRCREAT | GDBM_SYNC, 0644, NULL);
    check(db != NULL);
}

void engine_put(long key, const void *record, size_t size) {
    datum value = {(char *)record, size};
    check(gdbm_store(db, (datum){(char *)&key, sizeof key}, value, GDBM_REPLACE) == 0);
    if (has_setting("sync-after")) check(gdbm_sync(db) == 0);
}

void engine_scan(void) {
    datum key = gdbm_firstkey(db);
    while (key.dptr) {
        datum record = gdbm_fetch(db, key);
        check(record.dptr != NULL);
        found(record.dptr, record.dsize);
        free(record.dptr);

        datum next = gdbm_nextkey(db, key);
        free(key.dptr);
        key = next;
    }
    check(gdbm_errno == GDBM_ITEM_NOT_FOUND);
}
