// A shop on Redis. Its web servers keep prices and accept orders, which its workers then ship.
package main

import (
	"log"
	"os"
)

func main() {
	log.SetFlags(0)

	switch {
	case len(os.Args) == 4 && os.Args[1] == "web":
		log.Fatal(serve(newPool(os.Args[2]), os.Args[3]))
	case len(os.Args) == 3 && os.Args[1] == "worker":
		pool := newPool(os.Args[2])
		queue := Queue{pool}
		go queue.watchStalled()
		queue.work(func(order string) error { return ship(pool, order) })
	default:
		log.Fatal("usage: jobs web REDIS ADDRESS\n       jobs worker REDIS")
	}
}

// ship is idempotent, since a job may run more than once.
func ship(pool *Pool, order string) error {
	_, err := pool.do("SADD", "shipped", order)
	return err
}
