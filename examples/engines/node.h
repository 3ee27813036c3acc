// What node.c and the file of an engine provide to each other. See docs/testbed/your-engine.md.
#include <stdbool.h>
#include <stddef.h>

// Opens or creates the database in the current directory.
void engine_open(void);
// Commits a record. The node acknowledges it as soon as this returns.
void engine_put(long key, const void *record, size_t size);
// Calls found() with each record.
void engine_scan(void);

// Adds a record to the reply to a read. Exits if it is damaged.
void found(const void *record, size_t size);
// Whether a word is among the arguments of the node.
bool has_setting(const char *word);
