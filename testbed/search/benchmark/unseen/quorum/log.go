package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
)

const segmentEntries = 50

type Position struct {
	Index int
	Term  int
}

// An Entry has a command or new voters. The first entry of a term has neither.
type Entry struct {
	Position
	Command *Command `json:",omitempty"`
	Voters  Voters   `json:",omitempty"`
}

// A Segment is a file whose header names the position that its entries follow. It supersedes
// whatever older segments have after that position, so no file is ever rewritten.
type Segment struct {
	sequence int
	base     Position
}

// Log keeps the entries after base, both in memory and in segments.
type Log struct {
	base    Position
	entries []Entry

	dir       string
	segments  []Segment
	file      *os.File
	unwritten []byte
}

func openLog(dir string) *Log {
	l := &Log{dir: dir}
	paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	check(err)
	if len(paths) == 0 {
		l.continueAfter(Position{})
		return l
	}

	newest := paths[len(paths)-1]
	for _, path := range paths {
		validBytes, complete := l.replay(path)
		if complete {
			continue
		}
		if path != newest {
			log.Fatalf("fatal: %s is corrupt at byte %d", path, validBytes)
		}

		log.Printf("%s has a torn tail at byte %d", path, validBytes)
		check(os.Truncate(path, int64(validBytes)))
	}

	// The previous process may have died between a write and its sync.
	l.appendTo(newest)
	check(l.file.Sync())
	return l
}

func (l *Log) replay(path string) (validBytes int, complete bool) {
	data, err := os.ReadFile(path)
	check(err)

	segment := Segment{sequence: number(strings.TrimSuffix(filepath.Base(path), ".wal"))}
	validBytes, intact := decodeRecord(data, &segment.base)
	if !intact {
		log.Fatalf("fatal: %s has no valid header", path)
	}
	l.addSegment(segment)

	for {
		var entry Entry
		size, intact := decodeRecord(data[validBytes:], &entry)
		if !intact {
			return validBytes, validBytes == len(data)
		}
		l.entries = append(l.entries, entry)
		validBytes += size
	}
}

func (l *Log) addSegment(segment Segment) {
	l.segments = append(l.segments, segment)
	if l.contains(segment.base) {
		l.entries = l.entries[:segment.base.Index-l.base.Index]
	} else {
		l.base = segment.base
		l.entries = nil
	}
}

// continueAfter makes base the end of the log. A log that does not contain it is emptied.
func (l *Log) continueAfter(base Position) {
	segment := Segment{base: base}
	if l.file != nil {
		l.sync()
		check(l.file.Close())
		segment.sequence = l.newestSegment().sequence + 1
	}

	saveFile(l.path(segment), base)
	l.appendTo(l.path(segment))
	l.addSegment(segment)
}

func (l *Log) appendTo(path string) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	check(err)
	l.file = file
}

// add appends an entry, which is durable after the next sync.
func (l *Log) add(entry Entry) {
	if l.last().Index-l.newestSegment().base.Index >= segmentEntries {
		l.continueAfter(l.last())
	}

	l.entries = append(l.entries, entry)
	l.unwritten = append(l.unwritten, encodeRecord(entry)...)
}

func (l *Log) sync() {
	if len(l.unwritten) == 0 {
		return
	}

	_, err := l.file.Write(l.unwritten)
	check(err)
	check(l.file.Sync())
	l.unwritten = l.unwritten[:0]
}

// compact drops the entries up to index, which a durable snapshot must cover.
func (l *Log) compact(index int) {
	if index > l.base.Index {
		base := l.position(index)
		l.entries = l.entries[index-l.base.Index:]
		l.base = base
	}

	firstNeeded := 0
	for place, segment := range l.segments {
		if segment.base.Index <= index {
			firstNeeded = place
		}
	}

	// No sync is needed: a segment that comes back is superseded again.
	for _, segment := range l.segments[:firstNeeded] {
		check(os.Remove(l.path(segment)))
	}
	l.segments = l.segments[firstNeeded:]
}

func (l *Log) path(segment Segment) string {
	return filepath.Join(l.dir, fmt.Sprintf("%010d.wal", segment.sequence))
}

func (l *Log) newestSegment() Segment {
	return l.segments[len(l.segments)-1]
}

func (l *Log) entry(index int) Entry {
	return l.entries[index-l.base.Index-1]
}

func (l *Log) position(index int) Position {
	if index == l.base.Index {
		return l.base
	}
	return l.entry(index).Position
}

func (l *Log) last() Position {
	return l.position(l.base.Index + len(l.entries))
}

func (l *Log) contains(position Position) bool {
	inRange := l.base.Index <= position.Index && position.Index <= l.last().Index
	return inRange && l.position(position.Index) == position
}
