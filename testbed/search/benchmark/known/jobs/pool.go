package main

import (
	"errors"
	"log"
	"sync"
	"time"
)

const (
	poolSize         = 8
	acquireTimeout   = 500 * time.Millisecond
	maxIdle          = 30 * time.Second
	reconnectTimeout = 2 * time.Minute
	minBackOff       = 100 * time.Millisecond
	maxBackOff       = 1600 * time.Millisecond
)

// errNoConnection means that the command was not sent.
var errNoConnection = errors.New("no connection is available")

// A Pool opens connections in the background and one at a time, to spare a struggling server.
type Pool struct {
	address string
	idle    chan *Conn

	mutex     sync.Mutex
	open      int // idle or in use
	waiting   int // callers of acquire
	isGrowing bool
}

func newPool(address string) *Pool {
	return &Pool{address: address, idle: make(chan *Conn, poolSize)}
}

// do never retries, since a command without a reply may have had its effect.
func (pool *Pool) do(words ...string) (Reply, error) {
	return pool.doBlocking(0, words...)
}

func (pool *Pool) doBlocking(blocks time.Duration, words ...string) (Reply, error) {
	conn, err := pool.acquire()
	if err != nil {
		return Reply{}, err
	}

	reply, err := conn.call(blocks, words)
	if isBroken(err) {
		pool.discard(conn)
		return Reply{}, err
	}

	pool.idle <- conn
	return reply, err
}

// isBroken includes timeouts: the reply may still come, and the next command would get it.
func isBroken(err error) bool {
	var refusal ServerError
	return err != nil && !errors.As(err, &refusal)
}

func (pool *Pool) acquire() (*Conn, error) {
	pool.update(func() { pool.waiting++ })
	defer pool.update(func() { pool.waiting-- })

	timeout := time.NewTimer(acquireTimeout)
	defer timeout.Stop()

	for {
		select {
		case conn := <-pool.idle:
			if time.Since(conn.lastUsed) < maxIdle {
				return conn, nil
			}
			pool.discard(conn)
		case <-timeout.C:
			return nil, errNoConnection
		}
	}
}

func (pool *Pool) discard(conn *Conn) {
	conn.socket.Close()
	pool.update(func() { pool.open-- })
}

// update changes the counts, and then lets the pool grow if it should.
func (pool *Pool) update(change func()) {
	pool.mutex.Lock()
	defer pool.mutex.Unlock()

	change()
	if pool.waiting > len(pool.idle) && pool.open < poolSize && !pool.isGrowing {
		pool.isGrowing = true
		go pool.grow()
	}
}

func (pool *Pool) grow() {
	conn, err := pool.connect()
	if err != nil {
		// The demand may be long gone. If not, the next caller starts another attempt.
		log.Printf("cannot connect for %v: %v", reconnectTimeout, err)
		pool.update(func() { pool.isGrowing = false })
		return
	}

	pool.update(func() {
		pool.isGrowing = false
		pool.open++
		pool.idle <- conn
	})
}

func (pool *Pool) connect() (*Conn, error) {
	start := time.Now()
	for pause := minBackOff; ; pause = backOff(pause) {
		conn, err := dial(pool.address)
		if err == nil || time.Since(start) > reconnectTimeout {
			return conn, err
		}
	}
}

// backOff sleeps, and returns the next pause.
func backOff(pause time.Duration) time.Duration {
	time.Sleep(pause)
	if pause < maxBackOff {
		return 2 * pause
	}
	return pause
}
