package main

import (
	"errors"
	"time"
)

const (
	poolSize    = 8
	poolTimeout = 500 * time.Millisecond
	maxIdleTime = 30 * time.Second
)

// Pool opens connections on demand. Each borrower holds a slot, which bounds their number.
type Pool struct {
	address string
	slots   chan struct{}
	idle    chan *Conn
}

func newPool(address string) *Pool {
	return &Pool{
		address: address,
		slots:   make(chan struct{}, poolSize),
		idle:    make(chan *Conn, poolSize),
	}
}

// do never retries, since a command that has failed may still take effect.
func (p *Pool) do(command ...any) (any, error) {
	conn, err := p.acquire()
	if err != nil {
		return nil, err
	}

	reply, err := conn.do(command...)
	p.release(conn, err)
	return reply, err
}

func (p *Pool) acquire() (*Conn, error) {
	timeout := time.NewTimer(poolTimeout)
	defer timeout.Stop()
	select {
	case p.slots <- struct{}{}:
	case <-timeout.C:
		return nil, errors.New("all connections are busy")
	}

	if conn := p.takeIdle(); conn != nil {
		return conn, nil
	}

	conn, err := dial(p.address)
	if err != nil {
		<-p.slots
		return nil, err
	}
	return conn, nil
}

func (p *Pool) takeIdle() *Conn {
	for {
		select {
		case conn := <-p.idle:
			if time.Since(conn.lastUsed) < maxIdleTime {
				return conn
			}
			conn.socket.Close()
		default:
			return nil
		}
	}
}

// release keeps a connection only if the reply to its last command was read to the end.
func (p *Pool) release(conn *Conn, err error) {
	if _, isReply := err.(ServerError); err == nil || isReply {
		p.idle <- conn
	} else {
		conn.socket.Close()
	}
	<-p.slots
}
