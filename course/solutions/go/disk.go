package main

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
)

// All files are replaced through this one, so crashes leave at most one behind.
const tempName = "temp"

// Disk is the node's data directory.
type Disk struct {
	dir *os.File
}

// OpenDisk opens the data directory, and cleans up after a crash.
func OpenDisk() *Disk {
	dir, err := os.Open(os.Getenv("SPLITBRAIN_DATA_DIR"))
	check(err)
	d := &Disk{dir}
	if err := os.Remove(d.path(tempName)); !os.IsNotExist(err) {
		check(err)
	}
	d.syncDir() // A killed process may have renamed a file, and not synced the name.
	return d
}

func (d *Disk) path(name string) string { return filepath.Join(d.dir.Name(), name) }

func (d *Disk) syncDir() { check(d.dir.Sync()) }

// Read returns the content of a file, or nil if there is no such file.
func (d *Disk) Read(name string) []byte {
	data, err := os.ReadFile(d.path(name))
	if os.IsNotExist(err) {
		return nil
	}
	check(err)
	return data
}

// Replace gives a file new content, durably. A crash leaves either the old or the new.
func (d *Disk) Replace(name string, data []byte) {
	temp, err := os.Create(d.path(tempName))
	check(err)
	_, err = temp.Write(data)
	check(err)
	check(temp.Sync()) // The content must be on the disk before the name is.
	check(temp.Close())
	check(os.Rename(d.path(tempName), d.path(name)))
	d.syncDir() // Only now is the rename durable.
}

// CountBoot returns how often the node has started, this time included.
func (d *Disk) CountBoot() int64 {
	var boots int64
	if data := d.Read("boots"); data != nil {
		fromJSON(data, &boots)
	}
	boots++
	d.Replace("boots", toJSON(boots))
	return boots
}

// LogFile is a file of records. Each is a length, a CRC-32 of the payload, and the payload.
type LogFile struct {
	disk  *Disk
	name  string
	file  *os.File
	ends  []int // the offset at which each record ends
	dirty bool  // whether something was appended since the last sync
}

const recordHeader = 8

// OpenLog opens or creates a log, and returns its records. They are all durable.
func (d *Disk) OpenLog(name string) (*LogFile, [][]byte) {
	l := &LogFile{disk: d, name: name}
	data := d.Read(name)
	var records [][]byte
	for {
		record, intact := parseRecord(data[l.Size():])
		if !intact {
			break
		}
		records = append(records, record)
		l.ends = append(l.ends, l.Size()+recordHeader+len(record))
	}
	l.open()
	if l.Size() < len(data) {
		check(l.file.Truncate(int64(l.Size()))) // Drop the torn tail before appending.
	}
	check(l.file.Sync()) // What was just read may have been only in the page cache.
	d.syncDir()          // The log may be new.
	return l, records
}

// parseRecord returns the first record, unless it is missing or torn.
func parseRecord(data []byte) (record []byte, intact bool) {
	if len(data) < recordHeader {
		return nil, false
	}
	length := int(binary.LittleEndian.Uint32(data))
	// No record is empty. Zeros, which a power loss may leave, would pass as one.
	if length == 0 || length > len(data)-recordHeader {
		return nil, false
	}
	record = data[recordHeader : recordHeader+length]
	return record, crc32.ChecksumIEEE(record) == binary.LittleEndian.Uint32(data[4:])
}

func (l *LogFile) open() {
	file, err := os.OpenFile(l.disk.path(l.name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	check(err)
	l.file = file
}

// Size returns the length of the file in bytes.
func (l *LogFile) Size() int {
	if len(l.ends) == 0 {
		return 0
	}
	return l.ends[len(l.ends)-1]
}

// frame returns the bytes that add records to the file, and notes where they end.
func (l *LogFile) frame(records [][]byte) []byte {
	var data []byte
	for _, record := range records {
		data = binary.LittleEndian.AppendUint32(data, uint32(len(record)))
		data = binary.LittleEndian.AppendUint32(data, crc32.ChecksumIEEE(record))
		data = append(data, record...)
		l.ends = append(l.ends, l.Size()+recordHeader+len(record))
	}
	return data
}

// Append adds records. They are durable only after Sync.
func (l *LogFile) Append(records ...[]byte) {
	_, err := l.file.Write(l.frame(records))
	check(err)
	l.dirty = true
}

// Sync makes all records durable.
func (l *LogFile) Sync() {
	if l.dirty {
		check(l.file.Sync())
		l.dirty = false
	}
}

// Truncate keeps only the first count records.
func (l *LogFile) Truncate(count int) {
	l.ends = l.ends[:count]
	check(l.file.Truncate(int64(l.Size())))
	check(l.file.Sync()) // Otherwise a power loss could leave old records behind new ones.
}

// Rewrite replaces all records, atomically and durably.
func (l *LogFile) Rewrite(records [][]byte) {
	check(l.file.Close())
	l.ends, l.dirty = nil, false
	l.disk.Replace(l.name, l.frame(records))
	l.open()
}
