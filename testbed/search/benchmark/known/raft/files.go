package main

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"os"
	"path/filepath"
)

// A record has a length, a checksum, and then JSON.
const headerBytes = 8

func encodeRecord(value any) []byte {
	body, err := json.Marshal(value)
	must(err)

	record := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	record = binary.BigEndian.AppendUint32(record, crc32.ChecksumIEEE(body))
	return append(record, body...)
}

// decodeRecord returns the size of the first record, or 0 if that is incomplete or damaged.
func decodeRecord(data []byte, value any) int {
	if len(data) < headerBytes {
		return 0
	}
	size := headerBytes + int(binary.BigEndian.Uint32(data))
	if size == headerBytes || size > len(data) {
		return 0
	}

	body := data[headerBytes:size]
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(data[4:]) {
		return 0
	}
	must(json.Unmarshal(body, value))
	return size
}

func writeAtomically(path string, data []byte) {
	dir := filepath.Dir(path)
	file, err := os.Create(filepath.Join(dir, "unfinished"))
	must(err)
	writeAndSync(file, data)
	must(file.Close())

	must(os.Rename(file.Name(), path))
	syncDir(dir)
}

func writeAndSync(file *os.File, data []byte) {
	_, err := file.Write(data)
	must(err)
	must(file.Sync())
}

func syncDir(path string) {
	dir, err := os.Open(path)
	must(err)
	must(dir.Sync())
	must(dir.Close())
}
