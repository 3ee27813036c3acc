// Messages and timers of a node. stages/README.md describes the messages.

package main

import (
	"bufio"
	cryptorand "crypto/rand"
	"encoding/binary"
	"encoding/json"
	"io"
	"log"
	"math/rand"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// Error codes. All but Indefinite promise that the operation has not happened and never will.
const (
	NotSupported       = 10
	Unavailable        = 11
	Indefinite         = 13
	KeyMissing         = 20
	PreconditionFailed = 22
)

// callbackLifetime is how long Call waits for a reply, at least.
const callbackLifetime = time.Minute

// Fields are the fields of a body. Methods that take fields also accept a struct, or nil for none.
type Fields map[string]any

// Message is a message that has arrived.
type Message struct {
	Src  string          // The sender.
	Type string          // The field "type" of the body.
	ID   int64           // The field "msg_id" of the body.
	Body json.RawMessage // The whole body.
}

// Decode stores the fields of the body in a struct, as json.Unmarshal does.
func (m Message) Decode(fields any) {
	check(json.Unmarshal(m.Body, fields))
}

// Handler is a function that handles a request or a reply.
type Handler func(Message)

// Node sends and receives messages, and runs timers.
//
// It runs one handler, callback or timer at a time, so these need no locks. They must not wait for
// a message or sleep: pass the rest of the work to Call or After. A goroutine of your own may use
// the node only inside Do.
type Node struct {
	ID    string     // The name of this node. It is known from "init" on.
	Peers []string   // The names of the other nodes, likewise.
	Dir   string     // A directory that outlasts a restart.
	Rand  *rand.Rand // Random numbers that differ between nodes. The seed of the run sets them.

	mu        sync.Mutex
	handlers  map[string]Handler
	callbacks map[int64]Handler // By the msg_id of the request.
	lastID    int64
}

// NewNode returns a node without handlers.
func NewNode() *Node {
	// Only one handler runs at a time, and idle threads would make each test slower.
	runtime.GOMAXPROCS(1)
	// Splitbrain adds the time to each line. Reading the clock for it could change the run.
	log.SetFlags(0)

	// Before Go 1.20, the functions of math/rand give every process the same numbers.
	var seed int64
	check(binary.Read(cryptorand.Reader, binary.LittleEndian, &seed))

	return &Node{
		Dir:       os.Getenv("SPLITBRAIN_DATA_DIR"),
		Rand:      rand.New(rand.NewSource(seed)),
		handlers:  map[string]Handler{},
		callbacks: map[int64]Handler{},
		// A reply to an earlier process of this node must not match a request of this one.
		lastID: time.Now().UnixMilli() * 1000,
	}
}

// On sets the handler of a type of message. The handler of "init" is optional and does not reply.
// It is the place to read your files and to set the first timers.
func (n *Node) On(messageType string, handler Handler) {
	n.handlers[messageType] = handler
}

// Send sends a message that needs no reply.
func (n *Node) Send(dest, messageType string, fields any) {
	n.write(dest, Fields{"type": messageType}, fields)
}

// Call sends a request. The callback gets the first reply. If none arrives, the callback is never
// called, and is dropped after a minute or two.
func (n *Node) Call(dest, messageType string, fields any, callback Handler) {
	n.lastID++
	n.callbacks[n.lastID] = callback
	n.write(dest, Fields{"type": messageType, "msg_id": n.lastID}, fields)
}

// Reply answers a request. The type of the reply is that of the request with "_ok".
func (n *Node) Reply(request Message, fields any) {
	n.write(request.Src, Fields{"type": request.Type + "_ok", "in_reply_to": request.ID}, fields)
}

// ReplyError answers a request with an error.
func (n *Node) ReplyError(request Message, code int, text string) {
	header := Fields{"type": "error", "in_reply_to": request.ID}
	n.write(request.Src, header, Fields{"code": code, "text": text})
}

// Report tells Splitbrain that this node is the "leader" or a "follower" in a term.
func (n *Node) Report(role string, term int) {
	n.Send("splitbrain", role, Fields{"term": term})
}

// After calls a function once, after a delay.
func (n *Node) After(delay time.Duration, action func()) {
	time.AfterFunc(delay, func() { n.Do(action) })
}

// Every calls a function again and again. The first call is after one interval.
func (n *Node) Every(interval time.Duration, action func()) {
	n.After(interval, func() {
		n.Every(interval, action)
		action()
	})
}

// Do calls a function while no handler, callback or timer runs. These must not call Do themselves.
func (n *Node) Do(action func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	action()
}

// Run handles messages until stdin is closed.
func (n *Node) Run() {
	n.expireCallbacks()

	input := json.NewDecoder(bufio.NewReaderSize(openStdin(), 1<<16))
	for {
		var envelope struct {
			Src  string          `json:"src"`
			Body json.RawMessage `json:"body"`
		}
		err := input.Decode(&envelope)
		if err == io.EOF {
			return
		}
		check(err)

		n.Do(func() { n.handle(envelope.Src, envelope.Body) })
	}
}

// openStdin returns stdin. If it is a pipe, Go's scheduler waits for it together with the timers.
// A blocking read would need a second thread, and the switches would make each test slower.
func openStdin() *os.File {
	info, err := os.Stdin.Stat()
	if err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return os.Stdin
	}
	check(syscall.SetNonblock(syscall.Stdin, true))
	return os.NewFile(uintptr(syscall.Stdin), "stdin")
}

