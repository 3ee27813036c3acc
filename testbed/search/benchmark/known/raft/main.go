// A key-value store on Raft. Every node takes requests: it forwards writes to the leader, and
// serves reads itself once it has applied the leader's read index.
package main

import (
	"log"
	"os"
	"strconv"
	"strings"
)

const usage = `usage: raft serve ID HOSTS DIR
       raft add|remove|lead ID HOSTS
HOSTS has the addresses of all machines, with commas between them. ID counts them from 1.`

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal(usage)
	}

	verb := os.Args[1]
	hosts := strings.Split(os.Args[3], ",")
	id, err := strconv.Atoi(os.Args[2])
	if err != nil || id < 1 || id > len(hosts) {
		log.Fatal(usage)
	}

	switch {
	case verb == "serve" && len(os.Args) == 5:
		node := newNode(id, hosts, os.Args[4])
		go node.servePeers(hosts[id-1])
		go node.serveClients(hosts[id-1])
		node.run()
	case verb == "add" || verb == "remove" || verb == "lead":
		os.Exit(operate(verb, id, hosts))
	default:
		log.Fatal(usage)
	}
}

// must stops the node. After an error of the disk, nobody knows what its files hold.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

func min(a, b int) int {
	if a < b {
		return a
	}
	return b
}

func max(a, b int) int {
	if a > b {
		return a
	}
	return b
}
