package main

import "time"

const (
	leaseTime = 5 * time.Second
	moveBatch = 100
)

// Until a job is done, it is in at least one of these keys.
const (
	readyKey     = "jobs:ready"     // A list.
	leasedKey    = "jobs:leased"    // Sorted by the end of the lease.
	scheduledKey = "jobs:scheduled" // Sorted by the time to run.
)

// All times are those of Redis, so the clocks of the workers do not matter.
const withNow = `local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
`

const scheduleScript = withNow + `return redis.call('ZADD', KEYS[1], now + ARGV[1], ARGV[2])`

const fetchScript = withNow + `local job = redis.call('RPOP', KEYS[1])
if job then redis.call('ZADD', KEYS[2], now + ARGV[1], job) end
return job`

const moveDueScript = withNow + `
local jobs = redis.call('ZRANGEBYSCORE', KEYS[1], 0, now, 'LIMIT', 0, ARGV[1])
for _, job in ipairs(jobs) do
  redis.call('LPUSH', KEYS[2], job)
  redis.call('ZREM', KEYS[1], job)
end
return #jobs`

// Queue delivers each job at least once. A job is a text of the form "TASK:ARGUMENT".
type Queue struct {
	pool *Pool
}

func (q Queue) enqueue(job string) error {
	_, err := q.pool.do("LPUSH", readyKey, job)
	return err
}

func (q Queue) schedule(job string, delay time.Duration) error {
	_, err := q.pool.do("EVAL", scheduleScript, 1, scheduledKey, delay.Milliseconds(), job)
	return err
}

// fetch leases the oldest job. It returns "" if there is none.
func (q Queue) fetch() (string, error) {
	lease := leaseTime.Milliseconds()
	return as[string](q.pool.do("EVAL", fetchScript, 2, readyKey, leasedKey, lease))
}

// acknowledge may end the lease of another worker. That is harmless, since the job is done.
func (q Queue) acknowledge(job string) error {
	_, err := q.pool.do("ZREM", leasedKey, job)
	return err
}

func (q Queue) enqueueScheduled() error {
	_, err := q.pool.do("EVAL", moveDueScript, 2, scheduledKey, readyKey, moveBatch)
	return err
}

func (q Queue) reclaimExpired() error {
	_, err := q.pool.do("EVAL", moveDueScript, 2, leasedKey, readyKey, moveBatch)
	return err
}
