package main

import (
	"encoding/json"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	peerPort       = ":7000"
	dialTimeout    = time.Second
	sendTimeout    = 2 * time.Second
	minBackOff     = 50 * time.Millisecond
	maxBackOff     = 400 * time.Millisecond
	tcpUserTimeout = 18 // the socket option, which package syscall lacks
)

type Kind string

const (
	msgPreVote        Kind = "pre-vote"
	msgPreVoteGranted Kind = "pre-vote-granted"
	msgVote           Kind = "vote"
	msgVoteGranted    Kind = "vote-granted"
	msgRefused        Kind = "refused" // only tells the sender's term
	msgTakeOver       Kind = "take-over"
	msgAppend         Kind = "append"
	msgAccepted       Kind = "accepted"
	msgRejected       Kind = "rejected"
	msgCommit         Kind = "commit"
	msgChunk          Kind = "chunk"
	msgChunkStored    Kind = "chunk-stored"
	msgPropose        Kind = "propose"
	msgRead           Kind = "read"
	msgReadIndex      Kind = "read-index"
)

type Message struct {
	Kind       Kind
	From       int
	Term       int
	Index      int      `json:",omitempty"` // in an append, of the entry before Entries
	LogTerm    int      `json:",omitempty"` // of the entry at Index
	Commit     int      `json:",omitempty"`
	Round      int      `json:",omitempty"`
	Entries    []Entry  `json:",omitempty"`
	ID         uint64   `json:",omitempty"`
	Command    *Command `json:",omitempty"`
	Offset     int      `json:",omitempty"`
	Data       []byte   `json:",omitempty"`
	IsLast     bool     `json:",omitempty"`
	IsHandover bool     `json:",omitempty"`
}

// A Link carries messages to one node. It may lose or reorder them, but never repeats one.
type Link struct {
	batch []byte
	queue chan []byte
}

func newLink(host string) *Link {
	link := &Link{queue: make(chan []byte, 256)}
	go link.run(host + peerPort)
	return link
}

func (link *Link) add(m Message) {
	line, err := json.Marshal(m)
	must(err)
	link.batch = append(append(link.batch, line...), '\n')
}

func (link *Link) flush() {
	if link.batch == nil {
		return
	}

	select {
	case link.queue <- link.batch:
	default: // A slow peer must not hold up the node.
	}
	link.batch = nil
}

func (link *Link) run(address string) {
	dialer := net.Dialer{Timeout: dialTimeout, Control: limitRetransmissions}
	backOff := minBackOff
	for batch := range link.queue {
		if conn, err := dialer.Dial("tcp", address); err == nil {
			backOff = minBackOff
			link.stream(conn, batch)
			continue
		}

		time.Sleep(backOff)
		if backOff < maxBackOff {
			backOff *= 2
		}

		// Only the newest messages are still of use.
		for len(link.queue) > 1 {
			<-link.queue
		}
	}
}

func (link *Link) stream(conn net.Conn, batch []byte) {
	defer conn.Close()

	// The peer never writes, so a read returns only when the connection has ended.
	ended := make(chan struct{})
	go func() {
		io.Copy(io.Discard, conn)
		close(ended)
	}()

	for {
		if _, err := conn.Write(batch); err != nil {
			return
		}
		select {
		case batch = <-link.queue:
		case <-ended:
			return
		}
	}
}

// limitRetransmissions keeps a connection from staying silent long after a partition.
func limitRetransmissions(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		limit := int(sendTimeout.Milliseconds())
		must(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, limit))
	})
}

func (n *Node) servePeers(host string) {
	listener, err := net.Listen("tcp", host+peerPort)
	must(err)

	for {
		conn, err := listener.Accept()
		must(err)
		go n.readMessages(conn)
	}
}

func (n *Node) readMessages(conn net.Conn) {
	defer conn.Close()

	decoder := json.NewDecoder(conn)
	for {
		var m Message
		if decoder.Decode(&m) != nil {
			return
		}
		n.events <- func() { n.receive(m) }
	}
}
