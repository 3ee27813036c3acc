package main

import (
	"encoding/binary"
	"log"
)

// When the log has this many bytes, a snapshot is due. That leaves room in 32 KiB for one more
// message of entries, and for the second copy of a file that is being replaced.
const maxLogSize = 8 << 10

// HardState is the content of the file "vote".
type HardState struct {
	CurrentTerm int
	VotedFor    string
}

// Snapshot is the content of the file "snapshot": the state after the entry Index.
type Snapshot struct {
	Index int
	Term  int
	Data  []byte
}

// Persister keeps the durable state of Raft. The file "log" has the entries after the snapshot.
// In stage 4 there is no disk, and it keeps nothing.
type Persister struct {
	disk *Disk
	file *LogFile
}

// Recover returns what an earlier process has saved.
func (p *Persister) Recover() (hard HardState, snapshot Snapshot, entries []LogEntry) {
	if p.disk == nil {
		return
	}
	if data := p.disk.Read("vote"); data != nil {
		fromJSON(data, &hard)
	}
	if data := p.disk.Read("snapshot"); data != nil {
		fromJSON(data, &snapshot)
	}
	var records [][]byte
	p.file, records = p.disk.OpenLog("log")
	for _, record := range records {
		entries = append(entries, decodeEntry(record))
	}
	// A crash came between the two steps of SaveSnapshot, so do the second one now.
	if len(entries) > 0 && entries[0].Index <= snapshot.Index {
		entries = entriesAfter(snapshot, entries)
		p.file.Rewrite(encodeEntries(entries))
	}
	return
}

// SaveHardState stores the term and the vote, durably.
func (p *Persister) SaveHardState(hard HardState) {
	if p.disk != nil {
		p.disk.Replace("vote", toJSON(hard))
	}
}

// Append adds entries to the log. They are durable only after Sync.
func (p *Persister) Append(entries []LogEntry) {
	if p.disk != nil {
		p.file.Append(encodeEntries(entries)...)
	}
}

// Sync makes the log durable. It costs nothing if nothing has changed.
func (p *Persister) Sync() {
	if p.disk != nil {
		p.file.Sync()
	}
}

// Truncate keeps only the first count entries after the snapshot.
func (p *Persister) Truncate(count int) {
	if p.disk != nil {
		p.file.Truncate(count)
	}
}

// LogIsFull says whether a snapshot is due.
func (p *Persister) LogIsFull() bool { return p.disk != nil && p.file.Size() >= maxLogSize }

// SaveSnapshot stores a snapshot, and only then drops the entries that it covers.
func (p *Persister) SaveSnapshot(snapshot Snapshot, rest []LogEntry) {
	if p.disk != nil {
		p.disk.Replace("snapshot", toJSON(snapshot))
		p.file.Rewrite(encodeEntries(rest))
	}
}

// encodeEntries returns a record for each entry: numbers as varints, and text with its length.
func encodeEntries(entries []LogEntry) [][]byte {
	var records [][]byte
	for _, e := range entries {
		var record []byte
		c := e.Command
		numbers := []int64{int64(e.Index), int64(e.Term), c.MsgID, c.Key, c.Value, c.From, c.To}
		for _, number := range numbers {
			record = binary.AppendVarint(record, number)
		}
		for _, text := range []string{c.Op, c.Client, string(c.Data)} {
			record = append(binary.AppendVarint(record, int64(len(text))), text...)
		}
		records = append(records, record)
	}
	return records
}

func decodeEntry(record []byte) LogEntry {
	number := func() int64 {
		value, size := binary.Varint(record)
		if size <= 0 {
			log.Panic("a record of the log is damaged")
		}
		record = record[size:]
		return value
	}
	text := func() string {
		length := number()
		value := string(record[:length])
		record = record[length:]
		return value
	}
	e := LogEntry{Index: int(number()), Term: int(number())}
	c := &e.Command
	c.MsgID, c.Key, c.Value, c.From, c.To = number(), number(), number(), number(), number()
	c.Op, c.Client, c.Data = text(), text(), []byte(text())
	return e
}
