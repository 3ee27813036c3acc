// A replicated key-value store. The only argument is the stage of the project, from 1 to 6.
//
//	node.go       the event loop: messages, RPCs and timers
//	kv.go         the state machine: keys, client sessions and ownership
//	disk.go       files that survive a power loss
//	single.go     stages 1 and 2: one node
//	backup.go     stage 3: a primary with backups
//	raft.go       stages 4 to 6: Raft
//	persister.go  stages 5 and 6: what Raft keeps on disk
//	server.go     stages 4 to 6: clients, forwarding and the move
package main

import (
	"log"
	"os"
	"runtime"
)

// stages says how each stage starts. A start recovers from the disk, and registers handlers.
var stages = map[string]func(*Node){
	"1": func(n *Node) { startSingle(n, nil) },
	"2": func(n *Node) { startSingle(n, OpenDisk()) },
	"3": func(n *Node) { startBackup(n, OpenDisk()) },
	"4": func(n *Node) { startServer(n, [][]string{n.IDs}, nil) },
	"5": func(n *Node) { startServer(n, [][]string{n.IDs}, OpenDisk()) },
	"6": func(n *Node) { startServer(n, groupsFromEnv(), OpenDisk()) },
}

func main() {
	runtime.GOMAXPROCS(1) // There is only one goroutine.
	if len(os.Args) != 2 || stages[os.Args[1]] == nil {
		log.Fatal("usage: store STAGE")
	}
	NewNode().Run(stages[os.Args[1]])
}

// check ends the process at an error. After a failed write or sync, going on is not safe.
func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func min(a, b int) int {
	if a < b {
		return a
	}
	return b
}

func contains(names []string, name string) bool {
	for _, other := range names {
		if other == name {
			return true
		}
	}
	return false
}

// without returns a copy of names that lacks name.
func without(names []string, name string) []string {
	var rest []string
	for _, other := range names {
		if other != name {
			rest = append(rest, other)
		}
	}
	return rest
}
