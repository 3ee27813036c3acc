package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

const (
	dialTimeout    = time.Second
	commandTimeout = time.Second
)

// A Reply has the text of a string or a number, or the items of an array.
type Reply struct {
	text  string
	items []string
	isNil bool
}

// A ServerError is a complete reply, so its connection can be used again.
type ServerError string

func (err ServerError) Error() string { return string(err) }

type Conn struct {
	socket   net.Conn
	reader   *bufio.Reader
	lastUsed time.Time
}

func dial(address string) (*Conn, error) {
	// Commands have deadlines and idle connections expire, so keep-alives would add nothing.
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: -1}
	socket, err := dialer.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	return &Conn{socket: socket, reader: bufio.NewReader(socket), lastUsed: time.Now()}, nil
}

// call sends a command that may block in the server for the given time.
func (conn *Conn) call(blocks time.Duration, words []string) (Reply, error) {
	conn.lastUsed = time.Now()
	deadline := conn.lastUsed.Add(blocks + commandTimeout)
	if err := conn.socket.SetDeadline(deadline); err != nil {
		return Reply{}, err
	}

	request := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
	}
	if _, err := conn.socket.Write(request); err != nil {
		return Reply{}, err
	}
	return conn.readReply()
}

func (conn *Conn) readReply() (Reply, error) {
	line, err := conn.reader.ReadString('\n')
	if err != nil {
		return Reply{}, err
	}

	kind := line[0]
	text := strings.TrimSpace(line[1:])
	length, err := strconv.Atoi(text)
	switch {
	case kind == '+' || kind == ':':
		return Reply{text: text}, nil
	case kind == '-':
		return Reply{}, ServerError(text)
	case err != nil || kind != '$' && kind != '*':
		return Reply{}, fmt.Errorf("malformed reply %q", line)
	case length < 0:
		return Reply{isNil: true}, nil
	case kind == '*':
		return conn.readArray(length)
	}

	data := make([]byte, length+len("\r\n"))
	_, err = io.ReadFull(conn.reader, data)
	return Reply{text: string(data[:length])}, err
}

func (conn *Conn) readArray(length int) (Reply, error) {
	items := make([]string, length)
	for i := range items {
		item, err := conn.readReply()
		if err != nil {
			return Reply{}, fmt.Errorf("within an array: %v", err)
		}
		items[i] = item.text
	}
	return Reply{items: items}, nil
}
