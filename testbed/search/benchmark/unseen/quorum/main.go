// Quorum is a key-value store on Raft. Three nodes vote, and a fourth follows as a standby.
package main

import (
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const usage = `usage: quorum serve ID HOSTS DIRECTORY
       quorum replace ID HOSTS TIMEOUT_MS
       quorum client HOST`

func main() {
	log.SetFlags(0)

	switch args := os.Args[1:]; {
	case len(args) == 4 && args[0] == "serve":
		serve(number(args[1]), strings.Split(args[2], ","), args[3])
	case len(args) == 4 && args[0] == "replace":
		timeout := time.Duration(number(args[3])) * time.Millisecond
		os.Exit(replaceVoter(number(args[1]), strings.Split(args[2], ","), timeout))
	case len(args) == 2 && args[0] == "client":
		relayRequests(args[1])
	default:
		log.Fatal(usage)
	}
}

func serve(id int, hosts []string, dir string) {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)

	node := openNode(id, dir)
	for index, host := range hosts {
		if peer := index + 1; peer != id {
			node.peers = append(node.peers, &Peer{id: peer, link: openLink(host + peerPort)})
		}
	}

	go listen(hosts[id-1]+peerPort, node.servePeer)
	go listen(hosts[id-1]+clientPort, node.serveClient)
	node.run(stop)
}

func number(text string) int {
	value, err := strconv.Atoi(text)
	check(err)
	return value
}

// check ends the process. After an error of the disk, only recovery can tell what is durable.
func check(err error) {
	if err != nil {
		log.Fatal("fatal: ", err)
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
