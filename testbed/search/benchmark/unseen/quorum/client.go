package main

import (
	"encoding/json"
	"log"
	"net"
	"os"
	"time"
)

const (
	operatorTimeout = 500 * time.Millisecond
	operatorPause   = 100 * time.Millisecond

	exitUnfinished = 3
)

type Client struct {
	host    string
	timeout time.Duration
	conn    net.Conn
	replies *json.Decoder
}

func (c *Client) call(command Command) Reply {
	deadline := time.Now().Add(c.timeout)
	if c.conn == nil {
		conn, err := net.DialTimeout("tcp", c.host+clientPort, c.timeout)
		if err != nil {
			return failure(unavailable, err.Error())
		}
		c.conn = conn
		c.replies = json.NewDecoder(conn)
	}

	var reply Reply
	c.conn.SetDeadline(deadline)
	err := json.NewEncoder(c.conn).Encode(command)
	if err == nil {
		err = c.replies.Decode(&reply)
	}

	if err != nil {
		c.conn.Close()
		c.conn = nil
		return failure(unknownOutcome, err.Error())
	}
	return reply
}

// relayRequests passes the requests on stdin to one node, and prints its replies.
func relayRequests(host string) {
	client := Client{host: host}
	requests := json.NewDecoder(os.Stdin)
	replies := json.NewEncoder(os.Stdout)

	for {
		var request struct {
			Command
			TimeoutMs int `json:"timeout_ms"`
		}
		if requests.Decode(&request) != nil {
			return
		}

		if request.Type == "init" {
			client.timeout = time.Duration(request.TimeoutMs) * time.Millisecond
			check(replies.Encode(Reply{Type: "init_ok"}))
		} else {
			check(replies.Encode(client.call(request.Command)))
		}
	}
}

// replaceVoter asks all nodes in turn, since the leader may change on the way.
func replaceVoter(voter int, hosts []string, timeout time.Duration) (exitCode int) {
	var clients []*Client
	for _, host := range hosts {
		clients = append(clients, &Client{host: host, timeout: operatorTimeout})
	}

	lastAttempt := time.Now().Add(timeout - operatorTimeout - operatorPause)
	for {
		for _, client := range clients {
			if client.call(Command{Type: "replace", Voter: voter}).Type == "replace_ok" {
				return 0
			}
			if time.Now().After(lastAttempt) {
				log.Print("the replacement has not finished")
				return exitUnfinished
			}
		}
		time.Sleep(operatorPause)
	}
}
