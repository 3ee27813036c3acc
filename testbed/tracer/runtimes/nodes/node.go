// The node of node.rs in Go, with a goroutine for each message. The program is static.
package main

import (
	"bufio"
	"encoding/json"
	"math/rand"
	"os"
	"sync"
	"time"
)

type message struct {
	Src  string
	Body struct {
		Type    string
		MsgID   int      `json:"msg_id"`
		NodeID  string   `json:"node_id"`
		NodeIDs []string `json:"node_ids"`
		Message int
		Values  []int
	}
}

var (
	lock   sync.Mutex
	name   string
	values = map[int]bool{}
	known  = map[string]map[int]bool{}
)

func send(dest string, body map[string]any) {
	json.NewEncoder(os.Stdout).Encode(map[string]any{"src": name, "dest": dest, "body": body})
}

// The order of a map is random.
func without(excluded map[int]bool) []int {
	list := []int{}
	for value := range values {
		if !excluded[value] {
			list = append(list, value)
		}
	}
	return list
}

func handle(it message) {
	lock.Lock()
	defer lock.Unlock()
	reply := map[string]any{"type": it.Body.Type + "_ok", "in_reply_to": it.Body.MsgID}
	switch it.Body.Type {
	case "init":
		name = it.Body.NodeID
		for _, peer := range it.Body.NodeIDs {
			known[peer] = map[int]bool{}
		}
		delete(known, name)
	case "broadcast":
		values[it.Body.Message] = true
	case "read":
		reply["messages"] = without(nil)
	case "gossip", "gossip_ok":
		for _, value := range it.Body.Values {
			values[value], known[it.Src][value] = true, true
		}
		reply["values"] = it.Body.Values
	}
	if it.Body.Type != "gossip_ok" {
		send(it.Src, reply)
	}
}

func main() {
	go func() {
		for {
			time.Sleep(time.Duration(100+rand.Intn(200)) * time.Millisecond)
			lock.Lock()
			for peer, has := range known {
				if news := without(has); len(news) > 0 {
					send(peer, map[string]any{"type": "gossip", "values": news})
					break
				}
			}
			lock.Unlock()
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var it message
		json.Unmarshal(lines.Bytes(), &it)
		go handle(it)
	}
}
