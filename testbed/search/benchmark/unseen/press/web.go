package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"strconv"
	"time"
)

const (
	settingsKey  = "settings"
	drainTimeout = 3 * time.Second
)

type Web struct {
	pool *Pool
}

func serveWeb(running context.Context, pool *Pool, address string) {
	server := &http.Server{Addr: address, Handler: Web{pool}}
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()

	<-running.Done()
	draining, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	server.Shutdown(draining)
}

func (web Web) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	var body any
	var err error

	switch query := request.URL.Query(); request.Method + " " + request.URL.Path {
	case "POST /articles":
		err = Queue{web.pool}.enqueue("render:" + query.Get("id"))
	case "GET /articles":
		body, err = web.publishedArticles()
	case "POST /settings":
		_, err = web.pool.do("HSET", settingsKey, query.Get("name"), query.Get("value"))
	case "GET /settings":
		body, err = web.setting(query.Get("name"))
	default:
		http.NotFound(response, request)
		return
	}

	if err != nil {
		http.Error(response, err.Error(), http.StatusInternalServerError)
		return
	}
	response.Header().Set("Content-Type", "application/json")
	json.NewEncoder(response).Encode(body)
}

func (web Web) publishedArticles() ([]int, error) {
	members, err := as[[]any](web.pool.do("SMEMBERS", publishedKey))
	if err != nil {
		return nil, err
	}

	articles := make([]int, len(members))
	for index, member := range members {
		if articles[index], err = strconv.Atoi(fmt.Sprint(member)); err != nil {
			return nil, err
		}
	}
	return articles, nil
}

// setting returns nil for a name that was never set.
func (web Web) setting(name string) (*int, error) {
	text, err := as[string](web.pool.do("HGET", settingsKey, name))
	if err != nil || text == "" {
		return nil, err
	}

	value, err := strconv.Atoi(text)
	return &value, err
}