// handle passes a reply to its callback, and any other message to its handler.
func (n *Node) handle(src string, body json.RawMessage) {
	var header struct {
		Type      string `json:"type"`
		ID        int64  `json:"msg_id"`
		InReplyTo *int64 `json:"in_reply_to"`
	}
	check(json.Unmarshal(body, &header))
	message := Message{Src: src, Type: header.Type, ID: header.ID, Body: body}

	switch {
	case header.InReplyTo != nil:
		// A reply that is late or a duplicate has no callback.
		if callback, ok := n.callbacks[*header.InReplyTo]; ok {
			delete(n.callbacks, *header.InReplyTo)
			callback(message)
		}
	case message.Type == "init":
		n.handleInit(message)
	case n.handlers[message.Type] != nil:
		n.handlers[message.Type](message)
	default:
		log.Panicf("no handler for the message type %q", message.Type)
	}
}

func (n *Node) handleInit(request Message) {
	var fields struct {
		NodeID  string   `json:"node_id"`
		NodeIDs []string `json:"node_ids"`
	}
	request.Decode(&fields)

	n.ID = fields.NodeID
	for _, id := range fields.NodeIDs {
		if id != n.ID {
			n.Peers = append(n.Peers, id)
		}
	}

	// The reply must be the first message, and the handler may send some.
	n.Reply(request, nil)
	if handler, ok := n.handlers["init"]; ok {
		handler(request)
	}
}

// expireCallbacks keeps dropping the callbacks that have waited for at least their lifetime.
func (n *Node) expireCallbacks() {
	newestExpiring := n.lastID
	n.After(callbackLifetime, func() {
		for id := range n.callbacks {
			if id <= newestExpiring {
				delete(n.callbacks, id)
			}
		}
		n.expireCallbacks()
	})
}

// write prints a message as one line. Its body has the fields and the header, which overrides them.
func (n *Node) write(dest string, header Fields, fields any) {
	var own map[string]json.RawMessage
	check(json.Unmarshal(encode(fields), &own))

	body := Fields{}
	for name, value := range own {
		body[name] = value
	}
	for name, value := range header {
		body[name] = value
	}

	line := encode(Fields{"src": n.ID, "dest": dest, "body": body})
	_, err := os.Stdout.Write(append(line, '\n'))
	check(err)
}

func encode(value any) []byte {
	data, err := json.Marshal(value)
	check(err)
	return data
}

// check ends the process if there is an error. Splitbrain then shows the error and the stack.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
