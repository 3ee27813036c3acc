// A node that keeps the elements of the workload `set` in bbolt, as node.c does for the others.
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"os"
	"syscall"

	bolt "go.etcd.io/bbolt"
)

// A record repeats its key. So it spans sectors, and damage to any of them shows.
const copies = 200

var (
	noSync         = flag.Bool("nosync", false, "commit without syncs")
	noFreelistSync = flag.Bool("nofreelistsync", false, "rebuild the list of free pages at a start")
	syncAfter      = flag.Bool("sync-after", false, "sync once after each commit")
	createInPlace  = flag.Bool("create-in-place", false, "create the file under its final name")

	bucket = []byte("records")
)

type request struct {
	Src, Dest string
	Body      struct {
		Type    string
		ID      uint64 `json:"msg_id"`
		Element uint64
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// bbolt cannot open a file whose creation was cut short. So the file gets its name afterwards.
func create() {
	check(os.RemoveAll("new"))
	db, err := bolt.Open("new", 0o644, nil)
	check(err)
	check(db.Close())

	check(os.Rename("new", "db"))
	syscall.Sync()
}

func add(db *bolt.DB, element uint64) {
	key := binary.BigEndian.AppendUint64(nil, element)
	check(db.Update(func(tx *bolt.Tx) error {
		records, err := tx.CreateBucketIfNotExists(bucket)
		check(err)
		return records.Put(key, bytes.Repeat(key, copies))
	}))
	if *syncAfter {
		check(db.Sync())
	}
}

func read(db *bolt.DB) []uint64 {
	tx, err := db.Begin(false)
	check(err)
	defer tx.Rollback()

	elements := []uint64{}
	if records := tx.Bucket(bucket); records != nil {
		cursor := records.Cursor()
		for key, record := cursor.First(); key != nil; key, record = cursor.Next() {
			if !bytes.Equal(record, bytes.Repeat(key, copies)) {
				log.Fatalf("the record of %x is damaged", key)
			}
			elements = append(elements, binary.BigEndian.Uint64(key))
		}
	}
	return elements
}

func main() {
	flag.Parse()
	check(os.Chdir(os.Getenv("SPLITBRAIN_DATA_DIR")))

	// A killed process may have left a commit that can be read, but is not durable yet.
	syscall.Sync()
	if _, err := os.Stat("db"); os.IsNotExist(err) && !*createInPlace {
		create()
	}
	db, err := bolt.Open("db", 0o644, &bolt.Options{NoSync: *noSync, NoFreelistSync: *noFreelistSync})
	check(err)

	output := json.NewEncoder(os.Stdout)
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var message request
		check(input.Decode(&message))

		reply := map[string]any{"type": message.Body.Type + "_ok", "in_reply_to": message.Body.ID}
		switch message.Body.Type {
		case "add":
			add(db, message.Body.Element)
		case "read":
			reply["value"] = read(db)
		}
		check(output.Encode(map[string]any{"src": message.Dest, "dest": message.Src, "body": reply}))
	}
}
