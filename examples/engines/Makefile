# Builds the nodes of examples/engines/README.md in the current directory, from the libraries of Debian.
VPATH := $(dir $(MAKEFILE_LIST))
CFLAGS ?= -O1 -Wall

all: sqlite3 lmdb leveldb rocksdb bbolt

sqlite3 lmdb leveldb rocksdb gdbm: %: %.c node.c node.h
	$(CC) $(CFLAGS) -o $@ $(filter %.c,$^) -l$@ -ljansson

bbolt: bbolt.go
	GO111MODULE=off GOPATH=/usr/share/gocode go build -o $@ $<
