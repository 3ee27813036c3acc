package main

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"log"
	"os"
	"path/filepath"
)

// A record is a length, a checksum and a value in JSON.
const recordPrefix = 8

func encodeRecord(value any) []byte {
	body, err := json.Marshal(value)
	check(err)

	record := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	record = binary.BigEndian.AppendUint32(record, crc32.ChecksumIEEE(body))
	return append(record, body...)
}

// decodeRecord reads the first record of data, if that is intact.
func decodeRecord(data []byte, value any) (size int, intact bool) {
	if len(data) < recordPrefix {
		return 0, false
	}

	// Zeros would pass for an empty record with the right checksum.
	size = recordPrefix + int(binary.BigEndian.Uint32(data))
	if size == recordPrefix || size > len(data) {
		return 0, false
	}

	body := data[recordPrefix:size]
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(data[4:]) {
		return 0, false
	}
	check(json.Unmarshal(body, value))
	return size, true
}

// saveFile creates or replaces a file with one record, atomically and durably.
func saveFile(path string, value any) {
	writeSynced(path+".tmp", encodeRecord(value))
	check(os.Rename(path+".tmp", path))
	syncDirectory(filepath.Dir(path))
}

// loadFile leaves value as it is if there is no such file.
func loadFile(path string, value any) {
	data, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return
	}
	check(err)

	if _, intact := decodeRecord(data, value); !intact {
		log.Fatalf("fatal: %s is corrupt", path)
	}
}

func writeSynced(path string, data []byte) {
	file, err := os.Create(path)
	check(err)
	defer file.Close()

	_, err = file.Write(data)
	check(err)
	check(file.Sync())
}

func syncDirectory(path string) {
	dir, err := os.Open(path)
	check(err)
	defer dir.Close()

	check(dir.Sync())
}
