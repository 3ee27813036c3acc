package main

import (
	"io"
	"log"
	"os"
	"path/filepath"
)

type Entry struct {
	Index   int
	Term    int
	ID      uint64   `json:",omitempty"` // of the request that waits for it
	Command *Command `json:",omitempty"`
	Members Members  `json:",omitempty"`
}

type HardState struct {
	Term   int
	Vote   int
	Commit int // saved only along with other changes
}

// A Batch is the record of one sync, so a crash can damage only the last one.
type Batch struct {
	HardState
	Base    *Entry `json:",omitempty"` // in the first record of a compacted file
	Entries []Entry
}

type Log struct {
	HardState
	entries []Entry // the first is the base, of which only the index and the term count
	unsaved []Entry
	isDirty bool
	path    string
	file    *os.File
}

func openLog(dir string) *Log {
	l := &Log{path: filepath.Join(dir, "wal"), entries: []Entry{{}}}
	l.openFile()
	data, err := io.ReadAll(l.file)
	must(err)

	if end := l.replay(data); end < len(data) {
		log.Printf("the log has a torn tail of %d bytes", len(data)-end)
		must(l.file.Truncate(int64(end)))
	}

	// A killed process may have left changes that are visible, but not durable.
	must(l.file.Sync())
	syncDir(dir)
	return l
}

func (l *Log) openFile() {
	file, err := os.OpenFile(l.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	must(err)
	l.file = file
}

// replay returns the offset at which the intact records end.
func (l *Log) replay(data []byte) (end int) {
	for {
		var batch Batch
		size := decodeRecord(data[end:], &batch)
		if size == 0 {
			return end
		}
		end += size

		l.HardState = batch.HardState
		if batch.Base != nil {
			l.entries = []Entry{*batch.Base}
		}
		for _, entry := range batch.Entries {
			l.place(entry)
		}
	}
}

func (l *Log) base() int { return l.entries[0].Index }

func (l *Log) last() int { return l.base() + len(l.entries) - 1 }

func (l *Log) at(index int) Entry { return l.entries[index-l.base()] }

func (l *Log) has(index, term int) bool {
	return l.base() <= index && index <= l.last() && l.at(index).Term == term
}

// place makes an entry the last one, and drops any that had its index or a higher one.
func (l *Log) place(entry Entry) {
	l.entries = append(l.entries[:entry.Index-l.base()], entry)
}

func (l *Log) append(entry Entry) {
	l.place(entry)
	l.unsaved = append(l.unsaved, entry)
	l.isDirty = true
}

func (l *Log) setVote(term, vote int) {
	l.Term = term
	l.Vote = vote
	l.isDirty = true
}

func (l *Log) commitTo(index int) {
	l.Commit = max(l.Commit, index)
}

func (l *Log) sync() {
	if l.isDirty {
		writeAndSync(l.file, encodeRecord(Batch{HardState: l.HardState, Entries: l.unsaved}))
		l.unsaved = nil
		l.isDirty = false
	}
}

// rebase rewrites a synced log to begin after an entry. If it lacks that entry, nothing stays.
func (l *Log) rebase(index, term int) {
	base := Entry{Index: index, Term: term}
	var kept []Entry
	if l.has(index, term) {
		kept = l.entries[index-l.base()+1:]
	}
	l.entries = append([]Entry{base}, kept...)

	must(l.file.Close())
	writeAtomically(l.path, encodeRecord(Batch{HardState: l.HardState, Base: &base, Entries: kept}))
	l.openFile()
}
