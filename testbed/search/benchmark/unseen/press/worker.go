package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"log"
	"sync"
	"time"
)

const (
	concurrency = 2

	minPollPause     = 125 * time.Millisecond
	maxPollPause     = time.Second
	scheduleInterval = time.Second
	reapInterval     = 2 * time.Second

	reaperKey  = "jobs:reaper"
	reaperTerm = 3 * reapInterval
)

const claimScript = `local holder = redis.call('GET', KEYS[1])
if holder and holder ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1`

const resignScript = `if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end`

type Worker struct {
	id      string
	pool    *Pool
	queue   Queue
	running context.Context
	threads sync.WaitGroup
}

// runWorker returns once it was told to stop, and has finished the jobs that it has begun.
func runWorker(running context.Context, pool *Pool) {
	id := make([]byte, 8)
	if _, err := rand.Read(id); err != nil {
		log.Fatal(err)
	}
	w := &Worker{id: hex.EncodeToString(id), pool: pool, queue: Queue{pool}, running: running}

	w.threads.Add(concurrency + 2)
	for count := 0; count < concurrency; count++ {
		go w.processJobs()
	}
	go w.repeat(scheduleInterval, w.queue.enqueueScheduled)
	go w.repeat(reapInterval, w.reap)
	w.threads.Wait()

	if _, err := pool.do("EVAL", resignScript, 1, reaperKey, w.id); err != nil {
		log.Print("cannot resign as the reaper: ", err)
	}
}

func (w *Worker) processJobs() {
	defer w.threads.Done()

	pause := minPollPause
	for w.running.Err() == nil {
		job, err := w.queue.fetch()
		if err != nil {
			log.Print("cannot fetch: ", err)
		}
		if err != nil || job == "" {
			w.sleep(pause)
			if pause < maxPollPause {
				pause *= 2
			}
			continue
		}

		// A job that fails runs again when its lease has ended.
		pause = minPollPause
		if err := w.process(job); err != nil {
			log.Printf("%s has failed: %v", job, err)
		}
	}
}

func (w *Worker) process(job string) error {
	if err := w.perform(job); err != nil {
		return err
	}
	return w.queue.acknowledge(job)
}

// reap returns abandoned jobs to the queue. One worker does that for all, though two do no harm.
func (w *Worker) reap() error {
	term := reaperTerm.Milliseconds()
	claimed, err := as[int](w.pool.do("EVAL", claimScript, 1, reaperKey, w.id, term))
	if err != nil || claimed == 0 {
		return err
	}
	return w.queue.reclaimExpired()
}

func (w *Worker) repeat(interval time.Duration, chore func() error) {
	defer w.threads.Done()

	for w.running.Err() == nil {
		if err := chore(); err != nil {
			log.Print("maintenance has failed: ", err)
		}
		w.sleep(interval)
	}
}

func (w *Worker) sleep(duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-w.running.Done():
	}
}
