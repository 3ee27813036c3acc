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

// A ServerError is a complete reply, so its connection remains usable.
type ServerError string

func (err ServerError) Error() string {
	return string(err)
}

type Conn struct {
	socket   net.Conn
	reader   *bufio.Reader
	lastUsed time.Time
}

func dial(address string) (*Conn, error) {
	socket, err := net.DialTimeout("tcp", address, dialTimeout)
	if err != nil {
		return nil, err
	}
	return &Conn{socket: socket, reader: bufio.NewReader(socket)}, nil
}

// do returns nil, a string, an int or a list of those.
func (c *Conn) do(command ...any) (any, error) {
	request := fmt.Appendf(nil, "*%d\r\n", len(command))
	for _, argument := range command {
		text := fmt.Sprint(argument)
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(text), text)
	}

	c.lastUsed = time.Now()
	c.socket.SetDeadline(c.lastUsed.Add(commandTimeout))
	if _, err := c.socket.Write(request); err != nil {
		return nil, err
	}
	return c.readReply()
}

func (c *Conn) readReply() (any, error) {
	line, err := c.reader.ReadString('\n')
	if err != nil {
		return nil, err
	}

	text := strings.TrimSuffix(line[1:], "\r\n")
	switch line[0] {
	case '+':
		return text, nil
	case '-':
		return nil, ServerError(text)
	case ':':
		return strconv.Atoi(text)
	case '$', '*':
		length, err := strconv.Atoi(text)
		if err != nil || length < 0 {
			return nil, err
		}
		if line[0] == '*' {
			return c.readList(length)
		}

		data := make([]byte, length+len("\r\n"))
		_, err = io.ReadFull(c.reader, data)
		return string(data[:length]), err
	}
	return nil, fmt.Errorf("malformed reply %q", line)
}

func (c *Conn) readList(length int) ([]any, error) {
	list := make([]any, length)
	for index := range list {
		item, err := c.readReply()
		if err != nil {
			return nil, fmt.Errorf("incomplete list: %w", err)
		}
		list[index] = item
	}
	return list, nil
}

// as checks the type of a reply. A nil reply becomes the zero value.
func as[T any](reply any, err error) (T, error) {
	value, fits := reply.(T)
	if err == nil && reply != nil && !fits {
		err = fmt.Errorf("unexpected reply %v", reply)
	}
	return value, err
}
