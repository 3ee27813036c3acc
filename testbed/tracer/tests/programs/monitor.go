// With one processor, other goroutines run only if sysmon takes it from one that blocks in a call.
package main

import (
	"fmt"
	"syscall"
	"time"
)

func main() {
	var longest time.Duration
	for round := 0; round < 20; round++ {
		time.Sleep(30 * time.Millisecond)

		pipe := make([]int, 2)
		syscall.Pipe(pipe)
		began := time.Now()
		go syscall.Write(pipe[1], []byte{0})
		syscall.Read(pipe[0], []byte{0})

		if took := time.Since(began); took > longest {
			longest = took
		}
	}
	fmt.Print(longest.Milliseconds())
}
