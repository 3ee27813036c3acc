package main

import (
	"io"
	"math/rand"
	"net/http"
	"strconv"
	"strings"
)

const (
	clientPort    = ":8000"
	maxValueBytes = 1 << 20
)

func (n *Node) serveClients(host string) {
	http.HandleFunc("/kv/", n.handleKey)
	http.HandleFunc("/leader", n.handleLeader)
	http.HandleFunc("/orders", n.handleOrder)
	must(http.ListenAndServe(host+clientPort, nil))
}

// await starts a request on the goroutine of the node, and passes its reply on.
func (n *Node) await(w http.ResponseWriter, start func(*Request)) {
	request := &Request{id: rand.Uint64(), reply: make(chan Reply, 1)}
	n.events <- func() { start(request) }

	reply := <-request.reply
	w.WriteHeader(reply.status)
	io.WriteString(w, reply.body)
}

func (n *Node) handleKey(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	n.await(w, func(request *Request) {
		request.command = &Command{
			Method:   r.Method,
			Key:      strings.TrimPrefix(r.URL.Path, "/kv/"),
			Value:    string(value),
			Expected: r.URL.Query().Get("if"),
		}
		n.requests = append(n.requests, request)
	})
}

// handleLeader succeeds only on a leader, which replies with the ticket for the next order.
func (n *Node) handleLeader(w http.ResponseWriter, _ *http.Request) {
	n.await(w, func(request *Request) {
		if n.role == leader {
			request.answer(Reply{http.StatusOK, n.ticket()})
		} else {
			request.answer(Reply{status: http.StatusServiceUnavailable})
		}
	})
}

func (n *Node) handleOrder(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	id, err := strconv.Atoi(query.Get("id"))
	if err != nil || id < 1 || id > len(n.links) {
		http.Error(w, "no such node", http.StatusBadRequest)
		return
	}

	n.await(w, func(request *Request) {
		n.onOrder(request, query.Get("verb"), id, query.Get("ticket"))
	})
}
