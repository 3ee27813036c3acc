package main

import (
	"encoding/json"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	clientPort = ":7000"
	peerPort   = ":7001"

	dialTimeout = time.Second
	linkTimeout = 3 * time.Second
	minBackoff  = 50 * time.Millisecond
	maxBackoff  = 400 * time.Millisecond

	tcpUserTimeout = 18 // TCP_USER_TIMEOUT, which the package syscall lacks.
)

type Kind string

const (
	PreVote         Kind = "pre_vote"
	PreVoteReply    Kind = "pre_vote_reply"
	Vote            Kind = "vote"
	VoteReply       Kind = "vote_reply"
	Append          Kind = "append"
	InstallSnapshot Kind = "install_snapshot"
	AppendReply     Kind = "append_reply" // Also answers InstallSnapshot.
	Heartbeat       Kind = "heartbeat"
	HeartbeatReply  Kind = "heartbeat_reply"
	Committed       Kind = "committed"
	Forward         Kind = "forward"
	ReadIndex       Kind = "read_index"
)

type Message struct {
	Kind Kind
	From int
	Term int

	// Position is the end of a candidate's log, or the position before Entries.
	Position *Position `json:",omitempty"`
	Entries  []Entry   `json:",omitempty"`
	Snapshot *Snapshot `json:",omitempty"`
	Command  *Command  `json:",omitempty"`
	Accepted bool      `json:",omitempty"`
	Index    int       `json:",omitempty"`
	Commit   int       `json:",omitempty"`
	Round    int       `json:",omitempty"`
}

// A Link delivers each batch of messages at most once, and never blocks its sender.
type Link chan []byte

func openLink(address string) Link {
	link := make(Link, 256)
	go link.run(address)
	return link
}

func (link Link) send(batch []byte) {
	select {
	case link <- batch:
	default:
	}
}

func (link Link) run(address string) {
	dialer := net.Dialer{Timeout: dialTimeout, Control: limitRetransmissions}
	backoff := minBackoff

	for batch := range link {
		if conn, err := dialer.Dial("tcp", address); err == nil {
			link.stream(conn, batch)
			backoff = minBackoff
			continue
		}

		time.Sleep(backoff)
		if backoff < maxBackoff {
			backoff *= 2
		}

		// What has piled up is out of date.
		for len(link) > 0 {
			<-link
		}
	}
}

// stream writes batches until the connection breaks.
func (link Link) stream(conn net.Conn, batch []byte) {
	defer conn.Close()

	// The peer never writes, but a read notices at once when it is gone.
	closed := make(chan struct{})
	go func() {
		io.Copy(io.Discard, conn)
		close(closed)
	}()

	for {
		conn.SetWriteDeadline(time.Now().Add(linkTimeout))
		if _, err := conn.Write(batch); err != nil {
			return
		}

		select {
		case batch = <-link:
		case <-closed:
			return
		}
	}
}

// limitRetransmissions keeps a connection from staying silent long after a partition.
func limitRetransmissions(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		limit := int(linkTimeout.Milliseconds())
		check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, limit))
	})
}

func listen(address string, handle func(net.Conn)) {
	listener, err := net.Listen("tcp", address)
	check(err)

	for {
		if conn, err := listener.Accept(); err == nil {
			go handle(conn)
		} else {
			time.Sleep(minBackoff)
		}
	}
}

func (n *Node) servePeer(conn net.Conn) {
	defer conn.Close()

	decoder := json.NewDecoder(conn)
	for {
		var message Message
		if decoder.Decode(&message) != nil {
			return
		}
		n.inbox <- message
	}
}

func (n *Node) serveClient(conn net.Conn) {
	defer conn.Close()

	decoder := json.NewDecoder(conn)
	for {
		call := &Call{reply: make(chan Reply, 1)}
		if decoder.Decode(&call.command) != nil {
			return
		}

		n.newCalls <- call
		if json.NewEncoder(conn).Encode(<-call.reply) != nil {
			return
		}
	}
}
