package main

import (
	"fmt"
	"log"
	"time"
)

const (
	readyList     = "jobs:ready"
	activeList    = "jobs:active"
	fetchWait     = 2 * time.Second
	sweepInterval = 2 * time.Second
	sweepBatch    = 100
)

// A Queue runs each job at least once: until it is done, a job is in one of the two lists.
type Queue struct {
	pool *Pool
}

func (queue Queue) enqueue(job string) error {
	_, err := queue.pool.do("RPUSH", readyList, job)
	return err
}

func (queue Queue) acknowledge(job string) error {
	_, err := queue.pool.do("LREM", activeList, "1", job)
	return err
}

func (queue Queue) work(perform func(job string) error) {
	pause := minBackOff
	for {
		if err := queue.runNext(perform); err != nil {
			log.Printf("worker: %v", err)
			pause = backOff(pause)
		} else {
			pause = minBackOff
		}
	}
}

// runNext leaves its job in the active list after any error, where a sweep will find it.
func (queue Queue) runNext(perform func(job string) error) error {
	seconds := fmt.Sprint(fetchWait.Seconds())
	job, err := queue.pool.doBlocking(
		fetchWait, "BLMOVE", readyList, activeList, "LEFT", "RIGHT", seconds)
	if err != nil || job.isNil {
		return err
	}

	if err := perform(job.text); err != nil {
		return err
	}
	return queue.acknowledge(job.text)
}

// watchStalled requeues the jobs that are active in two sweeps in a row.
func (queue Queue) watchStalled() {
	var suspects map[string]bool
	for {
		time.Sleep(sweepInterval)
		suspects = queue.sweep(suspects)
	}
}

// sweep returns the suspects for the next one.
func (queue Queue) sweep(suspects map[string]bool) map[string]bool {
	active, err := queue.pool.do("LRANGE", activeList, "0", fmt.Sprint(sweepBatch-1))
	if err != nil {
		log.Printf("sweep: %v", err)
		return suspects
	}

	next := map[string]bool{}
	for _, job := range active.items {
		if !suspects[job] {
			next[job] = true
		} else if err := queue.requeue(job); err != nil {
			log.Printf("cannot requeue job %s: %v", job, err)
		}
	}
	return next
}

// requeue adds before it removes, so that a failure in between only repeats the job.
func (queue Queue) requeue(job string) error {
	log.Printf("job %s has stalled", job)
	if err := queue.enqueue(job); err != nil {
		return err
	}
	return queue.acknowledge(job)
}
