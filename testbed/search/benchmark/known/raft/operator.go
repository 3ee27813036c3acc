package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"time"
)

const (
	orderPatience = 2 * time.Second
	exitTryAgain  = 75
)

// operate gives the leader an order, and returns the exit code.
//
// It insists only on "add". A removal or a handover is maintenance, which an operator leaves
// undone if the cluster declines it or is in trouble.
func operate(verb string, id int, hosts []string) int {
	for start := time.Now(); time.Since(start) < orderPatience; time.Sleep(tickInterval) {
		url, isFound := findLeader(hosts)
		if !isFound {
			continue
		}

		reply := call(http.MethodPost, fmt.Sprintf("%s&verb=%s&id=%d", url, verb, id))
		log.Printf("%s %d: %s %s", verb, id, http.StatusText(reply.status), reply.body)
		if reply.status == http.StatusOK {
			return 0
		}
		if reply.status != http.StatusServiceUnavailable {
			break
		}
	}

	if verb == "add" {
		return exitTryAgain
	}
	return 0
}

// findLeader returns the URL for one order. It asks all nodes at once, since some may hang.
func findLeader(hosts []string) (url string, isFound bool) {
	urls := make(chan string, len(hosts))
	for _, host := range hosts {
		server := "http://" + host + clientPort
		go func() {
			if reply := call(http.MethodGet, server+"/leader"); reply.status == http.StatusOK {
				urls <- server + "/orders?ticket=" + reply.body
			}
		}()
	}

	select {
	case url := <-urls:
		return url, true
	case <-time.After(electionTicks * tickInterval):
		return "", false
	}
}

func call(method, url string) Reply {
	request, err := http.NewRequest(method, url, nil)
	must(err)

	client := http.Client{Timeout: orderPatience}
	response, err := client.Do(request)
	if err != nil {
		return Reply{http.StatusGatewayTimeout, err.Error()}
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err != nil {
		return Reply{http.StatusGatewayTimeout, err.Error()}
	}
	return Reply{response.StatusCode, string(body)}
}
