// Press is a publishing service: web servers and background workers that share a Redis server.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	log.SetFlags(0)
	running, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()

	switch args := os.Args[1:]; {
	case len(args) == 3 && args[0] == "web":
		serveWeb(running, newPool(args[1]), args[2])
	case len(args) == 2 && args[0] == "worker":
		runWorker(running, newPool(args[1]))
	default:
		log.Fatal("usage: press web REDIS ADDRESS | press worker REDIS")
	}
}
